"""
The schema of each kind of evidence: types from the classes, descriptions from evidence.json.

docs/evidence.md is made of both.
"""

from __future__ import annotations

import enum
import json
from functools import cache
from pathlib import Path
from types import NoneType
from typing import Any, get_args

from msgspec import Struct
from msgspec.structs import fields as fields_of

from lockdoctor.evidence import (
    Evidence,
    age,
    deadlock,
    held,
    keys,
    processes,
    queue,
    renewals,
    sessions,
)
from lockdoctor.locks.leases import LeaseId

KINDS = tuple(
    each
    for subject in (renewals, age, held, queue, keys, sessions, processes, deadlock)
    for each in Evidence.__subclasses__()
    if each.__module__ == subject.__name__
)

_WORDS = {
    int: "integer",
    float: "number",
    str: "string",
    bool: "boolean",
    bytes: "bytes",
    LeaseId: "lease",
}


def evidence_schema() -> dict[str, Any]:
    """Return the definition `evidence`, in the short form of the schemas."""
    order = list(_descriptions())
    kinds = sorted(KINDS, key=lambda kind: order.index(kind.json_name()))
    return {"evidence": {"oneOf": list(map(_of_kind, kinds))}}


def _of_kind(kind: type[Evidence]) -> dict[str, Any]:
    told = _descriptions()[kind.json_name()]
    texts = told.get("fields", {})
    fields = {name: _described(of, name, texts) for name, of in _fields(kind).items()}
    return {
        "description": told["description"],
        "fields": {"kind": {"const": kind.json_name()}, "text": "sentence", **fields},
    }


@cache
def _descriptions() -> Any:
    return json.loads(Path(__file__).with_name("evidence.json").read_text(encoding="utf-8"))


def _described(field: Any, name: str, texts: dict[str, str]) -> Any:
    """Add the text of a field; `latest.writes` is one of the objects in `latest`."""
    if isinstance(field, str):
        return f"{field}: {texts[name]}" if name in texts else field
    if "list" in field:
        parts = field["list"]["fields"]
        named = {part: _described(of, f"{name}.{part}", texts) for part, of in parts.items()}
        field = {"list": {"fields": named}}
    return {"description": texts[name], **field}


def _fields(part: type[Struct]) -> dict[str, Any]:
    return {each.name: _field(each.name, each.type) for each in fields_of(part)}


def _field(name: str, of: Any) -> Any:
    parts = get_args(of)
    if NoneType in parts:
        return f"{_field(name, parts[0])}?"
    if str in parts:  # a text, or the value of an enumeration
        return "string"
    if parts:
        return {"list": {"fields": {"key": "bytes"} if parts[0] is bytes else _fields(parts[0])}}
    if isinstance(of, type) and issubclass(of, enum.Enum):
        return {"enum": [member.value for member in of]}
    return "time" if name.endswith("_at") else _WORDS[of]
