"""
Accuracy of `lockdoctor lint` on public code: python -m tests.benchmarks.lint_accuracy CHECKOUTS.

CHECKOUTS contains the repositories of lint_corpus/repositories.tsv as OWNER/NAME, each at its
commit. The `tune` part was used to write the rules, `held` was evaluated once afterward, and
`later` after fixing the bugs that evaluation found. The corpus is model-labeled. A function copied
between repositories counts once.
"""

import csv
import hashlib
import math
import sys
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint.findings import Violation
from lockdoctor.lint.go.parser import parse_go
from lockdoctor.lint.linter import lint_paths

CORPUS = Path(__file__).with_name("lint_corpus")
PARTS = ("tune", "held", "later")
SESSION_RULES = ("session-not-closed", "repeated-session", "lock-error-leaves-session")
"""The session leak rules. Every call that creates a session was labeled, so recall is known."""

_Z = 1.96
"""The z-score of a two-sided 95% confidence interval."""


class Report(NamedTuple):
    """A row of lint_corpus/reports.tsv: a lint report, or a leak that lint missed."""

    part: str
    repository: str
    file: str
    line: str
    rule: str


def rows(name: str) -> Iterator[dict[str, str]]:
    """Yield the rows of a corpus table."""
    with (CORPUS / f"{name}.tsv").open(encoding="utf-8", newline="") as file:
        yield from csv.DictReader(file, delimiter="\t", quoting=csv.QUOTE_NONE)


def labels() -> dict[Report, bool]:
    """Return whether each report is a real bug. Missed leaks are included."""
    return {Report(*list(row.values())[:5]): row["label"] == "true" for row in rows("reports")}


def first_reading(part: str) -> str:
    """Return a part's precision and recall at its first evaluation, or "" if not recorded."""
    first_rows = [row for row in rows("reports") if row["part"] == part and row["first"] == "yes"]
    return (
        shares(part, [Report(*list(row.values())[:5]) for row in first_rows]) if first_rows else ""
    )


def shares(part: str, reported: Collection[Report]) -> str:
    """Format the precision of the reports, and their recall of session leaks."""
    true = {report for report, is_true in labels().items() if is_true and report.part == part}
    leaks = {report for report in true if report.rule in SESSION_RULES}
    counts = [
        (len(true & set(reported)), len(reported), "reports are true"),
        (len(leaks & set(reported)), len(leaks), "leaks are found"),
    ]
    texts = []
    for share, total, label in counts:
        low, high = interval(share, total)
        texts.append(f"{share} of {total} {label} ({low:.0%} to {high:.0%})")
    return ", ".join(texts)


def interval(right: int, total: int) -> tuple[float, float]:
    """Return the 95% Wilson score interval of a proportion."""
    if not total:
        return 0.0, 1.0
    share, square = right / total, _Z**2 / total
    middle = share + square / 2
    width = _Z * math.sqrt(share * (1 - share) / total + square / total / 4)
    return (middle - width) / (1 + square), (middle + width) / (1 + square)


def lint_checkouts(checkouts: Path) -> Iterator[Report]:
    """Yield the lint reports for the checked-out repositories, skipping copied functions."""
    seen = set()
    for row in rows("repositories"):
        top = checkouts / row["repository"]
        for finding in _lint_directories(
            top / directory for directory in row["folders"].split(" ")
        ):
            key = (_shape(finding), finding.rule)
            if key not in seen:
                seen.add(key)
                file = Path(finding.place.file).relative_to(top).as_posix()
                location = row["part"], row["repository"], file, str(finding.place.line)
                yield Report(*location, finding.rule.value)


def _lint_directories(directories: Iterable[Path]) -> Iterator[Violation]:
    """Yield the findings in each existing directory, excluding its subdirectories."""
    for directory in filter(Path.is_dir, directories):
        for finding in lint_paths([directory]).findings:
            if Path(finding.place.file).parent == directory:
                yield finding


def _shape(finding: Violation) -> str:
    """Hash the enclosing function's syntax without names and values, so that copies match."""
    source = Path(finding.place.file).read_bytes()
    lines = source.splitlines(keepends=True)
    start = sum(map(len, lines[: finding.place.line - 1])) + len(lines[finding.place.line - 1]) // 2
    node: Node | None = parse_go(source).descendant_for_byte_range(start, start)
    while node is not None and node.parent is not None and node.parent.type != "source_file":
        node = node.parent
    kinds = " ".join(_kinds(node)) if node is not None else ""
    return hashlib.sha256(kinds.encode()).hexdigest()


def _kinds(node: Node) -> Iterator[str]:
    if node.type != "comment":
        yield node.type
        for child in node.children:
            yield from _kinds(child)


def main(checkouts: Path) -> None:
    """Print each part's current and first results, then any unlabeled reports."""
    reports, labelled = list(lint_checkouts(checkouts)), labels()
    for part in PARTS:
        if first := first_reading(part):
            sys.stdout.write(f"{part}, first reading: {first}\n")
        today = [report for report in reports if report.part == part and report in labelled]
        sys.stdout.write(f"{part}, today: {shares(part, today)}\n")
    for report in reports:
        if report not in labelled:
            sys.stdout.write(f"without a label: {' '.join(report)}\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
