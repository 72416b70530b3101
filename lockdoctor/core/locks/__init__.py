"""The domain model: leases, locks, the recipes that recognize them, and per-prefix limits."""
