"""The `selfcheck` command: test the connection and the permissions that a scan needs."""
