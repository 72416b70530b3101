"""What a person reads is as approved; `pytest tests/golden/approved --update` renews the pages."""

from __future__ import annotations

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
)
from tests.support.approval import Approval

FOLDER = Path(__file__).parent

PAGES: dict[str, Callable[[], str]] = {
    **sentences.PAGES,
    **reports.PAGES,
    **incidents.PAGES,
    **health_checks.PAGES,
    **remediations.PAGES,
    **records.PAGES,
    **screens.PAGES,
}
"""What renders each page, by its place below this folder without .txt."""


@pytest.mark.parametrize("name", PAGES)
def test_the_page_is_as_approved(name: str, pytestconfig: pytest.Config) -> None:
    """Every character; the difference is a wording to be read, then approved with --update."""
    Approval(FOLDER, pytestconfig).require({name: PAGES[name]()})


def test_no_approved_page_is_left_over(pytestconfig: pytest.Config) -> None:
    """A page that nothing renders any more goes with its renderer."""
    Approval(FOLDER, pytestconfig).require_no_others(PAGES)
