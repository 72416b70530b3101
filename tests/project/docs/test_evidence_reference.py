"""Checks docs/evidence.md against the JSON schema. Regenerate it with `pytest FILE --update`."""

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
    for variant in json.loads(schema_text("report"))["$defs"]["evidence"]["oneOf"]:
        kind = variant["properties"]["kind"]["const"]
        yield f"\n### `{kind}`\n\n{variant['description']}\n"
        if rows := list(_rows(variant["properties"])):
            yield "\n| field | meaning |\n| --- | --- |\n"
            yield from rows


def _rows(fields: dict[str, Any], path: str = "") -> Iterator[str]:
    """Yield a row for each described field, including nested ones."""
    for name, field in fields.items():
        if "description" in field:
            yield f"| `{path}{name}` | {field['description']} |\n"
        yield from _rows(field.get("items", {}).get("properties", {}), f"{path}{name}[].")


def test_evidence_reference_is_up_to_date(pytestconfig: pytest.Config) -> None:
    page = "".join(markdown())
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_evidence_reference.py --update"
    )
