"""The sessions and leases that lock helpers open, and the contexts that they release with."""

import pytest

from lockdoctor.lint.findings import Cause, Role
from tests.support.lint.go_module import (
    HANDLE,
    OBJECT,
    UNLOCK_FUNCTION,
    caller,
    lint_module,
    summarize,
)
from tests.support.lint.go_source import go, lint

NEVER_CLOSED = HANDLE.replace("\tdefer h.session.Close()\n", "")
USER = caller("""
    lk, err := locks.Acquire(ctx, sku)
    if err != nil {
        return err
    }
    defer lk.Release()
    return save(ctx)
""")
NOT_CLOSED = ["locks error session-not-closed"]


def causes(code, **options):
    return [finding.cause for finding in lint(code, **options)]


@pytest.mark.parametrize(
    "helper",
    [
        NEVER_CLOSED,
        NEVER_CLOSED.replace("session", "Session"),
        NEVER_CLOSED + "func (h *Held) Wait() { <-h.session.Done() }\n",
        NEVER_CLOSED + "func (h *Held) Lost() <-chan struct{} { return h.session.Done() }\n",
        NEVER_CLOSED.replace("\tm := conc", "\th := &Held{session: s}\n\tm := conc")
        .replace("s.Close()", "h.session.Close()")
        .replace("return &Held{session: s, mutex: m}", "h.mutex = m\nreturn h"),
        NEVER_CLOSED
        + (
            "type pool struct{ session *concurrency.Session }\n"
            "func (p *pool) Close() { p.session.Close() }\n"
        ),
    ],
    ids=["plain", "exported", "waited for", "watched", "closed on failure", "another type's field"],
)
def test_release_that_never_closes_its_session_is_an_error(helper):
    report = lint_module(helper, USER)

    assert summarize(report) == NOT_CLOSED
    assert [related.role for related in report.findings[0].related] == [Role.RELEASED]


def test_leak_on_failure_does_not_hide_the_release_that_never_closes():
    report = lint_module(NEVER_CLOSED.replace("\t\ts.Close()\n", ""), USER)

    assert summarize(report) == ["locks error lock-error-leaves-session", *NOT_CLOSED]


@pytest.mark.parametrize(
    ("release", "expected"),
    [
        (
            go("""
                if err := UNLOCK; err != nil {
                    return err
                }
                return h.session.Close()
            """),
            NOT_CLOSED,
        ),
        (
            go("""
                err := UNLOCK
                h.session.Close()
                return err
            """),
            [],
        ),
        (
            go("""
                if h.ownsSession {
                    defer h.session.Close()
                }
                return UNLOCK
            """),
            [],
        ),
        ("return h.session.Close()", []),
    ],
)
def test_release_must_close_its_session_even_if_unlock_fails(release, expected):
    unlock = "h.mutex.Unlock(context.Background())"
    helper = NEVER_CLOSED.replace(f"return {unlock}", release.replace("UNLOCK", unlock))

    assert summarize(lint_module(helper, USER)) == expected


@pytest.mark.parametrize(
    ("close", "expected"), [("", ["app error session-not-closed"]), ("defer lk.Close()", [])]
)
def test_caller_must_close_if_the_helper_has_a_separate_close(close, expected):
    helper = NEVER_CLOSED + "func (h *Held) Close() { h.session.Close() }\n"
    app = USER.replace("defer lk.Release()", f"{close}\ndefer lk.Release()")

    assert summarize(lint_module(helper, app)) == expected


OWN_SESSION = """type Mutex struct {
	session *concurrency.Session
	inner   *concurrency.Mutex
}

func New(name string) (*Mutex, error) {
	s, err := concurrency.NewSession(client)
	if err != nil {
		return nil, err
	}
	return &Mutex{session: s, inner: concurrency.NewMutex(s, name)}, nil
}

func (m *Mutex) Lock(ctx context.Context) error {
	err := m.inner.Lock(ctx)
	return err
}

func (m *Mutex) Unlock(ctx context.Context) error {
	defer m.session.Close()
	return m.inner.Unlock(ctx)
}
"""
CLOSES_ON_FAILURE = OWN_SESSION.replace(
    "\treturn err\n}", "if err != nil {\nm.session.Close()\n}\nreturn err\n}"
)


@pytest.mark.parametrize(
    ("helper", "body", "expected"),
    [
        (
            OWN_SESSION,
            """
            err = m.Lock(ctx)
            if err != nil {
                return err
            }
            defer m.Unlock(ctx)
            """,
            ["app error lock-error-leaves-session"],
        ),
        (
            OWN_SESSION,
            """
            defer m.Unlock(ctx)
            err = m.Lock(ctx)
            if err != nil {
                return err
            }
            """,
            [],
        ),
        (
            CLOSES_ON_FAILURE,
            """
            err = m.Lock(ctx)
            if err != nil {
                return err
            }
            defer m.Unlock(ctx)
            """,
            [],
        ),
    ],
)
def test_failed_lock_must_not_drop_the_session_of_a_new_object(helper, body, expected):
    code = go(
        """
        m, err := locks.New(sku)
        if err != nil {
            return err
        }
        $body
        return nil
        """,
        body=body,
    )
    app = caller(code)

    assert summarize(lint_module(helper, app)) == expected


@pytest.mark.parametrize("helper", [HANDLE, UNLOCK_FUNCTION, OWN_SESSION])
@pytest.mark.parametrize(
    ("deferred", "expected"),
    [
        ("defer s.Close()", ["locks error session-ends-early"]),
        ("defer func() { _ = s.Close() }()", ["locks error session-ends-early"]),
        (
            go("""
                defer func() {
                    if err != nil {
                        s.Close()
                    }
                }()
            """),
            [],
        ),
    ],
)
def test_deferred_close_is_an_error_if_the_lock_is_handed_out(helper, deferred, expected):
    check = "\t\treturn nil, err\n\t}\n"

    assert summarize(lint_module(helper.replace(check, f"{check}{deferred}\n", 1), "")) == expected


def test_deferred_close_is_fine_if_the_lock_is_only_lent():
    body = """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        defer s.Close()
        m := concurrency.NewMutex(s, x)
        err = m.Lock(ctx)
        if err != nil {
            return err
        }
        k.m = m
        return run(m, func() { m.Unlock(bg) })
    """

    assert lint(caller(body)) == []


WITH_LOCK = """type shop struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
}

func (k *shop) withLock(ctx context.Context, f func() error) error {
	MUTEX
	if err := m.Lock(ctx); err != nil {
		return err
	}
	defer m.Unlock(RELEASE)
	return f()
}

func (k *shop) made() { k.mutex = concurrency.NewMutex(k.session, x) }

func (k *shop) reserve(ctx context.Context) error {
	LIMIT
	return k.withLock(ctx, g)
}
"""
DEADLINE = "ctx, cancel := context.WithTimeout(ctx, d)\ndefer cancel()"
SHARED = "m := concurrency.NewMutex(k.session, x)"
OWN = go("""
    s, err := concurrency.NewSession(c)
    if err != nil {
        return err
    }
    defer s.Close()
    m := concurrency.NewMutex(s, x)
""")
OWN_CLIENT = "c, err := clientv3.New(clientv3.Config{Context: ctx})\n" + OWN


@pytest.mark.parametrize(
    ("mutex", "release", "limit", "expected"),
    [
        (SHARED, "ctx", DEADLINE, [Cause.CALLER_ENDS]),
        ("m := k.mutex", "ctx", DEADLINE, [Cause.CALLER_ENDS]),
        (SHARED, "context.WithValue(ctx, k, v)", DEADLINE, [Cause.CALLER_ENDS]),
        (SHARED, "ctx", "", []),
        (SHARED, "ctx", f"{DEADLINE}\nctx = context.WithoutCancel(ctx)", []),
        (SHARED, "context.WithoutCancel(ctx)", DEADLINE, []),
        (OWN, "ctx", DEADLINE, []),
        (OWN_CLIENT, "ctx", "", [Cause.CLIENT_CONTEXT, Cause.CALLER_ENDS]),
        (OWN_CLIENT.replace("Context: ctx", "Context: context.Background()"), "ctx", DEADLINE, []),
    ],
)
def test_release_with_the_callers_context_is_reported_unless_a_working_close_follows(
    mutex, release, limit, expected
):
    code = WITH_LOCK.replace("MUTEX", mutex).replace("RELEASE", release).replace("LIMIT", limit)

    assert causes(code) == expected


RPC = "func (s *server) Reserve(ctx context.Context, in *pb.ReserveRequest) error"
DETACHING = OBJECT.replace("m.inner.Unlock(ctx)", "m.inner.Unlock(context.WithoutCancel(ctx))")


@pytest.mark.parametrize(
    ("helper", "release", "is_reported"),
    [
        (OBJECT, "defer m.Unlock(ctx)", True),
        (
            OBJECT,
            """
            defer func() {
                c, stop := context.WithTimeout(ctx, d)
                defer stop()
                m.Unlock(c)
            }()
            """,
            True,
        ),
        (
            OBJECT,
            """
            defer func() {
                c, stop := context.WithTimeout(bg, d)
                defer stop()
                m.Unlock(c)
            }()
            """,
            False,
        ),
        (DETACHING, "defer m.Unlock(ctx)", False),
    ],
)
def test_helper_must_not_be_released_with_a_request_context_that_reaches_etcd(
    helper, release, is_reported
):
    body = go(
        """
        m := locks.New(x)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        $release
        return g()
        """,
        release=release,
    )
    app = caller(body, RPC)

    assert summarize(lint_module(helper, app)) == ["app warning canceled-release"] * is_reported


@pytest.mark.parametrize(
    ("on_failure", "expected"), [("", [Cause.UNTIL_CONTEXT]), ("s.Close()", []), ("e.cancel()", [])]
)
def test_context_in_a_field_does_not_end_the_session_of_a_failed_campaign(on_failure, expected):
    body = go(
        """
        s, err := concurrency.NewSession(c, concurrency.WithContext(e.ctx))
        if err != nil {
            return err
        }
        el := concurrency.NewElection(s, x)
        if err := el.Campaign(e.ctx, x); err != nil {
            $on_failure
            return err
        }
        <-e.ctx.Done()
        return nil
        """,
        on_failure=on_failure,
    )

    assert causes(caller(body, "func (e *elector) run() error")) == expected


RENEW = """
    l, err := c.Grant(ctx, 5)
    if err != nil {
        return err
    }
    ch, err := c.KeepAlive(CONTEXT, l.ID)
    if err != nil {
        return err
    }
    go func() { for range ch {} }()
"""


@pytest.mark.parametrize("context", ["context.Background()", "k.ctx"])
@pytest.mark.parametrize(
    ("end", "user", "is_reported"),
    [
        ("", "func serve(w http.ResponseWriter, r *http.Request) { announce(ctx) }", True),
        (
            "",
            go("""
                func loop() {
                    for range ticker.C {
                        announce(ctx)
                    }
                }
            """),
            True,
        ),
        ("c.Delete(ctx, key)", "", True),
        ("defer c.Revoke(bg, l.ID)", "func serve(r *http.Request) { announce(ctx) }", False),
        ("", "func main() { announce(ctx) }", False),
        (
            "",
            go("""
                func loop() {
                    for {
                        announce(ctx)
                        <-lost
                    }
                }
            """),
            False,
        ),
        (
            "",
            go("""
                func all() {
                    for range names {
                        announce(ctx)
                    }
                }
            """),
            False,
        ),
    ],
)
def test_keepalive_that_is_never_stopped_is_reported_if_it_starts_on_each_call(
    context, end, user, is_reported
):
    body = go(
        """
        $renew
        $end
        return nil
        """,
        renew=RENEW.replace("CONTEXT", context),
        end=end,
    )

    assert (
        causes(caller(body, "func announce(ctx context.Context) error") + user)
        == [Cause.EACH_CALL] * is_reported
    )


@pytest.mark.parametrize(
    "store",
    [
        "k.leases[name] = l.ID",
        "leases[name] = l.ID",
        "k.leases[name] = l",
        "k.leases.Store(name, l.ID)",
        "k.leases[name] = &entry{id: l.ID}",
    ],
)
@pytest.mark.parametrize(
    "loop",
    [
        "BODY",
        """
        for _, name := range names {
            BODY
        }
        """,
    ],
)
@pytest.mark.parametrize(
    "signature", ["func (k *K) f(r *http.Request) error", "func (k *K) f() error"]
)
def test_one_lease_for_each_name_in_a_map_is_not_reported(store, loop, signature):
    body = go(
        """
        if !k.has(name) {
            l, err := c.Grant(ctx, 5)
            if err != nil {
                return err
            }
            ch, err := c.KeepAlive(context.TODO(), l.ID)
            if err != nil {
                return err
            }
            go func() { for range ch {} }()
            $store
        }
        """,
        store=store,
    )

    code = go(
        """
        $loop
        return g()
        """,
        loop=loop.replace("BODY", body),
    )

    assert causes(caller(code, signature)) == []


@pytest.mark.parametrize(
    ("watch", "is_noted"), [("go func() { <-s.Done(); log.Fatal(1) }()", False), ("", True)]
)
@pytest.mark.parametrize(
    "rest",
    [
        "LOCK",
        """
        go func() {
            LOCK
        }()
        """,
        """
            work(s)
        }
        func work(s *concurrency.Session) {
            LOCK
        """,
    ],
)
def test_session_that_a_goroutine_watches_gets_no_note(watch, is_noted, rest):
    lock = """
        m := concurrency.NewMutex(s, x)
        if m.Lock(ctx) == nil {
            m.Unlock(bg)
        }
    """
    body = go(
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        defer s.Close()
        $watch
        $rest
        """,
        watch=watch,
        rest=rest.replace("LOCK", lock),
    )

    rules = [finding.rule.value for finding in lint(caller(body), notes=True)]

    assert rules == ["lost-lock-not-watched"] * is_noted


CACHES = {
    "lease": (
        """
        l, err := c.Grant(ctx, 5)
        if err != nil {
            return err
        }
        ch, err := c.KeepAlive(context.TODO(), l.ID)
        if err != nil {
            return err
        }
        go func() { for range ch {} }()
        v := l.ID
        """,
        "c.Put(ctx, key, x, clientv3.WithLease(v))",
    ),
    "session": (
        """
        v, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        """,
        "log.Print(v.Lease())",
    ),
}


@pytest.mark.parametrize(("make", "use"), CACHES.values(), ids=CACHES)
@pytest.mark.parametrize("is_cached", [True, False])
def test_caller_need_not_end_what_a_helper_caches_by_name(make, use, is_cached):
    lookup = (
        """
        if old, ok := all[name]; ok {
            return old, nil
        }
        """
        if is_cached
        else ""
    )
    store = "all[name] = v" if is_cached else ""
    body = go(
        """
        $lookup
        $make
        $store
        return v, nil
        """,
        lookup=lookup,
        make=make,
        store=store,
    )
    getter = caller(body, "func get(name string) (T, error)")
    code = go(
        """
        v, err := get(x)
        if err != nil {
            return err
        }
        $use
        return nil
        """,
        use=use,
    )
    handler = caller(code, "func h(r *http.Request) error")

    assert bool(lint(getter + handler)) is not is_cached


@pytest.mark.parametrize(("end", "severity"), [("nil", "warning"), ("s.Close()", "error")])
def test_session_that_only_keeps_keys_alive_is_a_warning_unless_a_path_closes_it(end, severity):
    put = """
        _, err = c.Put(ctx, key, x, clientv3.WithLease(s.Lease()))
        if err != nil {
            return err
        }
    """
    body = go(
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        $put
        return $end
        """,
        put=put,
        end=end,
    )

    assert [finding.severity.value for finding in lint(caller(body))] == [severity]


def test_context_that_a_literal_derives_from_its_own_argument_is_traced_once():
    body = """
        go func(parent context.Context) {
            ctx, cancel = context.WithCancel(parent)
            m := locks.New(sku)
            if m.Lock(ctx) == nil {
                m.Unlock(ctx)
            }
        }(ctx)
        return nil
    """

    assert summarize(lint_module(OBJECT, caller(body))) == []
