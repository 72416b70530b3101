"""Tests for the lint corpus, and its confidence intervals."""

from __future__ import annotations

import re

import pytest

from tests.benchmarks.lint_accuracy import interval, rows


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
