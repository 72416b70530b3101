"""Applies ignore comments of the form `// lockdoctor: ignore[RULE] REASON`."""

import re
from collections.abc import Iterable

from lockdoctor.lint.findings import Cause, Ignored, LintRule, Place, Severity, Violation, line_at
from lockdoctor.lint.lookups import group_by

_IGNORE_DIRECTIVE = rb"[ \t]*lockdoctor:[ \t]*ignore(?:\[([^\]\n]*)\])?[ \t]*([^\r\n]*)"

_IGNORE_COMMENTS = {
    "go": re.compile(b"//" + _IGNORE_DIRECTIVE),
    "py": re.compile(b"#" + _IGNORE_DIRECTIVE),
}


def apply_ignores(
    path: str, source: bytes, findings: Iterable[Violation]
) -> tuple[list[Violation], list[Ignored]]:
    """
    Split a file's findings into those that remain and those that its comments suppress.

    A comment applies to its own line and the next. A comment that has no reason, names an unknown
    rule or matches no finding is itself reported, among the remaining findings.
    """
    remaining = dict(enumerate(findings))
    by_line = group_by(remaining, lambda index: remaining[index].place.line)
    invalid, ignored = [], []
    line, counted_to = 1, 0
    for comment in _IGNORE_COMMENTS[path.rpartition(".")[2]].finditer(source):
        line += source.count(b"\n", counted_to, comment.start())
        counted_to = comment.start()
        rules = [name.strip() for name in (comment[1] or b"").decode(errors="replace").split(",")]
        reason = comment[2].decode(errors="replace").strip()
        nearby = (*by_line.get(line, ()), *by_line.get(line + 1, ()))
        matched = [
            index for index in nearby if index in remaining and remaining[index].rule.value in rules
        ]
        why = _validate_comment(rules, reason, is_used=bool(matched))
        if why is None:
            ignored += [Ignored(remaining.pop(index), reason) for index in matched]
        else:
            invalid.append(_invalid_comment_finding(path, source, comment, line, why))
    return [*remaining.values(), *invalid], ignored


def _validate_comment(rules: Iterable[str], reason: str, *, is_used: bool) -> Cause | None:
    """Return what is wrong with an ignore comment, or None if it is valid."""
    if not set(rules) <= {rule.value for rule in LintRule}:
        return Cause.UNKNOWN_RULE
    if not reason:
        return Cause.NO_REASON
    return None if is_used else Cause.UNUSED


def _invalid_comment_finding(
    path: str, source: bytes, comment: re.Match[bytes], line: int, why: Cause
) -> Violation:
    start = source.rfind(b"\n", 0, comment.start()) + 1
    text = line_at(source, start)
    column = len(source[start : comment.start()].decode(errors="replace")) + 1
    return Violation(
        rule=LintRule.INVALID_IGNORE,
        severity=Severity.WARNING,
        place=Place(path, line, column),
        cause=why,
        call=comment[0].decode(errors="replace").strip(),
        source=text,
        width=len(text) - column + 1,
    )
