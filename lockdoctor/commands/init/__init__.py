"""The `init` command: propose limits from the history, and record leaders."""
