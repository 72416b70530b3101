"""Matching a call in a profile to a lint finding, and suggesting the missing line."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.lint.findings import Cause, Finding, Place, Rule, Severity
from lockdoctor.lint.locate import SuggestedLine, match_finding, suggest_missing_line

FINDING = Finding(
    rule=Rule.SESSION_NOT_CLOSED,
    severity=Severity.ERROR,
    place=Place("src/orders/api/orders.go", 2),
    cause=Cause.RETURNS,
    call="concurrency.NewSession",
    function="handle",
)
CODE = """func handle() error {
\tsession, err := concurrency.NewSession(client, concurrency.WithTTL(5)) // one each
\tif err != nil {
\t\tif isFatal(err) {
\t\t}
\t\treturn err
\t}
\treturn nil
}""".splitlines()


@pytest.mark.parametrize(
    "function",
    ["main.handle", "github.com/acme/api.(*Server[...]).handle", "main.handle.func1", "m.handle"],
)
def test_methods_generics_and_closures_match_finding(function: str) -> None:
    assert match_finding(function, "/build/api/orders.go", [FINDING]) is FINDING


@pytest.mark.parametrize(
    ("function", "path"),
    [("main.handler", "orders.go"), ("handle/main.run", "orders.go"), ("main.handle", "a.go")],
)
def test_similar_function_or_other_file_does_not_match(function: str, path: str) -> None:
    assert match_finding(function, path, [FINDING]) is None


def test_longest_common_path_suffix_wins() -> None:
    other = replace(FINDING, place=Place("src/billing/api/orders.go", 9))
    path = "github.com/acme/billing/api/orders.go"
    assert match_finding("main.handle", path, [FINDING, other]) is other


def test_close_is_suggested_after_error_check_or_call() -> None:
    assert suggest_missing_line(FINDING, CODE) == SuggestedLine(7, "defer session.Close()")
    assert suggest_missing_line(FINDING, [CODE[0], CODE[1], "\tuse(session)"]) == SuggestedLine(
        2, "defer session.Close()"
    )


@pytest.mark.parametrize(
    ("finding", "line"),
    [
        (replace(FINDING, cause=Cause.NEXT_ITERATION), CODE[1]),
        (replace(FINDING, rule=Rule.LOCK_NOT_RELEASED), "\terr := mutex.Lock(ctx)"),
        (FINDING, "\t_, err := concurrency.NewSession(client)"),
        (FINDING, "\treturn concurrency.NewSession(client,"),
        (FINDING, "\tsession, err := concurrency.NewSession(client,"),
        (replace(FINDING, place=Place("a.go", 99)), CODE[1]),
    ],
)
def test_no_suggestion_when_one_line_cannot_fix_it(finding: Finding, line: str) -> None:
    assert suggest_missing_line(finding, [CODE[0], line, *CODE[2:]]) is None
