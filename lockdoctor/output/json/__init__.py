"""JSON output: the report, its evidence and events, and the schemas of all commands."""
