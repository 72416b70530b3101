"""Encode and decode the lines of the journal: one JSON object per intent or outcome."""

import enum
import json
from datetime import UTC, datetime
from typing import Annotated

import msgspec

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.output.json.values import Json, lease_id_json, parse_lease_json
from lockdoctor.remediation.plan.journal_entry import (
    Intent,
    Line,
    OutcomeLine,
    is_value_truncated,
)

VERSION = 1
"""
The journal format's version. Raise it only when a field changes its meaning.

Readers ignore unknown fields, so fields may be added at any time.
"""

LINE_MARKER = b'{"lockdoctor_journal":'
"""The first bytes of every line, and therefore of every journal file."""

_KNOWN_VALUES = {
    "line": {"intent", "outcome"},
    "action": {action.value for action in Action},
    "result": {result.value for result in Result},
}
"""The values that this version knows, per field. Any other value comes from a newer version."""


class UnreadableLine(enum.Enum):
    """Why a line of the journal could not be decoded."""

    DAMAGED = "damaged"
    """The line is incomplete or malformed."""
    NEWER = "newer"
    """The line was written by a newer lockdoctor, in a format that this version cannot read."""


def encode_journal_line(line: Line) -> bytes:
    """
    Encode an intent or an outcome as one line of ASCII JSON.

    Bytes are in base64, lease IDs are written as etcdctl prints them, and times are in UTC.
    """
    fields = {"lockdoctor_journal": VERSION, **msgspec.to_builtins(line)}
    fields["at"] = datetime.fromtimestamp(line.at, UTC).isoformat(timespec="microseconds")
    if isinstance(line, Intent):
        fields["cluster_id"] = f"{line.cluster_id:x}"
        fields |= {
            "lease": lease_id_json(line.lease_id),
            "new_lease": lease_id_json(line.new_lease_id),
        }
        for key_fields, key in zip(fields["keys"], line.keys, strict=True):
            # Move the value, which can be long, behind the other fields of the key.
            key_fields["value_base64"] = key_fields.pop("value_base64")
            key_fields.update(
                lease=lease_id_json(key.lease_id), value_is_whole=not is_value_truncated(key)
            )
    else:
        fields["took_s"] = round(line.took_s, 6)
    return json.dumps(fields, allow_nan=False, separators=(",", ":")).encode("ascii") + b"\n"


def decode_journal_line(raw: bytes) -> Line | UnreadableLine:
    """Decode one line of the journal, or return why it cannot be decoded."""
    try:
        fields = json.loads(raw)
        return UnreadableLine.NEWER if _is_from_newer_version(fields) else _parse_line(fields)
    except (
        msgspec.ValidationError,
        LookupError,
        ValueError,
        TypeError,
        OverflowError,
        RecursionError,
    ):
        return UnreadableLine.DAMAGED


def _is_from_newer_version(fields: Json) -> bool:
    """Return whether a line has a higher format version, or a value unknown to this version."""
    return msgspec.convert(fields["lockdoctor_journal"], int) > VERSION or any(
        isinstance(fields.get(name), str) and fields[name] not in known_values
        for name, known_values in _KNOWN_VALUES.items()
    )


def _parse_line(fields: Json) -> Line:
    fields["at"] = msgspec.convert(
        fields["at"], Annotated[datetime, msgspec.Meta(tz=True)]
    ).timestamp()
    if fields["line"] != "intent":
        return msgspec.convert(fields, OutcomeLine)
    fields["cluster_id"] = int(fields["cluster_id"], 16)
    fields["new_lease"] = parse_lease_json(fields["new_lease"]) or None
    for record in (fields, *fields["keys"]):
        record["lease"] = parse_lease_json(record["lease"])
    return msgspec.convert(fields, Intent)
