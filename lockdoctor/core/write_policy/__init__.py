"""Decide whether lockdoctor may delete a key or revoke a lease. Start with `rules.py`."""
