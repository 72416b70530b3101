"""Matches lint findings to the stack frames of a running program, and suggests the missing line."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from lockdoctor.lint.findings import Cause, Finding, Rule

SESSION_LEAK_RULES = frozenset(
    {
        Rule.SESSION_NOT_CLOSED,
        Rule.REPEATED_SESSION,
        Rule.LOCK_ERROR_LEAVES_SESSION,
        Rule.LOCK_NOT_RELEASED,
    }
)
"""The rules that can explain a session that is kept alive but no longer used."""

_UNCLOSED_SESSION_RULES = frozenset({Rule.SESSION_NOT_CLOSED, Rule.REPEATED_SESSION})
_CALL_ASSIGNMENT = re.compile(r"(\s*)(\w+)(?:, *\w+)? *:?= *[^=]*\)\s*(?://.*)?$")


class SuggestedLine(NamedTuple):
    """A line of code to insert that fixes a finding."""

    after_line: int
    text: str


def match_finding(function: str, path: str, findings: Iterable[Finding]) -> Finding | None:
    """
    Return the finding in the function that a stack frame names, or None.

    The program may have been built in another directory, so the longest common path suffix wins.

    Args:
        function: The name as Go prints it, such as main.(*Server).handle.func1.
        path: The source file's path on the machine that built the program.
    """
    names = set(re.split(r"\W+", function.rpartition("/")[2])[1:])
    candidates = [
        finding
        for finding in findings
        if finding.function in names and Path(finding.place.file).name == Path(path).name
    ]
    return max(
        candidates,
        key=lambda finding: _common_suffix_length(finding.place.file, path),
        default=None,
    )


def suggest_missing_line(finding: Finding, lines: list[str]) -> SuggestedLine | None:
    """
    Return the `defer session.Close()` line that fixes a finding, or None if one line cannot.

    Args:
        lines: The lines of the finding's file.
    """
    call_line = finding.place.line
    assignment = _CALL_ASSIGNMENT.match(lines[call_line - 1]) if call_line <= len(lines) else None
    is_about_returns = finding.cause in {Cause.RETURNS, Cause.REQUEST}
    if not (
        is_about_returns
        and finding.rule in _UNCLOSED_SESSION_RULES
        and assignment
        and assignment[2] != "_"
    ):
        return None
    indent, session = assignment[1], assignment[2]
    # The defer belongs after the error check, if one follows the call.
    if call_line < len(lines) and re.match(rf"{indent}if \w+ != nil {{\s*$", lines[call_line]):
        end = next(
            (
                number
                for number, line in enumerate(lines[call_line:], call_line + 1)
                if line == f"{indent}}}"
            ),
            call_line,
        )
        return SuggestedLine(end, f"defer {session}.Close()")
    return SuggestedLine(call_line, f"defer {session}.Close()")


def _common_suffix_length(one: str, other: str) -> int:
    """Return how many trailing components two paths share."""
    pairs = zip(reversed(Path(one).parts), reversed(Path(other).parts), strict=False)
    count = 0
    for a, b in pairs:
        if a != b:
            break
        count += 1
    return count
