"""Parse the JSON objects and UUIDs that clients store as key values."""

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
"""The interval from the uuid1 epoch, 1582-10-15, to 1970-01-01. Source: RFC 9562, section 5.1."""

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
    Return the members of a key's JSON object, even if the value was truncated.

    Only the start of a large value is kept. The member at the cut maps to None, and later members
    are missing.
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
            # Without a delimiter after it, the value could be a truncated number.
            if text[position:].lstrip()[:1] in {",", "}"}:
                members[name] = value
    return members


class KubernetesLease(NamedTuple):
    """The leader that a Kubernetes Lease object records."""

    holder: bytes
    """The holder's host, without the UUID that client-go appends."""
    renewed_at: float
    """Unix time, on the holder's clock."""
    duration_s: int


_KUBERNETES_MAGIC = b"k8s\0"


def kubernetes_lease(value: bytes) -> KubernetesLease | None:
    """
    Parse a Lease object as the API server stores it; return None if it has no holder.

    Source: runtime.Unknown in k8s.io/apimachinery, and LeaseSpec in k8s.io/api/coordination/v1.
    """
    if not value.startswith(_KUBERNETES_MAGIC):
        return None
    # Field numbers: Unknown.raw is 2, and Lease.spec is 2. In the spec, holderIdentity is 1,
    # leaseDurationSeconds is 2, and renewTime is 4, with its seconds in field 1.
    lease = _decode_protobuf(value.removeprefix(_KUBERNETES_MAGIC)).get(2)
    spec = _decode_protobuf(_decode_protobuf(lease).get(2))
    match spec.get(1), _decode_protobuf(spec.get(4)).get(1), spec.get(2):
        case bytes(holder), int(renewed_at), int(duration_s) if holder:
            host, _, suffix = holder.rpartition(b"_")
            return KubernetesLease(host if uuid_in(suffix) else holder, renewed_at, duration_s)
    return None


_VARINT = re.compile(rb"[\x80-\xff]{0,9}[\x00-\x7f]")
_WIRE_VARINT, _WIRE_BYTES = 0, 2


def _decode_protobuf(message: bytes | int | None) -> dict[int, bytes | int]:
    """
    Decode a protobuf message's varint and length-delimited fields, by field number.

    Decoding stops at a truncated field or any other wire type. Input that is not bytes yields no
    fields.
    """
    fields: dict[int, bytes | int] = {}
    if not isinstance(message, bytes):
        return fields
    position = 0
    while (tag := _VARINT.match(message, position)) and (head := _VARINT.match(message, tag.end())):
        (number, wire_type), integer = divmod(_decode_varint(tag[0]), 8), _decode_varint(head[0])
        position = head.end()
        if wire_type == _WIRE_VARINT:
            fields[number] = integer
        elif wire_type == _WIRE_BYTES and position + integer <= len(message):
            fields[number] = message[position : position + integer]
            position += integer
        else:
            break
    return fields


def _decode_varint(raw: bytes) -> int:
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(raw))


def uuid_in(value: bytes) -> uuid.UUID | None:
    """Parse a value that is exactly one UUID, as 16 bytes or as canonical text, or return None."""
    try:
        if len(value) != UUID_BYTES:
            text = value.decode("ascii")
            parsed = uuid.UUID(text)
            return parsed if str(parsed) == text.lower() else None
        parsed = uuid.UUID(bytes=value)
    except ValueError:
        return None
    # Any 16 bytes parse as a UUID, so check the variant and version bits too.
    is_rfc_4122 = parsed.version is not None and parsed.variant == uuid.RFC_4122
    return parsed if is_rfc_4122 else None


def uuid_in_base64(value: bytes) -> uuid.UUID | None:
    """Parse a value that is a 16-byte UUID in Base64, or return None."""
    try:
        raw = base64.b64decode(value, validate=True)
    except binascii.Error:
        return None
    return uuid_in(raw) if len(raw) == UUID_BYTES else None


def uuid1_written_at(value: bytes) -> float | None:
    """
    Return the timestamp in a 16-byte uuid1, such as python-etcd3 writes as a lock's value.

    Returns:
        Unix time on the writer's clock, or None if the value is not a uuid1.

    Source: Lock in python-etcd3's etcd3/locks.py; RFC 9562, section 5.1.
    """
    parsed = uuid_in(value) if len(value) == UUID_BYTES else None
    if parsed is None or parsed.version != 1:
        return None
    return (parsed.time - UUID_EPOCH_OFFSET_100NS) / 1e7


MAX_NAME = 200
"""The longest process name, in bytes. Longer text describes more than a process."""

_HOST = r"[A-Za-z0-9](?:[A-Za-z0-9_.-]*[A-Za-z0-9])?"
_IP = r"(?:\d{1,3}(?:\.\d{1,3}){3}|\[[0-9A-Fa-f:.]+(?:%[\w.]+)?\])"
_PORT_OR_PID = r"[0-9]{3,10}"
"""A port or a PID. A number with fewer digits could be a version or a shard."""

_PROCESS = re.compile(
    rf"(?:[a-z][a-z0-9+.-]*://)?(?:{_IP}:[0-9]+|{_HOST}:{_PORT_OR_PID})(?:/\S*)?"  # host:port
    rf"|{_PORT_OR_PID}@{_HOST}|{_HOST}@{_PORT_OR_PID}"  # as Java names a process
    rf"|{_HOST}:(?:[0-9a-f]{{8}}|(?:proc|thrd):[0-9]+)"  # as etcd3-py does
    r"|[a-z0-9][a-z0-9.-]*-[0-9a-f]{8,10}-[a-z0-9]{5}"  # a pod of a Deployment
)
"""
The formats in which clients name a single process.

Source: java.lang.management's RuntimeMXBean.getName, Revolution1/etcd3-py's stateful/lock.py.
"""

_HOST_FIELDS = frozenset({"host", "hostname", "ip", "node", "podip"})
_PORT_OR_PID_FIELDS = frozenset({"pid", "processid", "port"})
_NAME_FIELDS = frozenset(
    {"address", "addr", "endpoint", "url", "id", "uuid", "instanceid", "identity", "pod", "podname"}
)
"""JSON fields that can name a process, in lowercase and without - or _."""


def names_process(value: bytes) -> bool:
    """
    Return whether a value identifies exactly one process.

    A UUID, an address with a port, or a host with a PID does. The name of a service, host or model
    does not, because several clients could write it.
    """
    if uuid_in(value) is not None:
        return True
    fields = json_object(value.strip())
    if fields is not None:
        return _fields_identify_process(
            {re.sub("[-_]", "", name.lower()): member for name, member in fields.items()}
        )
    return _is_process_name(value)


def _is_process_name(value: bytes) -> bool:
    try:
        text = value.decode("ascii").strip()
    except UnicodeDecodeError:
        return False
    if len(text) > MAX_NAME:
        return False
    parts = re.split(r"[_/ ]", text)  # client-go names a candidate <host>_<uuid>
    return bool(_PROCESS.fullmatch(text)) or any(uuid_in(part.encode()) for part in parts)


def _fields_identify_process(fields: Mapping[str, Any]) -> bool:
    """Return whether JSON fields identify a process: a host plus a PID or port, or a name."""
    if fields.keys() & _HOST_FIELDS and fields.keys() & _PORT_OR_PID_FIELDS:
        return True
    names = (fields[name] for name in _NAME_FIELDS & fields.keys())
    return any(isinstance(name, str) and _is_process_name(name.encode()) for name in names)


_MULTICAST = 1 << 40
"""Set in a uuid1 node that is random, not a MAC address. Source: RFC 9562, section 6.10."""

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

MAX_TEXT = 200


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


def owner_notes(key: LockKey) -> tuple[OwnerNote, ...]:
    """
    Extract what a key's value says about the client that wrote it.

    Tries a uuid1, then known JSON fields, then plain text. A truncated value yields nothing.
    """
    if not key.value or key.value_size != len(key.value):
        return ()
    fields = json_object(key.value.lstrip()) or {}
    return tuple(
        _notes_from_uuid(key.value) or list(_notes_from_json(fields)) or _notes_from_text(key.value)
    )


def _notes_from_uuid(value: bytes) -> list[OwnerNote]:
    """Extract the time and MAC address in a uuid1: python-etcd3 writes bytes, etcd3gw text."""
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


def _notes_from_json(fields: dict[str, Any]) -> Iterator[OwnerNote]:
    for name, text in fields.items():
        label = _OWNER_FIELDS.get(name.lower())
        if label and isinstance(text, str | int | float) and text != "":
            yield OwnerNote(NoteKind.FIELD, str(text)[:MAX_TEXT], label)


def _notes_from_text(value: bytes) -> list[OwnerNote]:
    try:
        text = value.decode("utf-8")
    except UnicodeDecodeError:
        return []
    return [OwnerNote(NoteKind.TEXT, text)] if len(text) <= MAX_TEXT and text.isprintable() else []
