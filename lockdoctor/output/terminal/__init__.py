"""Terminal output: tables, charts, and the screens of `scan`, `list` and `show`."""
