"""The `journal` command: list past writes to etcd, and restore the keys that they deleted."""
