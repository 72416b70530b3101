"""Extract what a client wrote about itself in a key's value, such as its host or PID."""

import enum
from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.values import parse_json_object, parse_uuid, uuid1_written_at

_MULTICAST = 1 << 40
"""
The bit that marks a uuid1's node as random, not a MAC address. Source: RFC 9562, section 6.10.
"""

_OWNER_FIELDS = {
    "action": "action",
    "hostname": "host",
    "username": "user",
    "time": "time",
    "comments": "comment",
    "servername": "service",
    "serverid": "number",
    "address": "address",
    "host": "host",
    "pid": "process",
    "user": "user",
    "name": "name",
    "id": "id",
}
"""
The label to show for each JSON field that describes the owner, by lowercase field name.

Source: lockInfo in Vitess's go/vt/topo/locks.go, Session in Milvus's session_util.go.
"""

MAX_NOTE_CHARS = 200


class NoteKind(enum.Enum):
    """What an `OwnerNote` contains."""

    CREATED_AT = "created at"
    """Unix time, on the client's clock."""
    NETWORK_CARD = "network card"
    """The MAC address of the client's host."""
    FIELD = "field"
    TEXT = "text"
    """The whole value, such as a candidate's name."""


class OwnerNote(Struct, frozen=True):
    """One unverified detail that a client wrote about itself in a key's value."""

    what: NoteKind
    value: float | str
    field: str = ""
    """The field's label, for FIELD notes."""


def extract_owner_notes(key: LockKey) -> tuple[OwnerNote, ...]:
    """
    Extract what a key's value says about the client that wrote it.

    Tries a uuid1, then known JSON fields, then plain text. A truncated value yields nothing.
    """
    if not key.value or key.value_size != len(key.value):
        return ()
    fields = parse_json_object(key.value.lstrip()) or {}
    return tuple(
        _notes_from_uuid(key.value) or list(_notes_from_json(fields)) or _notes_from_text(key.value)
    )


def _notes_from_uuid(value: bytes) -> list[OwnerNote]:
    """Extract the time and MAC address in a uuid1: python-etcd3 writes bytes, etcd3gw text."""
    parsed = parse_uuid(value)
    if parsed is None or (written_at := uuid1_written_at(parsed.bytes)) is None:
        return []
    notes = [OwnerNote(NoteKind.CREATED_AT, written_at)]
    node = parsed.node
    if not node & _MULTICAST:
        address = node.to_bytes(6, "big").hex(":")
        notes.append(OwnerNote(NoteKind.NETWORK_CARD, address))
    return notes


def _notes_from_json(fields: dict[str, Any]) -> Iterator[OwnerNote]:
    for name, text in fields.items():
        label = _OWNER_FIELDS.get(name.lower())
        if label and isinstance(text, str | int | float) and text != "":
            yield OwnerNote(NoteKind.FIELD, str(text)[:MAX_NOTE_CHARS], label)


def _notes_from_text(value: bytes) -> list[OwnerNote]:
    text = value.decode("utf-8", "surrogateescape")  # an invalid byte is then not printable
    is_shown = len(text) <= MAX_NOTE_CHARS and text.isprintable()
    return [OwnerNote(NoteKind.TEXT, text)] if is_shown else []
