"""Convert evidence and cluster changes to JSON."""

from collections.abc import Callable
from functools import cache

from msgspec import Struct
from msgspec.structs import FieldInfo, fields

from lockdoctor.core.evidence.cluster_changes import (
    ClusterChange,
    Disruption,
    LeaderEnded,
    RegistrationsEnded,
)
from lockdoctor.core.evidence.fact import Fact
from lockdoctor.core.locks.leases import LeaseId, padded_hex_id
from lockdoctor.output.json.values import (
    Json,
    pick_fields,
    scalar_json,
    text_and_base64,
    timestamp_json,
)

_cached_fields: Callable[[type[Struct]], tuple[FieldInfo, ...]] = cache(fields)


def evidence_json(evidence: Fact) -> Json:
    """Convert a piece of evidence to JSON: its kind, its sentence and its fields."""
    return {"kind": evidence.json_name(), "text": evidence.sentence(), **fields_json(evidence)}


def fields_json(struct: Struct) -> Json:
    """
    Convert a struct to JSON field by field, using the field names as keys.

    Bytes become text and base64, tuples become lists of objects, fields ending in `_at` become ISO
    8601 times, and lease IDs become hex.
    """
    entry: Json = {}
    for field in _cached_fields(type(struct)):
        value = getattr(struct, field.name)
        if isinstance(value, bytes):
            entry |= text_and_base64(field.name, value)
        elif isinstance(value, tuple):
            entry[field.name] = [
                text_and_base64("key", item) if isinstance(item, bytes) else fields_json(item)
                for item in value
            ]
        elif field.name.endswith("_at"):
            entry[field.name] = None if value is None else timestamp_json(value)
        else:
            entry[field.name] = (
                padded_hex_id(value) if field.type is LeaseId else scalar_json(value)
            )
    return entry


def change_json(change: ClusterChange) -> Json:
    """Convert a leader change, a registration change or an etcd disruption to JSON."""
    ended = change.ended if isinstance(change, RegistrationsEnded) else ()
    successor = None
    if isinstance(change, LeaderEnded):
        ended, successor = (change.before,), change.next
    return {
        "kind": change.json_name(),
        "text": change.sentence(),
        "after_at": timestamp_json(change.after_at),
        "by_at": timestamp_json(change.by_at),
        "cause": change.kind.value if isinstance(change, Disruption) else None,
        "ended": [
            text_and_base64("lock", period.lock_name) | pick_fields(period, "instance", "owner")
            for period in ended
        ],
        "next_owner": scalar_json(successor.owner) if successor else None,
    }
