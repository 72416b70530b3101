"""The `show` command: everything about one lock or lease."""
