"""Connecting to a cluster: endpoints, member selection, TLS, authentication and errors."""
