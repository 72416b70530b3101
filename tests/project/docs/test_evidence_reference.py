"""Checks evidence.md against the JSON schema. Regenerate it with `pytest FILE --update`."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from lockdoctor.output.json.schemas import schema_text
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs/reference/evidence.md"

HEAD = """# Evidence

This page lists each `kind` of fact that can appear under `evidence` in a [JSON report](json.md).
Every fact also has a `text` field, with the sentence that the text report prints.
`lockdoctor schema scan` gives each kind's fields, and says how the fact is proven.

| kind | meaning |
| --- | --- |
"""


def markdown() -> Iterator[str]:
    """Yield the page: a row for each kind, with the first sentence of its description."""
    yield HEAD
    for variant in json.loads(schema_text("report"))["$defs"]["evidence"]["oneOf"]:
        kind = variant["properties"]["kind"]["const"]
        yield f"| `{kind}` | {variant['description'].partition('. ')[0].rstrip('.')} |\n"


def test_evidence_reference_is_up_to_date(pytestconfig: pytest.Config) -> None:
    page = "".join(markdown())
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_evidence_reference.py --update"
    )
