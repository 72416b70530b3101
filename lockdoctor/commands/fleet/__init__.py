"""The `fleet` command: an overview of all clusters that share one history."""
