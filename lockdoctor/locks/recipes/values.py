"""What the value of a key says: its form, and who wrote it."""

from __future__ import annotations

import base64
import binascii
import enum
import json
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct

from lockdoctor.locks.locks import LockKey

# Read what clients write as values: JSON objects and UUIDs.


UUID_EPOCH_OFFSET_100NS = 0x01B21DD213814000
"""From 1582-10-15, where uuid1 counts from, to 1970-01-01. Source: RFC 9562, section 5.1."""

UUID_BYTES = 16


def json_object(value: bytes) -> dict[str, Any] | None:
    """Return the JSON object that a value is; None if it is none."""
    try:
        return json.loads(value) if value.startswith(b"{") else None
    except (ValueError, RecursionError):
        return None


def uuid_in(value: bytes) -> uuid.UUID | None:
    """Return the UUID in a value, as 16 bytes or as text; None if it is none."""
    try:
        if len(value) != UUID_BYTES:
            text = value.decode("ascii")
            found = uuid.UUID(text)
            return found if str(found) == text.lower() else None
        found = uuid.UUID(bytes=value)
    except ValueError:
        return None
    is_usual = found.version is not None and found.variant == uuid.RFC_4122
    return found if is_usual else None


def uuid_in_base64(value: bytes) -> uuid.UUID | None:
    """Return the UUID in a Base64 value; None if it is none."""
    try:
        raw = base64.b64decode(value, validate=True)
    except binascii.Error:
        return None
    return uuid_in(raw) if len(raw) == UUID_BYTES else None


def uuid1_written_at(value: bytes) -> float | None:
    """
    Return the time in a uuid1 of 16 bytes, which python-etcd3 writes into a lock.

    Returns:
        POSIX seconds by the writer's clock, None where the bytes are no uuid1.

    Source: Lock in python-etcd3's etcd3/locks.py; RFC 9562, section 5.1.
    """
    found = uuid_in(value) if len(value) == UUID_BYTES else None
    if found is None or found.version != 1:
        return None
    return (found.time - UUID_EPOCH_OFFSET_100NS) / 1e7


# Find out whether a value names one process.


MAX_NAME = 200
"""The maximum length of a name, in bytes; a longer text describes more than a process."""

_HOST = r"[A-Za-z0-9](?:[A-Za-z0-9_.-]*[A-Za-z0-9])?"
_IP = r"(?:\d{1,3}(?:\.\d{1,3}){3}|\[[0-9A-Fa-f:.]+(?:%[\w.]+)?\])"
_ID = r"[0-9]{3,10}"
"""A port or a process ID; with fewer digits, it might be a version or a shard."""

_PROCESS = re.compile(
    rf"(?:[a-z][a-z0-9+.-]*://)?(?:{_IP}:[0-9]+|{_HOST}:{_ID})(?:/\S*)?"  # an address with a port
    rf"|{_ID}@{_HOST}|{_HOST}@{_ID}"  # as Java names a process
    rf"|{_HOST}:(?:[0-9a-f]{{8}}|(?:proc|thrd):[0-9]+)"  # as etcd3-py does
    r"|[a-z0-9][a-z0-9.-]*-[0-9a-f]{8,10}-[a-z0-9]{5}"  # a pod of a Deployment
)
"""
Names of one process.

Source: java.lang.management's RuntimeMXBean.getName, Revolution1/etcd3-py's stateful/lock.py.
"""

_HOSTS = frozenset({"host", "hostname", "ip", "node", "podip"})
_IDS_ON_HOST = frozenset({"pid", "processid", "port"})
_NAMES = frozenset(
    {"address", "addr", "endpoint", "url", "id", "uuid", "instanceid", "identity", "pod", "podname"}
)
"""Fields of JSON values that can name the process, by their names without case, - and _."""


def names_process(value: bytes) -> bool:
    """
    Return whether a value names one process.

    A UUID, an address with a port and a host with a process ID do. The name of a service, a host or
    a model does not: several clients can write it.
    """
    if uuid_in(value) is not None:
        return True
    said = json_object(value.strip())
    if said is not None:
        return _in_fields({re.sub("[-_]", "", name.lower()): each for name, each in said.items()})
    return _is_name(value)


def _is_name(value: bytes) -> bool:
    try:
        text = value.decode("ascii").strip()
    except UnicodeDecodeError:
        return False
    if len(text) > MAX_NAME:
        return False
    parts = re.split(r"[_/ ]", text)  # client-go names a candidate <host>_<uuid>
    return bool(_PROCESS.fullmatch(text)) or any(uuid_in(part.encode()) for part in parts)


def _in_fields(said: Mapping[str, Any]) -> bool:
    if said.keys() & _HOSTS and said.keys() & _IDS_ON_HOST:
        return True
    names = (said[name] for name in _NAMES & said.keys())
    return any(isinstance(name, str) and _is_name(name.encode()) for name in names)


# Read what a client wrote into its key about itself.


_MULTICAST = 1 << 40
"""Set in a node that is no network card's address. Source: RFC 9562, section 6.10."""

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
The meaning of JSON fields about the owner, by their lower-case names.

Source: lockInfo in Vitess's go/vt/topo/locks.go, Session in Milvus's session_util.go.
"""

MAX_TEXT = 200


class NoteKind(enum.Enum):
    """The kind of a client's note."""

    CREATED_AT = "created at"
    """POSIX seconds by its clock."""
    NETWORK_CARD = "network card"
    """The hardware address of its machine."""
    FIELD = "field"
    TEXT = "text"
    """The whole value: a candidate's name, for example."""


class OwnerNote(Struct, frozen=True):
    """One note of a client about itself; it is not verified."""

    what: NoteKind
    value: float | str
    field: str = ""
    """Its name, for FIELD."""


def owner_notes(key: LockKey) -> tuple[OwnerNote, ...]:
    """
    Return the notes in a key's value about the client that wrote it.

    Only the stored part of the value is read; a value that is cut is never taken for whole.
    """
    if not key.value or key.value_size != len(key.value):
        return ()
    said = json_object(key.value.lstrip()) or {}
    return tuple(_uuid(key.value) or list(_fields(said)) or _text(key.value))


def _uuid(value: bytes) -> list[OwnerNote]:
    """Return the notes in a uuid: python-etcd3 writes its 16 bytes, etcd3gw its text."""
    raw = value
    try:
        if len(value) == 36:  # noqa: PLR2004 - the text of a UUID
            raw = uuid.UUID(value.decode("ascii")).bytes
    except ValueError:
        return []
    written_at = uuid1_written_at(raw)
    if written_at is None:
        return []
    found = [OwnerNote(NoteKind.CREATED_AT, written_at)]
    node = uuid.UUID(bytes=raw).node
    if not node & _MULTICAST:
        address = ":".join(f"{byte:02x}" for byte in node.to_bytes(6, "big"))
        found.append(OwnerNote(NoteKind.NETWORK_CARD, address))
    return found


def _fields(said: dict[str, Any]) -> Iterator[OwnerNote]:
    for name, text in said.items():
        label = _OWNER_FIELDS.get(name.lower())
        if label and isinstance(text, str | int | float) and text != "":
            yield OwnerNote(NoteKind.FIELD, str(text)[:MAX_TEXT], label)


def _text(value: bytes) -> list[OwnerNote]:
    try:
        text = value.decode("utf-8")
    except UnicodeDecodeError:
        return []
    return [OwnerNote(NoteKind.TEXT, text)] if len(text) <= MAX_TEXT and text.isprintable() else []
