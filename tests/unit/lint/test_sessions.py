"""Which paths leave a session open, and which hand it on: one function for each case."""

from __future__ import annotations

import pytest

from lockdoctor.lint.engine import Source, lint_sources
from lockdoctor.lint.findings import Finding

HEAD = """package app

import (
	"context"
	"log"
	"net/http"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

"""
OPEN = "\ts, err := concurrency.NewSession(c)\n\tif err != nil {\n\t\treturn err\n\t}\n"
TAKE = (
    "\tdefer s.Close()\n\tm := concurrency.NewMutex(s, x)\n"
    "\tif err := m.Lock(ctx); err != nil {\n\t\tlog.Fatal(err)\n\t}\n"
)
SIGNATURE = "func f(ctx context.Context, c *clientv3.Client) error "


def lint(code: str, head: str = HEAD, *, notes: bool = False) -> list[Finding]:
    """Lint one file that has some code below its imports."""
    return list(lint_sources([Source("app/a.go", (head + code).encode())], notes=notes).findings)


def function(body: str) -> str:
    """Return a function that opens a session and goes on."""
    return f"{SIGNATURE}{{\n{OPEN}{body}\n}}\n"


CLOSED = {
    "deferred": "defer s.Close()\nreturn g()",
    "deferred in a literal": "defer func() { _ = s.Close() }()\nreturn g()",
    "closed before each return": "if g() { s.Close(); return nil }\nreturn s.Close()",
    "closed by one of two equal conditions": (
        "err = g()\nif err != nil { s.Close() }\nif err != nil { return err }\nreturn s.Close()"
    ),
    "orphaned": "s.Orphan()\nreturn nil",
    "revoked": "defer c.Revoke(ctx, s.Lease())\nreturn nil",
    "its end awaited": "<-s.Done()\nreturn nil",
    "its end awaited in a select": "select {\ncase <-s.Done():\nreturn nil\n}",
    "client closed": "defer c.Close()\nreturn g()",
    "nil after an error": "if err == nil { defer s.Close() }\nreturn g()",
    "sent": "ch <- s\nreturn nil",
    "captured by a goroutine": "go func() { g(); s.Close() }()\nreturn nil",
    "method value": "stop := s.Close\ndefer stop()\nreturn nil",
    "method expression": "defer (*concurrency.Session).Close(s)\nreturn nil",
    "generic helper": "keep[int](s)\nreturn nil",
    "passed to another package": "pkg.Keep(s)\nreturn nil",
    "closed in a helper": "defer done(s)\nreturn nil\n}\n\nfunc done(x *T) {\nx.Close()",
    "closed by each case": "switch g() {\ncase 1:\ns.Close()\ndefault:\ns.Close()\n}\nreturn nil",
    "closed after a labeled loop": "out:\nfor {\nfor {\nbreak out\n}\n}\ns.Close()\nreturn nil",
    "endless": "for {\ng()\n}",
    "stored in a struct that closes it": (
        "k.s = s\nreturn nil\n}\n\nfunc (k *K) Close() {\nk.s.Close()"
    ),
    "deferred if an error is returned, else handed on": (
        "defer func() {\nif err != nil {\ns.Close()\n}\n}()\nif err = g(); err != nil {\n"
        "return err\n}\nch <- s\nreturn nil"
    ),
    "deferred panic": "defer s.Close()\npanic(1)",
    "closed after a counting loop": "for i := 0; i < 3; i++ { continue }\nreturn s.Close()",
    "closed after a range loop": "for range x { if g() { break } }\nreturn s.Close()",
    "closed after a condition loop": "for g() { g() }\nreturn s.Close()",
    "closed by fallthrough": "switch x {\ncase 1: fallthrough\ndefault: s.Close()\n}\nreturn nil",
    "closed by each type": "switch x.(type) {\ncase T: s.Close()\ndefault: <-s.Done()\n}",
    "closed by conditions": "switch {\ncase g(): s.Close()\ndefault: s.Close()\n}\nreturn nil",
    "closed after a labeled switch": "out: switch {\ncase g(): break out\n}\nreturn s.Close()",
    "returned": "return s",
    "returned with more": "return s, nil",
    "stored in a literal of another package": "return &pkg.K{Session: s}",
    "lease of another session": "n := f(concurrency.WithLease(s.Lease()))\nreturn n",
    "lease in a field": "k.id = s.Lease()\nreturn nil",
    "lease revoked by a variable": "id := s.Lease()\ndefer c.Revoke(ctx, id)\nreturn nil",
    "not nil": "if s != nil { s.Close() }\nreturn nil",
    "passed to a helper that hands it on": (
        "keep(s)\nreturn nil\n}\n\nfunc keep(x *T) {\nall = append(all, x)"
    ),
    "passed to a variadic helper": "h(1, s)\nreturn nil\n}\n\nfunc h(x ...any) {",
}

LEFT = {
    "closed on a condition that has changed": (
        "if x { g() }\nx = g()\nif !x { s.Close() }\nreturn nil"
    ),
    "closed on another condition": "if x { g() }\nif !x { s.Close() }\nreturn nil",
    "early return": "if g() { return nil }\nreturn s.Close()",
    "panic without defer": "if g() { panic(1) }\nreturn s.Close()",
    "closed in one branch": "if g() { s.Close() }\nreturn nil",
    "closed in one case": "switch g() {\ncase 1:\ns.Close()\n}\nreturn nil",
    "defer in a branch": "if g() { defer s.Close() }\nreturn nil",
    "only locked": "m := concurrency.NewMutex(s, x)\nreturn g(m)",
    "only read by a helper": (
        "show(s)\nreturn nil\n}\n\nfunc show(x *concurrency.Session) {\nlog.Print(x.Lease())"
    ),
    "only watched by a goroutine": "go func() { <-s.Done(); g() }()\nreturn nil",
    "deferred if an error is returned": (
        "defer func() {\nif err != nil {\ns.Close()\n}\n}()\nif err = g(); err != nil {\n"
        "return err\n}\nreturn nil"
    ),
    "compared and printed": "if s == old { log.Print(s) }\n_ = s\nreturn nil",
    "its lease is read by a helper": "h(int64(s.Lease()))\nreturn nil\n}\n\nfunc h(id int64) {",
    "only its lease is read": "id := s.Lease()\nlog.Print(id)\nreturn nil",
    "closed by a helper on one path": (
        "h(s)\nif x {\nreturn nil\n}\nreturn s.Close()\n}\n\nfunc h(x *T) {\nlog.Print(x)"
    ),
    "goto": "if g() { goto end }\ns.Close()\nend:\nreturn nil",
}


@pytest.mark.parametrize("body", CLOSED.values(), ids=CLOSED)
def test_no_finding(body: str) -> None:
    """The session is closed on every path, or handed on."""
    assert lint(function(body)) == []


@pytest.mark.parametrize(
    ("body", "is_found"),
    [
        ("if x {\nOPEN}\ng()\nif x { s.Close() }\nreturn nil", False),
        ("if !x {\nOPEN}\nif x { return nil }\nreturn s.Close()", False),
        ("if x {\nOPEN}\nx = g()\nif x { s.Close() }\nreturn nil", True),
        ("if s == nil {\nOPEN}\nif s == nil { return nil }\nreturn s.Close()", False),
        ("if s == nil {\nOPEN}\nif s == nil { s.Close() }\nreturn nil", True),
    ],
)
def test_a_session_that_is_opened_on_a_condition(body: str, is_found: bool) -> None:  # noqa: FBT001  # a case
    """Closed on the same condition, if its variables have not changed."""
    opened = OPEN.replace(":=", "=")
    code = f"{SIGNATURE}{{\n\tvar s *concurrency.Session\n{body.replace('OPEN', opened)}\n}}\n"
    assert bool(lint(code)) is is_found


@pytest.mark.parametrize("body", LEFT.values(), ids=LEFT)
def test_a_path_leaves_the_session_open(body: str) -> None:
    """One finding, at the line of the call that opens it."""
    (found,) = lint(function(body))

    assert (found.rule.value, found.severity.value) == ("session-not-closed", "error")
    assert found.source == "\ts, err := concurrency.NewSession(c)"
    assert found.place.line == HEAD.count("\n") + 2


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (function(f"{TAKE}if g() {{ log.Fatal(1) }}\nreturn nil"), "session-not-closed note exits"),
        (function(f"{TAKE}if g() {{ os.Exit(1) }}\nreturn nil"), "session-not-closed note exits"),
        (function(f"{TAKE}m.Unlock(ctx)\nif g() {{ os.Exit(1) }}\nreturn nil"), None),
        (function("defer s.Close()\nif g() { log.Fatal(1) }\nreturn nil"), None),
        ("func main() {\ns, _ := concurrency.NewSession(c)\nselect {}\n}", None),
        (
            "func h(r *http.Request) {\ns, err := concurrency.NewSession(c)\n}",
            "repeated-session error request",
        ),
        (
            f"{SIGNATURE}{{\nfor {{\n{OPEN}defer s.Close()\n}}\n}}",
            "repeated-session error deferred-in-loop",
        ),
        (f"{SIGNATURE}{{\nfor {{\n{OPEN}g(s.Lease())\n}}\n}}", None),
        (
            function(
                "if concurrency.NewMutex(s, x).Lock(ctx) != nil { return err }\nreturn s.Close()"
            ),
            "lock-error-leaves-session error returns",
        ),
        (
            "func f() {\n_, err := concurrency.NewSession(c)\n}",
            "session-not-closed error thrown-away",
        ),
        (function("k.s = s\nreturn nil"), "session-not-closed note stored"),
        (
            function("k := &K{s: s}\nlog.Print(k.s)\nreturn nil"),
            "session-not-closed error returns",
        ),
        (function("k.s = s\nreturn k.s.Close()"), None),
        (function("k.s = s\nreturn k.client.Close()"), None),
        (function("k.S = s\nreturn nil"), None),
        (
            "func f() {\nk.s, err = concurrency.NewSession(c)\n}",
            "session-not-closed note stored",
        ),
        ("func f() {\ns, err = concurrency.NewSession(c)\n}", None),
        ("func f() {\ns, err := concurrency.NewSession(c, concurrency.WithContext(x))\n}", None),
        (
            "func f() {\nvar s, err = concurrency.NewSession(c)\n}",
            "session-not-closed error returns",
        ),
        (
            "func f() (s *T) {\ndefer func() { s.Close() }()\ns, e = concurrency.NewSession(c)\n}",
            None,
        ),
        ("func f() (s *T, err error) {\ns, err = concurrency.NewSession(c)\nreturn\n}", None),
        ("func main() {\ns, err := concurrency.NewSession(c)\n}", None),
        ("func f() {\ndefer c.Close()\ns, err := concurrency.NewSession(c)\n}", None),
        (
            "func f() {\ndefer c.Close()\ns, err := concurrency.NewSession(d)\n}",
            "session-not-closed error returns",
        ),
    ],
)
def test_rules_and_severities(code: str, expected: str | None) -> None:
    """The most specific rule; a note where the process ends with a lock."""
    head = HEAD.replace("package app", "package main")
    found = [
        f"{each.rule.value} {each.severity.value} {each.why.value}"
        for each in lint(code, head, notes=True)
        if each.rule.value not in ("ignored-lock-error", "lost-lock-not-watched")
    ]

    assert found == ([expected] if expected else [])


def test_callers_of_a_function_that_opens_sessions() -> None:
    """What a function of the package returns is followed to its callers, also in other files."""
    opens = HEAD + (
        "func open(c *clientv3.Client) (*concurrency.Session, error) {\n"
        "\treturn concurrency.NewSession(c)\n}\n"
    )
    calls = "package app\n\nfunc f() error {\n\ts, err := open(c)\n\treturn g(s.Lease())\n}\n"
    files = [Source("app/open.go", opens.encode()), Source("app/use.go", calls.encode())]
    report = lint_sources(files)

    assert report.not_judged == 1, "the lease is handed on"
    files[1] = Source("app/use.go", calls.replace("g(s.Lease())", "nil").encode())
    (found,) = lint_sources(files).findings
    assert (found.place.file, found.place.line, found.call) == ("app/use.go", 4, "open")
    assert [(each.place.file, each.role.value) for each in found.related][-1] == (
        "app/open.go",
        "opened",
    )


@pytest.mark.parametrize(
    "check",
    [
        "if (err != nil) { return err }",
        "if !(err == nil) { return err }",
        "if err != nil && g() { return err }",
        "if err != nil || s == nil { return err }",
        "if errors.Is(err, x) { return err }\nif err != nil { return err }",
        "switch err {\ncase nil:\ndefault: return err\n}",
        "if s == nil { return err }",
        "mu.Lock()\nif err != nil { return err }",
    ],
)
def test_without_a_session_there_is_no_leak(check: str) -> None:
    """An error of the opening is recognized in every form."""
    body = f"s, err := concurrency.NewSession(c)\n{check}\nreturn s.Close()"

    assert lint(f"{SIGNATURE}{{\n{body}\n}}\n") == []


@pytest.mark.parametrize(
    "options", ["concurrency.WithContext(x)", "append(o, concurrency.WithContext(x))..."]
)
def test_a_session_that_ends_with_a_context(options: str) -> None:
    """It is not judged, also where another function opens it."""
    opens = f"func open() (*S, error) {{\nreturn concurrency.NewSession(c, {options})\n}}\n"

    assert lint(f"{opens}func f() {{\ns, err := open()\n}}\n") == []


@pytest.mark.parametrize(
    ("spec", "call"),
    [
        ('cc "go.etcd.io/etcd/client/v3/concurrency"', "cc.NewSession"),
        ('"github.com/coreos/etcd/clientv3/concurrency"', "concurrency.NewSession"),
        ('"go.etcd.io/etcd/clientv3/concurrency"', "concurrency.NewSession"),
        ('. "go.etcd.io/etcd/client/v3/concurrency"', "NewSession"),
        ('"example.com/concurrency"', None),
    ],
)
def test_imports(spec: str, call: str | None) -> None:
    """Old paths, aliases and dot imports; another package of the name is not etcd's."""
    name = call or "concurrency.NewSession"
    code = f"func f() {{\n\ts, err := {name}(c)\n\tg(err)\n}}\n"
    found = lint(code, f"package app\n\nimport {spec}\n\n")

    assert [each.call for each in found] == ([call] if call else [])


@pytest.mark.parametrize(("end", "expected"), [("nil", 1), ("s.Close()", 0)])
def test_many_flags_that_are_tested_twice(end: str, expected: int) -> None:
    """They have millions of combinations, of which a few show whether a path leaves it open."""
    flags = "".join(f"if a{number} {{\nx = {number}\n}}\n" for number in range(24))

    assert len(lint(function(f"{flags}{flags}return {end}"))) == expected


def test_a_computed_key() -> None:
    """In a regular expression, `[n-1]` would be a wrong range of characters."""
    opens = (
        "\tk.all[n-1], err = concurrency.NewSession(c)\n\tif err != nil {\n\t\treturn err\n\t}\n"
    )

    assert lint(f"{SIGNATURE}{{\n{opens}\treturn nil\n}}\n") == []
