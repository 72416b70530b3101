"""Parse the values of keys: their format, and what they say about their writer."""

from __future__ import annotations

import base64
import binascii
import contextlib
import enum
import json
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from msgspec import Struct

from lockdoctor.locks.locks import LockKey

UUID_EPOCH_OFFSET_100NS = 0x01B21DD213814000
"""From 1582-10-15, where uuid1 counts from, to 1970-01-01. Source: RFC 9562, section 5.1."""

UUID_BYTES = 16


def json_object(value: bytes) -> dict[str, Any] | None:
    """Parse a value as a JSON object; return None if it is not one."""
    try:
        return json.loads(value) if value.startswith(b"{") else None
    except (ValueError, RecursionError):
        return None


_JSON_MEMBER = re.compile(r'\s*[{,]\s*("(?:[^"\\]|\\.)*")\s*:\s*')


def json_members(key: LockKey) -> dict[str, Any]:
    """
    Return the members of a key's JSON object, as far as its value was read.

    Only the start of a large value is kept. The member that is cut off maps to None.
    """
    if key.value_size == len(key.value):
        return json_object(key.value) or {}
    text = key.value.decode("utf-8", "replace") if key.value.startswith(b"{") else ""
    members: dict[str, Any] = {}
    decoder, position = json.JSONDecoder(), 0
    with contextlib.suppress(ValueError, RecursionError):
        while member := _JSON_MEMBER.match(text, position):
            name = json.loads(member[1])
            members[name] = None
            value, position = decoder.raw_decode(text, member.end())
            if text[position:].lstrip()[:1] in {",", "}"}:  # otherwise a number may be cut short
                members[name] = value
    return members


class KubernetesLease(NamedTuple):
    """The leader that a Kubernetes Lease object records."""

    holder: bytes
    """The holder's host, without the UUID that client-go appends."""
    renewed_at: float
    """POSIX seconds, by the holder's clock."""
    duration_s: int


_KUBERNETES_MAGIC = b"k8s\0"


def kubernetes_lease(value: bytes) -> KubernetesLease | None:
    """
    Parse a Lease object as the API server stores it; return None if it has no holder.

    Source: runtime.Unknown in k8s.io/apimachinery, and LeaseSpec in k8s.io/api/coordination/v1.
    """
    if not value.startswith(_KUBERNETES_MAGIC):
        return None
    lease = _protobuf(value.removeprefix(_KUBERNETES_MAGIC)).get(2)
    spec = _protobuf(_protobuf(lease).get(2))
    match spec.get(1), _protobuf(spec.get(4)).get(1), spec.get(2):
        case bytes(holder), int(renewed_at), int(duration_s) if holder:
            host, _, suffix = holder.rpartition(b"_")
            return KubernetesLease(host if uuid_in(suffix) else holder, renewed_at, duration_s)
    return None


_VARINT = re.compile(rb"[\x80-\xff]{0,9}[\x00-\x7f]")
_WIRE_VARINT, _WIRE_BYTES = 0, 2


def _protobuf(message: bytes | int | None) -> dict[int, bytes | int]:
    """Return a message's integer and length-delimited fields by number, up to any other field."""
    fields: dict[int, bytes | int] = {}
    if not isinstance(message, bytes):
        return fields
    position = 0
    while (tag := _VARINT.match(message, position)) and (head := _VARINT.match(message, tag.end())):
        (number, wire_type), integer = divmod(_varint(tag[0]), 8), _varint(head[0])
        position = head.end()
        if wire_type == _WIRE_VARINT:
            fields[number] = integer
        elif wire_type == _WIRE_BYTES and position + integer <= len(message):
            fields[number] = message[position : position + integer]
            position += integer
        else:
            break
    return fields


def _varint(raw: bytes) -> int:
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(raw))


def uuid_in(value: bytes) -> uuid.UUID | None:
    """Return the UUID in a value, as 16 bytes or as text; None if there is none."""
    try:
        if len(value) != UUID_BYTES:
            text = value.decode("ascii")
            parsed = uuid.UUID(text)
            return parsed if str(parsed) == text.lower() else None
        parsed = uuid.UUID(bytes=value)
    except ValueError:
        return None
    is_usual = parsed.version is not None and parsed.variant == uuid.RFC_4122
    return parsed if is_usual else None


def uuid_in_base64(value: bytes) -> uuid.UUID | None:
    """Return the UUID in a Base64 value; None if there is none."""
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
    parsed = uuid_in(value) if len(value) == UUID_BYTES else None
    if parsed is None or parsed.version != 1:
        return None
    return (parsed.time - UUID_EPOCH_OFFSET_100NS) / 1e7


# Values that name one process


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
    fields = json_object(value.strip())
    if fields is not None:
        return _in_fields(
            {re.sub("[-_]", "", name.lower()): member for name, member in fields.items()}
        )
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


def _in_fields(fields: Mapping[str, Any]) -> bool:
    if fields.keys() & _HOSTS and fields.keys() & _IDS_ON_HOST:
        return True
    names = (fields[name] for name in _NAMES & fields.keys())
    return any(isinstance(name, str) and _is_name(name.encode()) for name in names)


# What a client wrote about itself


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
    fields = json_object(key.value.lstrip()) or {}
    return tuple(_uuid(key.value) or list(_fields(fields)) or _text(key.value))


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
    notes = [OwnerNote(NoteKind.CREATED_AT, written_at)]
    node = uuid.UUID(bytes=raw).node
    if not node & _MULTICAST:
        address = ":".join(f"{byte:02x}" for byte in node.to_bytes(6, "big"))
        notes.append(OwnerNote(NoteKind.NETWORK_CARD, address))
    return notes


def _fields(fields: dict[str, Any]) -> Iterator[OwnerNote]:
    for name, text in fields.items():
        label = _OWNER_FIELDS.get(name.lower())
        if label and isinstance(text, str | int | float) and text != "":
            yield OwnerNote(NoteKind.FIELD, str(text)[:MAX_TEXT], label)


def _text(value: bytes) -> list[OwnerNote]:
    try:
        text = value.decode("utf-8")
    except UnicodeDecodeError:
        return []
    return [OwnerNote(NoteKind.TEXT, text)] if len(text) <= MAX_TEXT and text.isprintable() else []
