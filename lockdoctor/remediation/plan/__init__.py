"""What may be done to a lock or a lease, and why not."""
