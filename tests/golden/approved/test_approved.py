"""Compare rendered output with its golden file. `--update` rewrites the files."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.golden.approved import (
    health_checks,
    incidents,
    records,
    remediations,
    reports,
    screens,
    sentences,
    several_findings,
)
from tests.support.approval import Approval

DIRECTORY = Path(__file__).parent

PAGES: dict[str, Callable[[], str]] = {
    **sentences.PAGES,
    **reports.PAGES,
    **incidents.PAGES,
    **several_findings.PAGES,
    **health_checks.PAGES,
    **remediations.PAGES,
    **records.PAGES,
    **screens.PAGES,
}
"""The renderer of each golden file, by its path in this directory without .txt."""


@pytest.fixture(autouse=True)
def _fixed_terminal(monkeypatch):
    """A prompt wraps at the terminal's width."""
    monkeypatch.setenv("COLUMNS", "80")


@pytest.mark.parametrize("name", PAGES)
def test_output_matches_its_golden_file(name: str, pytestconfig: pytest.Config) -> None:
    Approval(DIRECTORY, pytestconfig).require({name: PAGES[name]()})


def test_every_golden_file_has_a_renderer(pytestconfig: pytest.Config) -> None:
    Approval(DIRECTORY, pytestconfig).require_no_others(PAGES)
