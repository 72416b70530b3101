"""Reads Go programs: their binaries, and their heaps, goroutines and etcd clients as they run."""
