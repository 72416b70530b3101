"""
Encode and decode one line of a journal: a JSON object in ASCII.

A line is an intent or an outcome, with the fields that their classes declare. Bytes are in base64,
leases as etcdctl prints them, moments in UTC. Fields may be added at any time; a reader ignores
unknown fields. VERSION rises when a field changes its meaning.
"""

from __future__ import annotations

import enum
import json
from datetime import datetime, timezone
from typing import Annotated

import msgspec

from lockdoctor.locks.actions import Action, Result
from lockdoctor.pages.json.values import Json, lease, lease_of_json
from lockdoctor.treatment.record.entry import Intent, Line, Outcome, cut, is_cut

VERSION = 1
BEGINNING = b'{"lockdoctor_journal":'
"""The first bytes of every line, and so of every journal."""

_WORDS = {
    "line": {"intent", "outcome"},
    "action": {action.value for action in Action},
    "result": {result.value for result in Result},
}
"""A newer lockdoctor has written a line with another word in one of these fields."""


class UnreadableLine(enum.Enum):
    """Why bytes are not a line of a journal."""

    DAMAGED = "damaged"
    """They are not a complete line of a journal."""
    NEWER = "newer"
    """A newer lockdoctor has written them, so this version cannot read them."""


def encoded(line: Line) -> bytes:
    """Return a line as bytes, with its line break; an intent's long values are cut."""
    line = cut(line)
    fields = {"lockdoctor_journal": VERSION, **msgspec.to_builtins(line)}
    fields["at"] = datetime.fromtimestamp(line.at, timezone.utc).isoformat(timespec="microseconds")
    if isinstance(line, Intent):
        fields["cluster_id"] = f"{line.cluster_id:x}"
        fields |= {"lease": lease(line.lease_id), "new_lease": lease(line.new_lease_id)}
        for of_key, key in zip(fields["keys"], line.keys, strict=True):
            of_key["value_base64"] = of_key.pop("value_base64")  # the long one last
            of_key.update(lease=lease(key.lease_id), value_is_whole=not is_cut(key))
    else:
        fields["took_s"] = round(line.took_s, 6)
    return json.dumps(fields, allow_nan=False, separators=(",", ":")).encode("ascii") + b"\n"


def decoded(raw: bytes) -> Line | UnreadableLine:
    """Return the line that some bytes encode, or why they encode no line."""
    try:
        fields = json.loads(raw)
        return UnreadableLine.NEWER if _is_newer(fields) else _line(fields)
    except (
        msgspec.ValidationError,
        LookupError,
        ValueError,
        TypeError,
        OverflowError,
        RecursionError,
    ):
        return UnreadableLine.DAMAGED


def _is_newer(fields: Json) -> bool:
    return msgspec.convert(fields["lockdoctor_journal"], int) > VERSION or any(
        isinstance(fields.get(name), str) and fields[name] not in known
        for name, known in _WORDS.items()
    )


def _line(fields: Json) -> Line:
    fields["at"] = msgspec.convert(
        fields["at"], Annotated[datetime, msgspec.Meta(tz=True)]
    ).timestamp()
    if fields["line"] != "intent":
        return msgspec.convert(fields, Outcome)
    fields["cluster_id"] = int(fields["cluster_id"], 16)
    fields["new_lease"] = lease_of_json(fields["new_lease"]) or None
    for each in (fields, *fields["keys"]):
        each["lease"] = lease_of_json(each["lease"])
    return msgspec.convert(fields, Intent)
