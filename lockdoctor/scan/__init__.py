"""Collect keys and lease samples from etcd, either once or continuously."""
