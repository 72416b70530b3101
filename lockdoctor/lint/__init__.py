"""Static analysis of Go and Python source for leaked etcd sessions, leases and locks."""
