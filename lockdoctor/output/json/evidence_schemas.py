"""
Derive the JSON schemas for evidence from its classes and the descriptions in evidence.json.

They are the reference for each kind of evidence, which `lockdoctor schema scan` prints.
"""

import enum
import json
import pkgutil
from functools import cache
from importlib import import_module
from pathlib import Path
from types import NoneType
from typing import Any, get_args

from msgspec import Struct
from msgspec.structs import fields as fields_of

import lockdoctor.core.evidence
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind

_MODULE_NAMES = [
    import_module(f"lockdoctor.core.evidence.{module.name}").__name__
    for module in pkgutil.iter_modules(lockdoctor.core.evidence.__path__)
]

EVIDENCE_TYPES = [kind for kind in Evidence.__subclasses__() if kind.__module__ in _MODULE_NAMES]
"""Every evidence class. It is known as a subclass only once its module has been imported."""

_SHORTHAND_TYPES = {
    int: "integer",
    float: "number",
    str: "string",
    bool: "boolean",
    bytes: "bytes",
    LeaseId: "lease",
}


def evidence_schema() -> dict[str, Any]:
    """Return the definitions `evidence` and `verdict_kind`, in the schema shorthand."""
    order = list(_load_descriptions())
    kinds = sorted(EVIDENCE_TYPES, key=lambda kind: order.index(kind.json_name()))
    verdicts = {
        "description": "The name of a verdict; `lockdoctor explain NAME` describes it.",
        "enum": [kind.value for kind in VerdictKind],
    }
    return {
        "evidence": {"oneOf": list(map(_build_evidence_schema, kinds))},
        "verdict_kind": verdicts,
    }


def _build_evidence_schema(kind: type[Evidence]) -> dict[str, Any]:
    docs = _load_descriptions()[kind.json_name()]
    descriptions = docs.get("fields", {})
    fields = {
        name: _add_description(field, name, descriptions)
        for name, field in _translate_struct(kind).items()
    }
    return {
        "description": docs["description"],
        "fields": {"kind": {"const": kind.json_name()}, "text": "sentence", **fields},
    }


@cache
def _load_descriptions() -> Any:
    return json.loads(Path(__file__).with_name("evidence.json").read_text(encoding="utf-8"))


def _add_description(field: Any, name: str, descriptions: dict[str, str]) -> Any:
    """Attach a field's description. Fields of list items have dotted names: `latest.writes`."""
    if isinstance(field, str):
        return f"{field}: {descriptions[name]}" if name in descriptions else field
    if "list" in field:
        item_fields = field["list"]["fields"]
        described = {
            part: _add_description(item_field, f"{name}.{part}", descriptions)
            for part, item_field in item_fields.items()
        }
        field = {"list": {"fields": described}}
    return {"description": descriptions[name], **field}


def _translate_struct(struct: type[Struct]) -> dict[str, Any]:
    return {field.name: _translate_type(field.name, field.type) for field in fields_of(struct)}


def _translate_type(name: str, annotation: Any) -> Any:
    type_args = get_args(annotation)
    if NoneType in type_args:
        return f"{_translate_type(name, type_args[0])}?"
    if str in type_args:  # a union of free text and an enum
        return "string"
    if type_args:  # a tuple of keys or of structs
        item_type = type_args[0]
        item_fields = {"key": "bytes"} if item_type is bytes else _translate_struct(item_type)
        return {"list": {"fields": item_fields}}
    if isinstance(annotation, type) and issubclass(annotation, enum.Enum):
        return {"enum": [member.value for member in annotation]}
    return "time" if name.endswith("_at") else _SHORTHAND_TYPES[annotation]
