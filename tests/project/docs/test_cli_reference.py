"""docs/cli.md says what the help says; `pytest FILE --update` writes it."""

from __future__ import annotations

import pytest

from lockdoctor.cli.main import program
from lockdoctor.manual.man import all_pages
from tests.project.docs.cli_reference import markdown
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs" / "cli.md"


def test_the_reference_is_current(pytestconfig: pytest.Config) -> None:
    """It has each command and option as the program has them."""
    page = markdown(all_pages(program().make_context("lockdoctor", [], resilient_parsing=True)))
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_cli_reference.py --update"
    )
