"""Suggests the one line of Go that fixes a finding."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from lockdoctor.lint.findings import Cause, Finding

_CALL_ASSIGNMENT = re.compile(r"(\s*)(\w+)(?:, *\w+)? *:?= *[^=]*\)\s*(?://.*)?$")


class SuggestedLine(NamedTuple):
    """A line of code to insert that fixes a finding."""

    after_line: int
    text: str


def suggest_missing_line(
    finding: Finding, call_line: int, lines: Sequence[str]
) -> SuggestedLine | None:
    """
    Return the line that closes a session that stays in its function; None if one line cannot.

    Args:
        call_line: The line that creates the session.
        lines: The lines of the finding's file.
    """
    assignment = _CALL_ASSIGNMENT.match(lines[call_line - 1]) if call_line <= len(lines) else None
    if not assignment or assignment[2] == "_":
        return None
    indent, session = assignment[1], assignment[2]
    if finding.cause is Cause.PARKS and len(finding.related) == 1:  # a defer would never run
        return SuggestedLine(finding.related[0].place.line - 1, f"{session}.Close()")
    if finding.cause not in {Cause.RETURNS, Cause.REQUEST}:
        return None
    # The defer belongs after the error check, if one follows the call.
    after_line = call_line
    check = lines[call_line] if call_line < len(lines) else ""
    if re.match(rf"{indent}if \w+ != nil {{\s*$", check) and f"{indent}}}" in lines[call_line:]:
        after_line = lines.index(f"{indent}}}", call_line) + 1
    elif re.match(rf"{indent}(?:if \w+ != nil {{.*}}|[\w.]+\(.*\berr\b.*\))\s*$", check):
        after_line += 1  # a check on one line, such as `must(err)`
    return SuggestedLine(after_line, f"defer {session}.Close()")
