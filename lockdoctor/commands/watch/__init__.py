"""The `watch` command: a live terminal UI, or one line per event."""
