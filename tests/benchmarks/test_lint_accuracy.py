"""Tests for the lint corpus, and its confidence intervals."""

import re
from pathlib import Path

import pytest

from tests.benchmarks.lint_accuracy import interval, rows
from tests.benchmarks.source_accuracy import describe_code, is_in_function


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


def test_lock_name_is_scored_by_the_line_that_the_report_shows(tmp_path: Path) -> None:
    (tmp_path / "a.js").write_text("const BOOKS = 'books';\nfunction lend() {\n  take(BOOKS);\n}\n")

    assert describe_code(tmp_path, "/locks/books").startswith("a.js:3 lend uses")
    assert [is_in_function("a.js", line, "b.js:1-9 a.js:2-4") for line in (1, 3)] == [False, True]
