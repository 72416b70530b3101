"""Tests for the lint corpus, and the accuracy figures that docs/lint.md derives from it."""

from __future__ import annotations

import re

import pytest

from tests.benchmarks.lint_accuracy import first_reading, interval, rows
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("right", "total", "expected"),
    [(0, 0, (0, 100)), (5, 5, (57, 100)), (18, 18, (82, 100)), (95, 100, (89, 98))],
)
def test_interval_matches_wilson_reference_values(
    right: int, total: int, expected: tuple[int, int]
) -> None:
    low, high = interval(right, total)

    assert (round(low * 100), round(high * 100)) == expected


def test_every_report_belongs_to_a_pinned_repository_of_its_part() -> None:
    """Pinning the commit lets a reader fetch the same file."""
    directories = {
        (row["part"], row["repository"]): row["folders"].split(" ") for row in rows("repositories")
    }

    assert all(re.fullmatch("[0-9a-f]{40}", row["commit"]) for row in rows("repositories"))
    for row in rows("reports"):
        directory = row["file"].rpartition("/")[0] or "."
        assert directory in directories[row["part"], row["repository"]]


def test_docs_quote_first_evaluation_of_held_out_part() -> None:
    """The held-out part is code that was not used to write the rules."""
    docs = " ".join((ROOT / "docs" / "lint.md").read_text().split())
    figures = re.findall(r"(\d+ of \d+) [a-z ]+\((.+?)\)", first_reading("held"))

    assert figures
    for count, share in figures:
        assert f"{count} ({share})" in docs
