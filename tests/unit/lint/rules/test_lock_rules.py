"""The lint rules for Go's locks, their contexts and their leases, and the near misses."""

import pytest

from tests.support.lint.go_source import HEAD, OPEN, SIGNATURE, lint

LOCKED = (
    "\tdefer s.Close()\n\tm := concurrency.NewMutex(s, x)\n"
    "\tif err := m.Lock(ctx); err != nil {\n\t\treturn err\n\t}\n"
)
PARAMETER = "func f(ctx context.Context, s *concurrency.Session, r *http.Request) error {\n"
OF_CALLER = (
    "func own(x T) *S {\n\ts, err := concurrency.NewSession(c)\n\ts.Orphan()\n\treturn s\n}\n"
)
MADE = "\tm := concurrency.NewMutex(s, x)\n"


def rules(code: str) -> list[str]:
    """Return the rules that the code violates."""
    return [finding.rule.value for finding in lint(code)]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (
            "TAKEN;if g() {\nreturn nil\n}\nreturn m.Unlock(c)",
            True,
        ),
        (
            "TAKEN;defer m.Unlock(c)\nreturn g()",
            False,
        ),
        ("TAKEN;return g()", True),
        ("return m.Lock(ctx)", False),
        ("lock = func() error { return m.Lock(ctx) }\nreturn nil", False),
        ("e := concurrency.NewElection(s, x)\nreturn e.Campaign(ctx, x)", False),
        (
            "switch err := m.TryLock(ctx); err {\ncase nil:\nreturn m.Unlock(c)\n}\nreturn nil",
            False,
        ),
        (
            "err := m.TryLock(ctx)\nif err == X { return err }\nreturn m.Unlock(c)",
            False,
        ),
        ("if err := m.Lock(ctx); err == nil { defer m.Unlock(c) }\nreturn nil", False),
        ("for {\nTAKEN;defer m.Unlock(c)\n}", True),
        ("TAKEN;k.m = m\nreturn nil", False),
        (
            "e := m.TryLock(ctx)\nok := e == nil\nif !ok { return e }\ndefer m.Unlock(c)\nreturn e",
            False,
        ),
        ("err := m.Lock(ctx)\nerr = wrap(err)\nif err != nil { return err }\nm.Unlock(c)", False),
    ],
)
def test_lock_on_callers_session_is_reported_if_a_path_skips_unlock(
    body: str,
    expected: bool,  # noqa: FBT001
) -> None:
    taken = "if err := m.Lock(ctx); err != nil { return err }"
    body = body.replace("TAKEN", taken)
    assert rules(f"{PARAMETER}{MADE}{body}\n}}\n") == ["lock-not-released"] * expected


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("m.Lock(ctx)\nreturn m.Unlock(c)", ["ignored-lock-error"]),
        ("go m.Lock(ctx)\nreturn m.Unlock(c)", []),
        ("_ = m.Lock(ctx)\nreturn m.Unlock(c)", ["ignored-lock-error"]),
        ("var mu sync.Mutex\nmu.Lock()\nreturn nil", []),
        ("l := concurrency.NewLocker(s, x)\nl.Lock()\nl.Unlock()\nreturn nil", []),
        ("err := m.Lock(ctx)\ndefer m.Unlock(r.Context())\nreturn err", ["canceled-release"]),
        ("err := m.Lock(ctx)\n<-ctx.Done()\nm.Unlock(ctx)\nreturn err", ["canceled-release"]),
        ("err := m.Lock(ctx)\ndefer m.Unlock(ctx)\n<-ctx.Done()\nreturn err", ["canceled-release"]),
        ("err := m.Lock(ctx)\ndefer m.Unlock(ctx)\nreturn err", []),
        (
            "defer func() { ctx, _ := context.WithTimeout(b, t); m.Unlock(ctx) }()\n<-ctx.Done()",
            [],
        ),
        ("t, x := context.WithTimeout(b, d)\nerr := m.Lock(t)\nm.Unlock(t)", ["canceled-release"]),
        ("err := m.Lock(ctx)\nt, x := context.WithTimeout(b, d)\nm.Unlock(t)", []),
        ("t, x := context.WithTimeout(b, d)\nTIMED\ndefer n.Close()", ["canceled-release"]),
        ("t := ctx\nTIMED\ndefer n.Close()\nt, x := context.WithTimeout(b, d)", []),
        ("func() { t, x := context.WithTimeout(b, d) }()\nTIMED\ndefer n.Close()", []),
        ("c.Put(ctx, m.Key(), v)\nreturn nil", ["key-loses-lease"]),
        ("k := m.Key()\nc.Put(ctx, k, v)\nreturn nil", ["key-loses-lease"]),
        ("c.Put(ctx, m.Key(), v, clientv3.WithLease(s.Lease()))\nreturn nil", []),
        ("c.Put(ctx, m.Key(), v, options...)\nreturn nil", []),
        ("c.Put(ctx, other.Key(), v)\nreturn nil", []),
    ],
)
def test_error_context_and_key_rules_ignore_near_misses(body: str, expected: list[str]) -> None:
    timed = "n, err := concurrency.NewSession(c, concurrency.WithContext(t))"
    assert rules(f"{PARAMETER}{MADE}{body}\n}}\n".replace("TIMED", timed)) == expected


def test_canceled_unlock_is_not_reported_if_session_is_closed() -> None:
    signature = SIGNATURE.replace("(ctx", "(r *http.Request, ctx")
    body = f"{LOCKED}defer m.Unlock(r.Context())\nreturn nil"

    assert rules(f"{signature}{{\n{OPEN}{body}\n}}\n") == []


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (f"func main() {{\n{OPEN}{MADE}\terr = m.Lock(ctx)\n\tselect {{}}\n}}", "parks"),
        (f"func main() {{\n{OPEN}{MADE}\terr = m.Lock(ctx)\n\treturn\n}}", "exits"),
        (f"func main() {{\n\tdefer c.Close()\n{OPEN}{MADE}\terr = m.Lock(ctx)\n}}", "exits"),
        (f"func main() {{\n{OPEN}{MADE}\tdefer s.Close()\n\terr = m.Lock(ctx)\n}}", None),
        (f"{SIGNATURE}{{\n{OPEN}{MADE}\tch <- s\n\treturn m.Lock(ctx)\n}}", None),
        (f"{SIGNATURE}{{\n{OPEN}{MADE}\ts.Orphan()\n\treturn m.Lock(ctx)\n}}", None),
        (f"{SIGNATURE}{{\n{OPEN}{MADE}\tkeep(m)\n\treturn m.Lock(ctx)\n}}", "returns"),
        (f"{SIGNATURE}{{\n{OPEN}{MADE}\treturn m.Lock(ctx)\n}}", "returns"),
        (f"{OF_CALLER}{SIGNATURE}{{\n\ts := own(ctx)\n{MADE}\terr = m.Lock(ctx)\n}}\n", None),
        (
            "type K struct {\n\tm *concurrency.Mutex\n}\n\nfunc (k *K) f() {\n\tk.m.Lock(ctx)\n}",
            "found",
        ),
    ],
)
def test_lock_on_own_session_is_reported_with_its_reason(code: str, expected: str | None) -> None:
    findings = lint(code, HEAD.replace("package app", "package main"))
    whys = {finding.cause.value for finding in findings}

    assert whys - {"found"} == ({expected} - {"found"} if expected else set())
    assert "found" in whys or expected != "found"


ON_LEASE = "\ts, err := concurrency.NewSession(c, concurrency.WithLease(l.ID))\n"
GRANT = "\tl, err := c.Grant(ctx, 5)\n"
RENEW = "\tk, err := c.KeepAlive(context.Background(), l.ID)\n\tgo drain(k)\n"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (f"{GRANT}{RENEW}\treturn nil", []),
        (f"{GRANT}{RENEW}\treturn work(ctx)", ["lease-not-revoked"]),
        (
            f"{GRANT}{RENEW}\tif !g() {{\n\t\treturn errBusy\n\t}}\n\treturn nil",
            ["lease-not-revoked"],
        ),
        (f"{GRANT}{RENEW}\tdefer c.Revoke(ctx, l.ID)\n\treturn nil", []),
        (f"{GRANT}{RENEW}\tw.id = l.ID\n\treturn nil", []),
        (f"{GRANT}\tkeep(l)\n{RENEW}\treturn nil", []),
        (f"{RENEW}\treturn work(ctx)", []),
        (f"{GRANT}\tdefer c.Revoke(ctx, l.ID)\n{ON_LEASE}{MADE}\treturn m.Lock(ctx)", []),
        (f"{RENEW}\treturn c.Close()", []),
        ("\tk, err := c.KeepAlive(ctx, l.ID)\n\tgo drain(k)\n\treturn nil", []),
        ("\t_, err := c.KeepAlive(ctx, l.ID)\n\treturn err", ["keep-alive-not-stopped"]),
        ("\tp.KeepAlive(ctx)\n\treturn nil", []),
    ],
)
def test_lease_rules_report_missing_revoke_and_unread_keepalive(
    body: str, expected: list[str]
) -> None:
    """A successful return may leave a registration behind, but an error may not."""
    assert rules(f"{SIGNATURE}{{\n{body}\n}}\n") == expected


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (('"/a"', '"/a/b"'), ['"/a"']),
        (('"/a"', '"/a/"'), ['"/a"']),
        (('"/a"', '"/ab"'), []),
        (('"/a"', '"/a"'), []),
        (("outer", "outer + x"), []),
        (("outer", '"/a/b"'), ["outer"]),
    ],
)
def test_nested_lock_names_are_reported(names: tuple[str, str], expected: list[str]) -> None:
    """The Go client waits for every older key under `name/`, including a nested lock's."""
    returns = "func f{}(s *concurrency.Session) any {{ return concurrency.NewMutex(s, {}) }}\n"
    code = 'const outer = "/a"\n' + "".join(
        returns.format(*numbered) for numbered in enumerate(names)
    )
    findings = lint(code)

    assert [finding.source.split(", ")[1].rstrip(") }") for finding in findings] == expected
    assert all(finding.rule.value == "nested-lock-names" for finding in findings)
