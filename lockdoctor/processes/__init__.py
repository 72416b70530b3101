"""Evidence from outside etcd's keys: process memory, goroutine dumps, captures, logs, metrics."""
