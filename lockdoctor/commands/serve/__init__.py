"""
The `serve` command: a web UI, a Prometheus exporter and a JSON API over continuous scans.

Requires the `serve` extra. Nothing in this package writes to etcd.
"""
