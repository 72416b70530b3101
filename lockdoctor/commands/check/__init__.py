"""The `check` command: a health check for monitoring systems, with metrics and notifications."""
