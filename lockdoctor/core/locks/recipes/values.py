"""Parse the JSON objects and UUIDs that clients store as key values."""

import base64
import binascii
import contextlib
import json
import re
import uuid
from typing import Any

from lockdoctor.core.locks.locks import LockKey

UUID_EPOCH_OFFSET_100NS = 0x01B21DD213814000
"""The interval from the uuid1 epoch, 1582-10-15, to 1970-01-01. Source: RFC 9562, section 5.1."""

UUID_BYTES = 16


def parse_json_object(value: bytes) -> dict[str, Any] | None:
    """Parse a value as a JSON object; return None if it is not one."""
    try:
        return json.loads(value) if value.startswith(b"{") else None
    except ValueError, RecursionError:
        return None


_JSON_MEMBER = re.compile(r'\s*[{,]\s*("(?:[^"\\]|\\.)*")\s*:\s*')


def parse_json_members(key: LockKey) -> dict[str, Any]:
    """
    Return the members of a key's JSON object, even if the value was truncated.

    Only the start of a large value is kept. The member at the cut maps to None, and later members
    are missing.
    """
    if key.value_size == len(key.value):
        return parse_json_object(key.value) or {}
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


def parse_uuid(value: bytes) -> uuid.UUID | None:
    """Parse a value that is exactly one UUID, as 16 bytes or as canonical text, or return None."""
    try:
        if len(value) != UUID_BYTES:
            text = value.decode("ascii")
            parsed = uuid.UUID(text)
            return parsed if str(parsed) == text.lower() else None
        parsed = uuid.UUID(bytes=value)
    except ValueError:
        return None
    # Any 16 bytes parse as a UUID, so check the variant bits too.
    return parsed if parsed.variant == uuid.RFC_4122 else None


def parse_base64_uuid(value: bytes) -> uuid.UUID | None:
    """Parse a value that is a 16-byte UUID in Base64, or return None."""
    try:
        raw = base64.b64decode(value, validate=True)
    except binascii.Error:
        return None
    return parse_uuid(raw) if len(raw) == UUID_BYTES else None


def uuid1_written_at(value: bytes) -> float | None:
    """
    Return the timestamp in a 16-byte uuid1, such as python-etcd3 writes as a lock's value.

    Returns:
        Unix time on the writer's clock, or None if the value is not a uuid1.

    Source: Lock in python-etcd3's etcd3/locks.py; RFC 9562, section 5.1.
    """
    parsed = parse_uuid(value) if len(value) == UUID_BYTES else None
    if parsed is None or parsed.version != 1:
        return None
    return (parsed.time - UUID_EPOCH_OFFSET_100NS) / 1e7
