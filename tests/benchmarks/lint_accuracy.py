"""
Accuracy of `lockdoctor lint` on public code: python -m tests.benchmarks.lint_accuracy CHECKOUTS.

CHECKOUTS has the repositories of corpus/repositories.tsv as OWNER/NAME, each at its commit. The
part `tune` was read while the rules were written, `held` once afterwards, and `later` after the
faults of that reading were fixed. The labels are those of a language model. A function that others
copied is counted once.
"""

from __future__ import annotations

import csv
import hashlib
import math
import sys
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint import lint_paths
from lockdoctor.lint.findings import Finding
from lockdoctor.lint.go.syntax import parse_go

CORPUS = Path(__file__).with_name("lint_corpus")
PARTS = ("tune", "held", "later")
OF_SESSIONS = ("session-not-closed", "repeated-session", "lock-error-leaves-session")
"""The rules on leaks of sessions: every call that opens one was read."""

_Z = 1.96
"""Standard deviations on each side of a 95 % interval."""


class Report(NamedTuple):
    """One report, or a leak that has none, as corpus/reports.tsv has it."""

    part: str
    repository: str
    file: str
    line: str
    rule: str


def rows(name: str) -> Iterator[dict[str, str]]:
    """Yield the lines of a table of the corpus."""
    with (CORPUS / f"{name}.tsv").open(encoding="utf-8", newline="") as file:
        yield from csv.DictReader(file, delimiter="\t", quoting=csv.QUOTE_NONE)


def labels() -> dict[Report, bool]:
    """Return whether each report is true; also of leaks that have none."""
    return {Report(*list(row.values())[:5]): row["label"] == "true" for row in rows("reports")}


def first_reading(part: str) -> str:
    """Return the numbers of a part when it was read for the first time, if they are known."""
    read = [row for row in rows("reports") if row["part"] == part and row["first"] == "yes"]
    return shares(part, [Report(*list(row.values())[:5]) for row in read]) if read else ""


def shares(part: str, reported: Collection[Report]) -> str:
    """Return how many reports are true, and how many leaks of sessions have one."""
    true = {each for each, is_true in labels().items() if is_true and each.part == part}
    leaks = {each for each in true if each.rule in OF_SESSIONS}
    counts = [
        (len(true & set(reported)), len(reported), "reports are true"),
        (len(leaks & set(reported)), len(leaks), "leaks are found"),
    ]
    texts = []
    for share, total, what in counts:
        low, high = interval(share, total)
        texts.append(f"{share} of {total} {what} ({low:.0%} to {high:.0%})")
    return ", ".join(texts)


def interval(right: int, total: int) -> tuple[float, float]:
    """Return the 95 % interval of a share, by Wilson's formula."""
    if not total:
        return 0.0, 1.0
    share, square = right / total, _Z**2 / total
    middle = share + square / 2
    width = _Z * math.sqrt(share * (1 - share) / total + square / total / 4)
    return (middle - width) / (1 + square), (middle + width) / (1 + square)


def found_in(checkouts: Path) -> Iterator[Report]:
    """Yield the reports on the repositories that are there, without those on copies."""
    seen = set()
    for row in rows("repositories"):
        top = checkouts / row["repository"]
        for each in _of_folders(top / folder for folder in row["folders"].split(" ")):
            key = (_shape(each), each.rule)
            if key not in seen:
                seen.add(key)
                file = Path(each.place.file).relative_to(top).as_posix()
                place = row["part"], row["repository"], file, str(each.place.line)
                yield Report(*place, each.rule.value)


def _of_folders(folders: Iterable[Path]) -> Iterator[Finding]:
    """Yield the findings of each folder that is there, without the folders in it."""
    for folder in filter(Path.is_dir, folders):
        for each in lint_paths([folder]).findings:
            if Path(each.place.file).parent == folder:
                yield each


def _shape(finding: Finding) -> str:
    """Return what copies of a function have in common: all but names and values."""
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
    """Write the numbers of each part, today and at its first reading, and new reports."""
    found, labelled = list(found_in(checkouts)), labels()
    for part in PARTS:
        if first := first_reading(part):
            sys.stdout.write(f"{part}, first reading: {first}\n")
        today = [each for each in found if each.part == part and each in labelled]
        sys.stdout.write(f"{part}, today: {shares(part, today)}\n")
    for each in found:
        if each not in labelled:
            sys.stdout.write(f"without a label: {' '.join(each)}\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
