"""Convert basic values, keys and leases to JSON, and write the documents of all commands."""

import base64
import enum
import json
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain, islice
from typing import Any, TextIO

import msgspec.json

from lockdoctor.core.formatting import printable, safe
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, padded_hex_id, parse_lease_id
from lockdoctor.core.locks.locks import LockId, LockKey

SCHEMA_VERSION = 1
"""Incremented when a field is removed or changes its meaning, but not when one is added."""

Json = dict[str, Any]


class Streamed(Json):
    """A non-empty object that gets a line per field, and a line per item of each iterator in it."""


def dump_json(value: Any) -> str:
    """Return a value as one line of ASCII, which every locale and terminal can show."""
    try:
        return msgspec.json.format(msgspec.json.encode(value), indent=0).decode("ascii")
    except UnicodeError:  # msgspec is several times faster than json, but cannot escape non-ASCII
        return json.dumps(value, allow_nan=False)


def text_and_base64(name: str, raw: bytes | None) -> Json:
    """Encode bytes as two JSON fields: `name` (escaped text) and `name_base64` (exact)."""
    return {
        name: None if raw is None else printable(raw),
        f"{name}_base64": None if raw is None else base64.b64encode(raw).decode("ascii"),
    }


def encode_each(name: str, raws: Iterable[bytes]) -> list[Json]:
    """Encode each byte string as an object with the two fields of `text_and_base64`."""
    return [text_and_base64(name, raw) for raw in raws]


def pick_fields(source: object, *names: str) -> Json:
    """Copy the named attributes of an object into a dict of JSON values with the same names."""
    return {name: scalar_json(getattr(source, name)) for name in names}


def lock_json(lock: LockId | None) -> Json:
    """Return the JSON fields that identify a lock: its name and recipe, or nulls for None."""
    return {
        **text_and_base64("lock", lock.name if lock else None),
        "recipe": lock.recipe.value if lock else None,
    }


def key_json(key: LockKey) -> Json:
    """Return the JSON fields of a key: revisions, lease and value size, but never the value."""
    return {
        **text_and_base64("key", key.key),
        **pick_fields(key, "create_revision", "mod_revision", "version"),
        "lease": lease_id_json(key.lease_id),
        "value_size": key.value_size,
    }


def write_indented(document: Json, out: TextIO) -> None:
    """Write a JSON document with one field per line."""
    out.write(json.dumps(document, indent=1, allow_nan=False) + "\n")


def write_versioned(fields: Json, out: TextIO) -> None:
    """Write a command's JSON document: the schema's version, and then `fields`."""
    write_indented({"schema_version": SCHEMA_VERSION, **fields}, out)


def write_list(name: str, items: Iterable[Json], out: TextIO, **after: Any) -> None:
    """Write a JSON document with the list `name`, one item per line, then the fields in `after`."""
    write_streamed(Streamed({"schema_version": SCHEMA_VERSION, name: iter(items), **after}), out)


def write_streamed(document: Streamed, out: TextIO) -> None:
    """Write a JSON document while its iterators run, so that it is never all in memory."""
    fragments = chain(_encode_fragments(document, "\n"), "\n")
    # Batch the fragments: in containers, each write is often a system call.
    while chunk := "".join(islice(fragments, 100)):
        out.write(chunk)


def _encode_fragments(value: Any, newline: str) -> Iterator[str]:
    """Yield a value's JSON text. `newline` includes the indent of the line on which it begins."""
    inner = f"{newline} "
    if isinstance(value, Streamed):
        for index, (name, field) in enumerate(value.items()):
            yield f"{',' if index else '{'}{inner}{dump_json(name)}: "
            yield from _encode_fragments(field, inner)
        yield newline + "}"
    elif isinstance(value, Iterator):
        yield "["
        for index, item in enumerate(value):
            yield f",{inner}" if index else inner
            yield from _encode_fragments(item, inner)
        yield "]"
    else:
        yield dump_json(value)


def alarms_json(alarms: Iterable[ClusterAlarm] | None) -> list[Json] | None:
    """Convert a cluster's alarms to JSON; None if they could not be read."""
    if alarms is None:
        return None
    return [
        {"alarm": alarm.name, "member": f"{alarm.member_id:x}" if alarm.member_id else None}
        for alarm in alarms
    ]


def lease_id_json(lease_id: LeaseId | None) -> str | None:
    """Format a lease ID in hex, as etcdctl does; None if there is no lease."""
    return padded_hex_id(lease_id) if lease_id else None


def parse_lease_json(text: str | None) -> LeaseId:
    """Parse a hex lease ID from a JSON document; null becomes NO_LEASE."""
    return NO_LEASE if text is None else parse_lease_id(text)


def timestamp_json(at: float) -> str:
    """Format a POSIX timestamp as ISO 8601 in UTC, with milliseconds."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")


def scalar_json(value: Any) -> Any:
    """Convert a scalar for JSON: round a float, unwrap an enum, and escape a string."""
    if isinstance(value, float):
        return round_to_ms(value)
    if isinstance(value, enum.Enum):
        return value.value
    return safe(value) if isinstance(value, str) else value


def round_to_ms(seconds: float | None) -> float | None:
    """Round seconds to milliseconds, since no lease sample is more precise. None stays None."""
    return None if seconds is None else round(seconds, 3)
