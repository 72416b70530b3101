"""Command-line options that several commands share, and their adapter to typer."""
