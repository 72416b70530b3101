"""Sample the TTL of leases: which ones, when, and until when."""
