"""
Hash the IDs of jobs, findings and destinations.

The history stores these IDs, so the hash must never change.
"""

import hashlib


def digest(*parts: bytes) -> str:
    """Return a stable 20-digit hexadecimal hash of the parts."""
    return hashlib.sha256(b"\0".join(part.hex().encode() for part in parts)).hexdigest()[:20]
