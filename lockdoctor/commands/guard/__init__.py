"""The `guard` command: run a command, and report the locks and leases it leaves in etcd."""
