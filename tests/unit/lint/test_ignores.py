"""Comments that suppress a finding, and those that are invalid."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_source import HEAD, OPEN, SIGNATURE


@pytest.mark.parametrize(
    ("comment", "expected"),
    [
        ("// lockdoctor: ignore[session-not-closed] as long as the process", []),
        ("// lockdoctor:ignore[repeated-session, session-not-closed] why", []),
        ("// lockdoctor: ignore[session-not-closed]", ["no-reason", "returns"]),
        ("// lockdoctor: ignore[sesion-not-closed] why", ["returns", "unknown-rule"]),
        ("// lockdoctor: ignore why", ["returns", "unknown-rule"]),
        ("// lockdoctor: ignore[lock-not-released] why", ["returns", "unused"]),
    ],
)
def test_ignore_comment_needs_rule_reason_and_finding(comment: str, expected: list[str]) -> None:
    body = OPEN + "\treturn nil\n}\n"
    above = f"{SIGNATURE}{{\n\t{comment}\n{body}"
    behind = f"{SIGNATURE}{{\n{body}".replace("(c)", f"(c) {comment}", 1)
    for code in (above, behind):
        report = lint_sources([Source("app/a.go", (HEAD + code).encode())])
        assert sorted(finding.cause.value for finding in report.findings) == expected
        reason = comment.rpartition("] ")[2]
        assert [finding.reason for finding in report.ignored] == [reason] * (not expected)
