"""Which code paths leak a session, and which close it or hand it off."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_source import HEAD, OPEN, SIGNATURE, TAKE, function, lint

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

LEFT_OPEN = {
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
def test_closed_or_handed_off_session_is_not_reported(body: str) -> None:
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
def test_conditional_session_must_be_closed_on_same_condition(body: str, is_found: bool) -> None:  # noqa: FBT001  # parametrized
    opened = OPEN.replace(":=", "=")
    code = f"{SIGNATURE}{{\n\tvar s *concurrency.Session\n{body.replace('OPEN', opened)}\n}}\n"
    assert bool(lint(code)) is is_found


@pytest.mark.parametrize("body", LEFT_OPEN.values(), ids=LEFT_OPEN)
def test_path_leaving_session_open_is_reported_at_new_session(body: str) -> None:
    (finding,) = lint(function(body))

    assert (finding.rule.value, finding.severity.value) == ("session-not-closed", "error")
    assert finding.source == "\ts, err := concurrency.NewSession(c)"
    assert finding.place.line == HEAD.count("\n") + 2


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
        (function("k.s = s\nvar other *clientv3.Client\nreturn other.Close()"), None),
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
def test_most_specific_rule_and_severity_are_reported(code: str, expected: str | None) -> None:
    head = HEAD.replace("package app", "package main")
    summaries = [
        f"{finding.rule.value} {finding.severity.value} {finding.cause.value}"
        for finding in lint(code, head, notes=True)
        if finding.rule.value not in ("ignored-lock-error", "lost-lock-not-watched")
    ]

    assert summaries == ([expected] if expected else [])


def test_session_from_helper_in_other_file_is_reported_at_caller() -> None:
    opens = HEAD + (
        "func open(c *clientv3.Client) (*concurrency.Session, error) {\n"
        "\treturn concurrency.NewSession(c)\n}\n"
    )
    calls = "package app\n\nfunc f() error {\n\ts, err := open(c)\n\treturn g(s.Lease())\n}\n"
    files = [Source("app/open.go", opens.encode()), Source("app/use.go", calls.encode())]
    report = lint_sources(files)

    assert len(report.not_followed) == 1, "the lease is handed on"
    files[1] = Source("app/use.go", calls.replace("g(s.Lease())", "nil").encode())
    (finding,) = lint_sources(files).findings
    assert (finding.place.file, finding.place.line, finding.call) == ("app/use.go", 4, "open")
    assert [(related.place.file, related.role.value) for related in finding.related][-1] == (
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
def test_return_after_failed_new_session_is_not_reported(check: str) -> None:
    body = f"s, err := concurrency.NewSession(c)\n{check}\nreturn s.Close()"

    assert lint(f"{SIGNATURE}{{\n{body}\n}}\n") == []


@pytest.mark.parametrize(
    "options", ["concurrency.WithContext(x)", "append(o, concurrency.WithContext(x))..."]
)
def test_session_bound_to_context_is_not_reported(options: str) -> None:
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
def test_old_aliased_and_dot_imports_of_etcd_are_recognized(spec: str, call: str | None) -> None:
    name = call or "concurrency.NewSession"
    code = f"func f() {{\n\ts, err := {name}(c)\n\tg(err)\n}}\n"
    findings = lint(code, f"package app\n\nimport {spec}\n\n")

    assert [finding.call for finding in findings] == ([call] if call else [])


@pytest.mark.parametrize(("end", "expected"), [("nil", 1), ("s.Close()", 0)])
def test_many_correlated_flags_are_still_analyzed(end: str, expected: int) -> None:
    """24 flags have millions of combinations, but a few are enough to find a leaking path."""
    flags = "".join(f"if a{number} {{\nx = {number}\n}}\n" for number in range(24))

    assert len(lint(function(f"{flags}{flags}return {end}"))) == expected


def test_index_expression_is_not_treated_as_regex() -> None:
    """In a regular expression, `[n-1]` is an invalid character range."""
    opens = (
        "\tk.all[n-1], err = concurrency.NewSession(c)\n\tif err != nil {\n\t\treturn err\n\t}\n"
    )

    assert lint(f"{SIGNATURE}{{\n{opens}\treturn nil\n}}\n") == []


@pytest.mark.parametrize(
    ("field", "result", "findings"),
    [
        ("s *concurrency.Session", "t.s.Close()", 0),
        ("s *concurrency.Session", "nil", 1),
        ("*concurrency.Session", "t.Session.Close()", 0),
        ("*concurrency.Session", "t.Close()", 0),
        ("*concurrency.Session", "nil", 1),
    ],
)
def test_embedded_fields_count_in_a_literal_without_keys(field, result, findings) -> None:
    code = function(f't := &T{{sync.Mutex{{}}, s, "x"}}\nreturn {result}')

    assert len(lint(f"{code}type T struct {{\nsync.Mutex\n{field}\nname string\n}}\n")) == findings
