"""Tell people and programs what has changed since the last check."""
