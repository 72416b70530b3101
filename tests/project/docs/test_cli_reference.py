"""Checks docs/reference/cli.md against the help text. Regenerate it with `pytest FILE --update`."""

import pytest

from lockdoctor.cli.main import build_root_command
from lockdoctor.commands.manual.man_pages import build_man_pages
from tests.project.docs.cli_reference import markdown
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs/reference/cli.md"


def test_cli_reference_is_up_to_date(pytestconfig: pytest.Config) -> None:
    page = markdown(
        build_man_pages(build_root_command().make_context("lockdoctor", [], resilient_parsing=True))
    )
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_cli_reference.py --update"
    )
