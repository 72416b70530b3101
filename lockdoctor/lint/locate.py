"""Matches lint findings to the stack frames of a running program, and suggests the missing line."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from lockdoctor.lint.findings import Finding, Rule, Why

OF_SESSIONS = frozenset(
    {
        Rule.SESSION_NOT_CLOSED,
        Rule.REPEATED_SESSION,
        Rule.LOCK_ERROR_LEAVES_SESSION,
        Rule.LOCK_NOT_RELEASED,
    }
)
"""The rules that explain why a session is renewed although no code uses it."""

_OPENINGS = frozenset({Rule.SESSION_NOT_CLOSED, Rule.REPEATED_SESSION})
_OPENS = re.compile(r"(\s*)(\w+)(?:, *\w+)? *:?= *[^=]*\)\s*(?://.*)?$")


class Addition(NamedTuple):
    """A line of code that corrects a finding."""

    after_line: int
    text: str


def finding_of(function: str, path: str, findings: Iterable[Finding]) -> Finding | None:
    """
    Return the finding in a function that a profile shows; None without one.

    The program may have been built in another folder, so the end of the path decides.

    Args:
        function: As Go writes it: main.(*Server).handle.func1.
        path: The file with its folder where it was built.
    """
    names = set(re.split(r"\W+", function.rpartition("/")[2])[1:])
    alike = [
        each
        for each in findings
        if each.function in names and Path(each.place.file).name == Path(path).name
    ]
    return max(alike, key=lambda each: _common(each.place.file, path), default=None)


def addition(finding: Finding, lines: list[str]) -> Addition | None:
    """
    Return the missing line that closes a session; None where more has to change.

    Args:
        lines: The lines of the finding's file.
    """
    at = finding.place.line
    opens = _OPENS.match(lines[at - 1]) if at <= len(lines) else None
    is_about_returns = finding.why in {Why.RETURNS, Why.REQUEST}
    if not (is_about_returns and finding.rule in _OPENINGS and opens and opens[2] != "_"):
        return None
    indent, session = opens[1], opens[2]
    if at < len(lines) and re.match(rf"{indent}if \w+ != nil {{\s*$", lines[at]):
        end = next((n for n, line in enumerate(lines[at:], at + 1) if line == f"{indent}}}"), at)
        return Addition(end, f"defer {session}.Close()")
    return Addition(at, f"defer {session}.Close()")


def _common(one: str, other: str) -> int:
    """Return how many parts two paths have in common, from their ends."""
    pairs = zip(reversed(Path(one).parts), reversed(Path(other).parts), strict=False)
    number = 0
    for a, b in pairs:
        if a != b:
            break
        number += 1
    return number
