"""Sample the TTL of leases, and decide which to sample, how often, and for how long."""
