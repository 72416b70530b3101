"""The `history` command: list, show, prune, export and copy what earlier runs stored."""
