"""Find the process that holds a lease, from its memory, profiles, captures and logs."""
