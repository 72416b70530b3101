"""The lease counters that etcd's members publish for Prometheus."""
