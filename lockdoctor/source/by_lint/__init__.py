"""Finds places by lint's analysis of Go and Python, and matches them to a lock or a process."""
