"""The commands that write to etcd: `revoke`, `journal restore` and `check --treat`."""
