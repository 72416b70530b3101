"""What --source adds to a report: the places in the code that acquire a lock or a session."""
