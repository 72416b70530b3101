"""The wording of reports, shared by the terminal, HTML and JSON output."""
