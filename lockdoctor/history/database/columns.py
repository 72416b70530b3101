"""Encode values for the history's columns, and decode them."""

import json
from collections.abc import Iterable, Sequence

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model.verdict import VerdictKind

_KINDS = {kind.value: kind for kind in VerdictKind}


def encode_id(number: int) -> str:
    """Encode a cluster or member ID as hex, because SQLite has no unsigned 64-bit integers."""
    return f"{number:016x}"


def decode_id(text: str) -> int:
    return int(text, 16)


def encode_prefixes(prefixes: Sequence[bytes]) -> str:
    """Encode prefixes as a JSON list of hex strings, ignoring their order and duplicates."""
    return json.dumps(sorted({prefix.hex() for prefix in prefixes}))


def decode_prefixes(text: str) -> tuple[bytes, ...]:
    return tuple(bytes.fromhex(digits) for digits in json.loads(text))


def encode_lease_ids(lease_ids: Iterable[LeaseId]) -> bytes:
    """Pack lease IDs into a blob, as eight big-endian bytes each."""
    return b"".join(lease_id.to_bytes(8, "big", signed=True) for lease_id in lease_ids)


def decode_lease_ids(raw: bytes | None) -> tuple[LeaseId, ...]:
    """Unpack a blob of lease IDs. Rows from an older schema have NULL, which gives no IDs."""
    parts = (raw[offset : offset + 8] for offset in range(0, len(raw), 8)) if raw else ()
    return tuple(LeaseId(int.from_bytes(part, "big", signed=True)) for part in parts)


def decode_verdict_kind(text: str) -> VerdictKind | None:
    """Return the verdict with this stored name, or None if this version does not know it."""
    return _KINDS.get(text)


def decode_lock_id(name: bytes, recipe: str) -> LockId:
    """Return the ID of a stored lock, whose recipe may be unknown to this run."""
    return LockId(name, Recipe(recipe))
