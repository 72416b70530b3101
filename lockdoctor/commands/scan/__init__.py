"""The `scan` and `list` commands: report the locks under a prefix."""
