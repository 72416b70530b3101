"""Matching a call in a profile to a lint finding, and suggesting the missing line."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.lint.findings import Finding, Place, Rule, Severity, Why
from lockdoctor.lint.locate import Addition, addition, finding_of

FINDING = Finding(
    rule=Rule.SESSION_NOT_CLOSED,
    severity=Severity.ERROR,
    place=Place("src/orders/api/orders.go", 2),
    why=Why.RETURNS,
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
    assert finding_of(function, "/build/api/orders.go", [FINDING]) is FINDING


@pytest.mark.parametrize(
    ("function", "path"),
    [("main.handler", "orders.go"), ("handle/main.run", "orders.go"), ("main.handle", "a.go")],
)
def test_similar_function_or_other_file_does_not_match(function: str, path: str) -> None:
    assert finding_of(function, path, [FINDING]) is None


def test_longest_common_path_suffix_wins() -> None:
    other = replace(FINDING, place=Place("src/billing/api/orders.go", 9))
    path = "github.com/acme/billing/api/orders.go"
    assert finding_of("main.handle", path, [FINDING, other]) is other


def test_close_is_suggested_after_error_check_or_call() -> None:
    assert addition(FINDING, CODE) == Addition(7, "defer session.Close()")
    assert addition(FINDING, [CODE[0], CODE[1], "\tuse(session)"]) == Addition(
        2, "defer session.Close()"
    )


@pytest.mark.parametrize(
    ("finding", "line"),
    [
        (replace(FINDING, why=Why.NEXT_TURN), CODE[1]),
        (replace(FINDING, rule=Rule.LOCK_NOT_RELEASED), "\terr := mutex.Lock(ctx)"),
        (FINDING, "\t_, err := concurrency.NewSession(client)"),
        (FINDING, "\treturn concurrency.NewSession(client,"),
        (FINDING, "\tsession, err := concurrency.NewSession(client,"),
        (replace(FINDING, place=Place("a.go", 99)), CODE[1]),
    ],
)
def test_no_suggestion_when_one_line_cannot_fix_it(finding: Finding, line: str) -> None:
    assert addition(finding, [CODE[0], line, *CODE[2:]]) is None
