"""Suggesting the line that closes a session."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.lint.findings import Cause, Finding, Place, Related, Role, Rule, Severity
from lockdoctor.lint.fixes import SuggestedLine, suggest_missing_line

FINDING = Finding(
    rule=Rule.SESSION_NOT_CLOSED,
    severity=Severity.ERROR,
    place=Place("orders.go", 1),
    cause=Cause.RETURNS,
    call="concurrency.NewSession",
)
CALL = "\tsession, err := concurrency.NewSession(client, concurrency.WithTTL(5)) // one each"


@pytest.mark.parametrize(
    ("following", "after_line"),
    [
        ("\tif err != nil {\n\t\tif isFatal(err) {\n\t\t}\n\t\treturn err\n\t}\n\tuse(session)", 6),
        ("\tif err != nil { return err }", 2),
        ("\trequire.NoError(t, err)", 2),
        ("\tuse(session)", 1),
    ],
)
def test_close_is_deferred_after_the_error_check_if_any(following: str, after_line: int) -> None:
    lines = [CALL, *following.split("\n")]

    assert suggest_missing_line(FINDING, 1, lines) == (after_line, "defer session.Close()")


def test_function_that_parks_must_close_before_it_parks() -> None:
    parks = (Related(Place("orders.go", 9), Role.PARKS),)
    finding = replace(FINDING, rule=Rule.LOCK_NOT_RELEASED, cause=Cause.PARKS, related=parks)

    assert suggest_missing_line(finding, 1, [CALL]) == SuggestedLine(8, "session.Close()")


@pytest.mark.parametrize(
    ("finding", "lines"),
    [
        (replace(FINDING, cause=Cause.NEXT_ITERATION), [CALL]),
        (FINDING, ["\t_, err := concurrency.NewSession(client)"]),
        (FINDING, ["\treturn concurrency.NewSession(client,"]),
        (FINDING, ["\tsession, err := concurrency.NewSession(client,"]),
        (FINDING, []),
    ],
)
def test_no_suggestion_when_one_line_cannot_fix_it(finding: Finding, lines: list[str]) -> None:
    assert suggest_missing_line(finding, 1, lines) is None
