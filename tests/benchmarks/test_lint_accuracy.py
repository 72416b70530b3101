"""The corpus of public code, and the numbers of docs/lint.md that come from it."""

from __future__ import annotations

import re

import pytest

from tests.benchmarks.lint_accuracy import first_reading, interval, rows
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("right", "total", "expected"),
    [(0, 0, (0, 100)), (5, 5, (57, 100)), (18, 18, (82, 100)), (95, 100, (89, 98))],
)
def test_intervals(right: int, total: int, expected: tuple[int, int]) -> None:
    """As in tables of Wilson's formula, in percent."""
    low, high = interval(right, total)

    assert (round(low * 100), round(high * 100)) == expected


def test_each_report_is_in_a_repository_of_its_part() -> None:
    """With a commit, so that a reader can fetch the same file."""
    folders = {
        (row["part"], row["repository"]): row["folders"].split(" ") for row in rows("repositories")
    }

    assert all(re.fullmatch("[0-9a-f]{40}", row["commit"]) for row in rows("repositories"))
    for row in rows("reports"):
        folder = row["file"].rpartition("/")[0] or "."
        assert folder in folders[row["part"], row["repository"]]


def test_the_page_has_the_numbers_of_the_first_reading() -> None:
    """Those of code that no rule was written for."""
    page = " ".join((ROOT / "docs" / "lint.md").read_text().split())
    found = re.findall(r"(\d+ of \d+) [a-z ]+\((.+?)\)", first_reading("held"))

    assert found
    for count, share in found:
        assert f"{count} ({share})" in page
