"""The `lint` command: report code that leaks sessions and locks, as text, JSON or SARIF."""
