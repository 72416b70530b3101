"""Converts evidence, and other data without names of its own, to JSON."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

from msgspec import Struct
from msgspec.structs import FieldInfo, fields

from lockdoctor.evidence import Fact
from lockdoctor.evidence.changes import ClusterChange, EtcdBreak, LeaderEnded, RegistrationsEnded
from lockdoctor.locks.leases import LeaseId, hex_id
from lockdoctor.pages.json.values import Json, moment_json, picked, plain, text_and_base64

_fields: Callable[[type[Struct]], tuple[FieldInfo, ...]] = cache(fields)


def evidence_json(evidence: Fact) -> Json:
    """Return a fact as its kind, its sentence and its fields."""
    return {"kind": evidence.json_name(), "text": evidence.sentence(), **fields_json(evidence)}


def fields_json(part: Struct) -> Json:
    """Return the fields of evidence and of its parts."""
    entry: Json = {}
    for field in _fields(type(part)):
        value = getattr(part, field.name)
        if isinstance(value, bytes):
            entry |= text_and_base64(field.name, value)
        elif isinstance(value, tuple):
            entry[field.name] = [
                text_and_base64("key", each) if isinstance(each, bytes) else fields_json(each)
                for each in value
            ]
        elif field.name.endswith("_at"):
            entry[field.name] = None if value is None else moment_json(value)
        else:
            entry[field.name] = hex_id(value) if field.type is LeaseId else plain(value)
    return entry


def change_json(change: ClusterChange) -> Json:
    """Return a change among leaders and registrations, or a break of etcd."""
    ended, later = change.ended if isinstance(change, RegistrationsEnded) else (), None
    if isinstance(change, LeaderEnded):
        ended, later = (change.before,), change.next
    return {
        "kind": change.json_name(),
        "text": change.sentence(),
        "after_at": moment_json(change.after_at),
        "by_at": moment_json(change.by_at),
        "cause": change.kind.value if isinstance(change, EtcdBreak) else None,
        "ended": [
            text_and_base64("lock", each.lock_name) | picked(each, "instance", "owner")
            for each in ended
        ],
        "next_owner": plain(later.owner) if later else None,
    }
