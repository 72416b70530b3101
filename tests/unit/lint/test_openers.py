"""From a call in a profile to the linter's finding, and the line that is missing."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.lint.findings import Finding, Place, Rule, Severity, Why
from lockdoctor.lint.locate import Addition, addition, finding_of

FOUND = Finding(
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
def test_function_as_go_writes_it(function: str) -> None:
    """Methods, generics and literals; the folder of the build may be another one."""
    assert finding_of(function, "/build/api/orders.go", [FOUND]) is FOUND


@pytest.mark.parametrize(
    ("function", "path"),
    [("main.handler", "orders.go"), ("handle/main.run", "orders.go"), ("main.handle", "a.go")],
)
def test_other_functions_and_files(function: str, path: str) -> None:
    """A similar name is no match, and neither is a folder of that name."""
    assert finding_of(function, path, [FOUND]) is None


def test_files_of_one_name() -> None:
    """The one with more folders in common is the one that was built."""
    other = replace(FOUND, place=Place("src/billing/api/orders.go", 9))
    path = "github.com/acme/billing/api/orders.go"
    assert finding_of("main.handle", path, [FOUND, other]) is other


def test_missing_line() -> None:
    """It belongs after the check of the error, else after the call."""
    assert addition(FOUND, CODE) == Addition(7, "defer session.Close()")
    assert addition(FOUND, [CODE[0], CODE[1], "\tuse(session)"]) == Addition(
        2, "defer session.Close()"
    )


@pytest.mark.parametrize(
    ("finding", "line"),
    [
        (replace(FOUND, why=Why.NEXT_TURN), CODE[1]),
        (replace(FOUND, rule=Rule.LOCK_NOT_RELEASED), "\terr := mutex.Lock(ctx)"),
        (FOUND, "\t_, err := concurrency.NewSession(client)"),
        (FOUND, "\treturn concurrency.NewSession(client,"),
        (FOUND, "\tsession, err := concurrency.NewSession(client,"),
        (replace(FOUND, place=Place("a.go", 99)), CODE[1]),
    ],
)
def test_where_one_line_does_not_suffice(finding: Finding, line: str) -> None:
    """Loops, locks, calls over several lines, and a file that has changed."""
    assert addition(finding, [CODE[0], line, *CODE[2:]]) is None
