"""docs/evidence.md says what the JSON schema says; `pytest FILE --update` writes it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from lockdoctor.output.schemas import schema_text
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs" / "evidence.md"

HEAD = """# Evidence

The facts in `evidence` of a [JSON report](json.md), by their `kind`. Each also has `text`, the
sentence of the report. This page is made from `lockdoctor schema scan`.
"""


def markdown() -> Iterator[str]:
    """Yield the page: a section for each kind, with a table of its fields."""
    yield HEAD
    for each in json.loads(schema_text("report"))["$defs"]["evidence"]["oneOf"]:
        kind = each["properties"]["kind"]["const"]
        yield f"\n### `{kind}`\n\n{each['description']}\n"
        if rows := list(_rows(each["properties"])):
            yield "\n| field | meaning |\n| --- | --- |\n"
            yield from rows


def _rows(fields: dict[str, Any], of: str = "") -> Iterator[str]:
    """Yield a row for each field with a text of its own, and those of its parts."""
    for name, field in fields.items():
        if "description" in field:
            yield f"| `{of}{name}` | {field['description']} |\n"
        yield from _rows(field.get("items", {}).get("properties", {}), f"{of}{name}[].")


def test_the_reference_is_current(pytestconfig: pytest.Config) -> None:
    """It has each kind and field as the schema has them."""
    page = "".join(markdown())
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_evidence_reference.py --update"
    )
