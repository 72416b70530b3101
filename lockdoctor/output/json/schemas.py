"""
Expand the shorthand in the package's *.schema.json files into standard JSON Schema.

The shorthand has these rules:
- A field is written as a type and a description: `"count?: Null where no watch ran."`
- A type is a key of `SCALAR_TYPES`, or a definition from the same file, from common.json or from
  `evidence_schema`.
- A question mark after the type allows null, and `[]` makes a list.
- The type `bytes` expands to two fields, text and base64.
- An object with `fields` has exactly those fields. All are required, except those in `optional`.
- Everything else is plain JSON Schema.
"""

import json
import re
from pathlib import Path
from typing import Any

import lockdoctor
from lockdoctor.output.json.evidence_schemas import evidence_schema

_COMMON_PATH = Path(__file__).with_name("common.json")
_PACKAGE = Path(lockdoctor.__file__).parent

SCHEMA_BY_COMMAND = {
    **dict.fromkeys(("scan", "list", "check", "show"), "report"),
    **dict.fromkeys(("journal-list", "journal-show"), "journal"),
    "journal-restore": "restore",
    "watch": "event",
    "history": "history-runs",
}
"""Maps commands to the names of their JSON schemas, where the two differ."""

type Schema = dict[str, Any]

SCALAR_TYPES: dict[str, Schema] = {
    **{name: {"type": name} for name in ("string", "integer", "number", "boolean")},
    "count": {"type": "integer", "minimum": 0},
    "seconds": {"type": "number", "minimum": 0},
    "time": {"type": "string", "format": "date-time"},
    "hex": {"type": "string", "pattern": "^[0-9a-f]{1,16}$"},
}

_REFERENCE = re.compile(r'"#/\$defs/(\w+)"')


def schema_names() -> list[str]:
    return sorted(_load_schemas())


def schema_text(name: str) -> str:
    """Return a schema as JSON Schema text. `name` must be one of `schema_names()`."""
    shorthand = _load_schemas()[name]
    definitions = {**_read_json(_COMMON_PATH), **shorthand.pop("$defs", {}), **evidence_schema()}
    dialect = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
    schema = {**dialect, **_expand(shorthand)}
    schema["$defs"] = _resolve_definitions(schema, definitions)
    return json.dumps(schema, indent=2) + "\n"


def _load_schemas() -> dict[str, Any]:
    """Load all shorthand schemas, keyed by the NAME in their ID, urn:lockdoctor:NAME:1."""
    schemas = map(_read_json, _PACKAGE.rglob("*.schema.json"))
    return {schema["$id"].split(":")[2]: schema for schema in schemas}


def _read_json(file: Path) -> Any:
    return json.loads(file.read_text(encoding="utf-8"))


def _resolve_definitions(schema: Schema, available: dict[str, Any]) -> dict[str, Schema]:
    """Expand the definitions that a schema refers to, directly or through other definitions."""
    needed: dict[str, Schema] = {}
    pending = [schema]
    while pending:
        for name in _REFERENCE.findall(json.dumps(pending.pop())):
            if name not in needed:
                needed[name] = _expand(available[name])
                pending.append(needed[name])
    return needed


def _expand(shorthand: Any) -> Schema:
    """Expand a shorthand type or object into JSON Schema, recursively."""
    if isinstance(shorthand, str):
        type_name, _, description = shorthand.partition(": ")
        return {**({"description": description} if description else {}), **_expand_type(type_name)}
    schema = {name: value for name, value in shorthand.items() if name not in _SHORTHAND_KEYWORDS}
    if "list" in shorthand:
        schema |= {"type": "array", "items": _expand(shorthand["list"])}
    if "oneOf" in shorthand:
        schema["oneOf"] = list(map(_expand, shorthand["oneOf"]))
    if "fields" in shorthand:
        fields = _expand_fields(shorthand["fields"])
        optional = shorthand.get("optional", ())
        schema |= {
            "type": "object",
            "additionalProperties": shorthand.get("open", False),
            "required": [name for name in fields if name.removesuffix("_base64") not in optional],
            "properties": fields,
        }
    return _allow_null(schema) if shorthand.get("or_null") else schema


_SHORTHAND_KEYWORDS = frozenset({"fields", "optional", "open", "list", "or_null"})


def _expand_type(type_name: str) -> Schema:
    """Expand a shorthand type such as `count`, `lease?` or `string[]` into JSON Schema."""
    if type_name.endswith("?"):
        return _allow_null(_expand_type(type_name[:-1]))
    if type_name.endswith("[]"):
        return {"type": "array", "items": _expand_type(type_name[:-2])}
    return SCALAR_TYPES.get(type_name) or {"$ref": f"#/$defs/{type_name}"}


def _allow_null(schema: Schema) -> Schema:
    if "type" in schema:
        return {**schema, "type": [schema["type"], "null"]}
    return {"anyOf": [schema, {"type": "null"}]}


def _expand_fields(shorthand: dict[str, Any]) -> dict[str, Schema]:
    """Expand an object's fields. A `bytes` field becomes two: text and base64."""
    fields = {}
    for name, value in shorthand.items():
        type_name, colon, description = (
            value.partition(": ") if isinstance(value, str) else ("", "", "")
        )
        if type_name in {"bytes", "bytes?"}:
            nullable = type_name.removeprefix("bytes")
            fields[name] = _expand(f"text{nullable}{colon}{description}")
            fields[f"{name}_base64"] = _expand(f"base64{nullable}")
        else:
            fields[name] = _expand(value)
    return fields
