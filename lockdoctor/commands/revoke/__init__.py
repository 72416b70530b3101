"""The `revoke` command: show a plan, ask, and force-release locks through `remediation`."""
