"""Following lock helpers to their callers, across the packages of a module."""

import json

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Role
from lockdoctor.source.by_lint.source_map import map_source_sessions
from tests.support.commands.scan import run_in_process
from tests.support.lint.go_module import (
    HANDLE,
    OBJECT,
    UNLOCK_FUNCTION,
    caller,
    line_of,
    lint_module,
    sources,
    summarize,
)
from tests.support.lint.go_source import go, lint

LEAK = ["app error lock-not-released"]
FAIL = """
    if err := save(ctx); err != nil {
        return err // leaks
    }
"""
ACQUIRE = """
    lk, err := locks.Acquire(ctx, "stock/"+sku)
    if err != nil {
        return err
    }
"""

BY_ID = """type Table struct{ held map[string]*concurrency.Mutex }

var All = &Table{}

func (t *Table) Lock(ctx context.Context, id string) error {
	m := concurrency.NewMutex(shared, id)
	if err := m.Lock(ctx); err != nil {
		return err
	}
	t.held[id] = m
	return nil
}

func (t *Table) Unlock(id string) error { return t.held[id].Unlock(context.TODO()) }

func LockOrder(ctx context.Context, id string) error { return All.Lock(ctx, id) }
func UnlockOrder(id string)                          { All.Unlock(id) }
"""

INTERFACES = """
type Lock interface{ Release() error }

type Locker interface {
	Obtain(ctx context.Context, name string) (Lock, error)
}

type Etcd struct{}

func (Etcd) Obtain(ctx context.Context, name string) (Lock, error) { return Acquire(ctx, name) }
"""

SHAPES = {
    "held handle": (HANDLE, "", ACQUIRE, "lk.Release()"),
    "unlock function": (
        UNLOCK_FUNCTION,
        "",
        """
        unlock, err := locks.Hold(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "unlock()",
    ),
    "object": (
        OBJECT,
        "",
        """
        m := locks.New(sku)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "m.Unlock(bg)",
    ),
    "object that reports a bool": (
        OBJECT,
        "",
        """
        m := locks.New(sku)
        if !m.TryLock(ctx) {
            return nil
        }
        """,
        "m.Unlock(bg)",
    ),
    "object in a field": (
        OBJECT,
        "type shop struct{ mu *locks.Mutex }\nvar s shop\n",
        """
        err := s.mu.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "s.mu.Unlock(bg)",
    ),
    "embedded object": (
        OBJECT,
        "type shop struct{ *locks.Mutex }\nvar s shop\n",
        """
        err := s.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "s.Unlock(bg)",
    ),
    "object in a map": (
        OBJECT,
        "var all map[string]*locks.Mutex\n",
        """
        m := all[sku]
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "m.Unlock(bg)",
    ),
    "embedded Mutex of etcd's": (
        (
            "type L struct{ *concurrency.Mutex }\n"
            "func New(name string) L { return L{concurrency.NewMutex(shared, name)} }\n"
        ),
        "",
        """
        m := locks.New(sku)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "m.Unlock(bg)",
    ),
    "unlocked Mutex of etcd's": (
        "func New(name string) *concurrency.Mutex { return concurrency.NewMutex(shared, name) }\n",
        "",
        """
        m := locks.New(sku)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "m.Unlock(bg)",
    ),
    "Locker in a field": (
        go("""
            type L struct{ inner sync.Locker }
            func New(name string) *L { return &L{inner: concurrency.NewLocker(shared, name)} }
            func (l *L) Lock(ctx C) { l.inner.Lock() }
            func (l *L) Unlock() { l.inner.Unlock() }
        """),
        "",
        """
        m := locks.New(sku)
        m.Lock(ctx)
        """,
        "m.Unlock()",
    ),
    "acquired in a retry callback": (
        HANDLE.replace("m.Lock(ctx)", "retry(func() error { return m.Lock(ctx) })"),
        "",
        ACQUIRE,
        "lk.Release()",
    ),
    "by ID": (
        BY_ID,
        "",
        """
        err := locks.All.Lock(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "locks.All.Unlock(sku)",
    ),
    "package functions": (
        BY_ID,
        "",
        """
        err := locks.LockOrder(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "locks.UnlockOrder(sku)",
    ),
    "interface": (
        HANDLE + INTERFACES,
        "var locker locks.Locker\n",
        """
        lk, err := locker.Obtain(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "lk.Release()",
    ),
    "the caller's own interface": (
        OBJECT,
        go("""
            type guard interface {
                Lock(context.Context) error
                Unlock(context.Context) error
            }
            var g guard
        """),
        """
        err := g.Lock(ctx)
        if err != nil {
            return err
        }
        """,
        "g.Unlock(bg)",
    ),
    "wrapper in the calling package": (
        HANDLE,
        go("""
            func take(ctx context.Context, id string) (*locks.Held, error) {
                return locks.Acquire(ctx, "a/"+id)
            }
        """),
        """
        lk, err := take(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "lk.Release()",
    ),
    "nil function on failure": (
        UNLOCK_FUNCTION
        + go("""
            func Try(name string) func() {
                f, err := Hold(bg, name)
                if err != nil {
                    return nil
                }
                return f
            }
        """),
        "",
        """
        unlock := locks.Try(sku)
        if unlock == nil {
            return errBusy
        }
        """,
        "unlock()",
    ),
    "method value": (
        HANDLE
        + go("""
            func Guard(name string) (func() error, error) {
                h, err := Acquire(bg, name)
                if err != nil {
                    return nil, err
                }
                return h.Release, nil
            }
        """),
        "",
        """
        done, err := locks.Guard(sku)
        if err != nil {
            return err
        }
        """,
        "done()",
    ),
    "a Mutex of etcd's": (
        go("""
            func Take(ctx context.Context, name string) (*concurrency.Mutex, error) {
                s, err := concurrency.NewSession(client)
                if err != nil {
                    return nil, err
                }
                m := concurrency.NewMutex(s, name)
                if err := m.Lock(ctx); err != nil {
                    s.Close()
                    return nil, err
                }
                keep(s)
                return m, nil
            }
        """),
        "",
        """
        m, err := locks.Take(ctx, sku)
        if err != nil {
            return err
        }
        """,
        "m.Unlock(bg)",
    ),
}


@pytest.mark.parametrize(("helper", "extra", "acquire", "release"), SHAPES.values(), ids=SHAPES)
def test_early_return_is_an_error_at_the_caller_unless_the_release_is_deferred(
    helper, extra, acquire, release
):
    body = go(
        """
        $acquire
        if err := save(ctx); err != nil {
            return err // leaks
        }
        $release
        return nil
        """,
        acquire=acquire,
        release=release,
    )
    app = extra + caller(body)
    code = go(
        """
        $acquire
        defer $release
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return nil
        """,
        acquire=acquire,
        release=release,
    )
    fixed = extra + caller(code)

    report = lint_module(helper, app)

    assert summarize(report) == LEAK
    leaving, *acquired = report.findings[0].related
    assert (leaving.role, leaving.place.line) == (Role.LEAVES, line_of("// leaks", app))
    assert [related.place.file for related in acquired] == ["locks/locks.go"] * (
        "Lock(ctx" in helper
    )
    assert summarize(lint_module(helper, fixed)) == []


CLEAN = {
    "released on each path": """
        if g() {
            lk.Release()
            return errBusy
        }
        return lk.Release()
    """,
    "deferred with an argument": """
        defer func(l *locks.Held) { l.Release() }(lk)
        if err := save(ctx); err != nil {
            return err // leaks
        }
    """,
    "deferred under a flag": """
        var given bool
        defer func() { if !given { lk.Release() } }()
        if err := save(ctx); err != nil {
            return err // leaks
        }
        given = true
        ch <- lk
        return nil
    """,
    "deferred under an unknown condition": """
        defer func() { if g() { lk.Release() } }()
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return lk.Release()
    """,
    "in a map that a deferred call empties": """
        held := map[string]*locks.Held{}
        defer func() { for _, l := range held { l.Release() } }()
        held[sku] = lk
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return nil
    """,
    "a method value": """
        cleanup.Add(lk.Release)
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return nil
    """,
    "a retry callback": "return retry(func() error { return lk.Release() })",
    "a goroutine": """
        go func() { defer lk.Release(); g() }()
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return nil
    """,
    "a function that releases it": """
            defer drop(lk)
            if err := save(ctx); err != nil {
                return err // leaks
            }
            return nil
        }
        func drop(l *locks.Held) {
            l.Release()
    """,
    "stored": """
        s.held = lk
        return nil
    """,
    "lost": """
        select {
        case <-lk.Lost():
            return errLost
        case <-done:
        }
        return lk.Release()
    """,
    "the process exits": """
        if g() {
            log.Fatal(1)
        }
        return lk.Release()
    """,
}


@pytest.mark.parametrize("body", CLEAN.values(), ids=CLEAN)
def test_released_or_handed_on_handle_is_not_reported(body):
    assert summarize(lint_module(HANDLE, caller(f"{ACQUIRE}\n{body}"))) == []


LEAKING = {
    "before a goroutine gets it": """
        if err := save(ctx); err != nil {
            return err // leaks
        }
        go func() { defer lk.Release(); g() }()
        return nil
    """,
    "before the defer": """
        if err := save(ctx); err != nil {
            return err // leaks
        }
        defer lk.Release()
        return nil
    """,
    "before it is stored": """
        if err := save(ctx); err != nil {
            return err // leaks
        }
        s.held = lk
        return nil
    """,
    "on success": """
        if g() {
            lk.Release()
            return errBusy
        }
        return nil
    """,
    "after another method": """
        log.Print(lk.Key())
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return lk.Release()
    """,
    "after a function reads it": """
            show(lk)
            if err := save(ctx); err != nil {
                return err // leaks
            }
            return lk.Release()
        }
        func show(l *locks.Held) {
            g(l.Key())
    """,
}


@pytest.mark.parametrize("body", LEAKING.values(), ids=LEAKING)
def test_path_that_skips_the_release_is_reported(body):
    assert summarize(lint_module(HANDLE, caller(f"{ACQUIRE}\n{body}"))) == LEAK


@pytest.mark.parametrize(
    ("signature", "name", "expected"),
    [
        ("func single(ctx context.Context) error", '"leader"', []),
        (
            "func f(ctx context.Context, sku string) error",
            '"a/"+sku',
            ["app warning lock-not-released"],
        ),
        ("func f(w http.ResponseWriter, r *http.Request) error", '"leader"', LEAK),
    ],
)
def test_lock_that_no_path_releases_is_reported_only_if_it_cannot_be_for_life(
    signature, name, expected
):
    body = go(
        """
        _, err := locks.Acquire(ctx, $name)
        if err != nil {
            return err
        }
        return save(ctx)
        """,
        name=name,
    )
    app = caller(body, signature)

    report = lint_module(HANDLE, app)

    assert summarize(report) == expected
    assert len(report.not_followed) == (not expected)


@pytest.mark.parametrize(
    ("loop", "body", "cause"),
    [
        (
            "range skus",
            """
            if g() {
                continue
            }
            lk.Release()
            """,
            "next-turn",
        ),
        (
            "range skus",
            """
            if g() {
                lk.Release()
                continue
            }
            lk.Release()
            """,
            None,
        ),
        ("", "defer lk.Release()", "deferred-in-loop"),
        ("i := 0; ; i++", "defer lk.Release()", "deferred-in-loop"),
        ("sku := range queue", "defer lk.Release()", "deferred-in-loop"),
        ("sku := range shop.Orders", "defer lk.Release()", "deferred-in-loop"),
        ("sku := range queue", "defer lk.Release()\nbreak", None),
        ("sku := range queue", "lk.Release()", None),
        ("_, sku := range <-shop.Batches", "defer lk.Release()", None),
        ("sku := range library.List()", "defer lk.Release()", None),
        ("i := 0; i < n; i++", "defer lk.Release()", None),
        ("rows.Next()", "defer lk.Release()", None),
        ("range skus", "defer lk.Release()", None),
    ],
)
def test_lock_that_outlives_its_iteration_is_reported_unless_the_loop_collects_locks(
    loop, body, cause
):
    code = go(
        """
        for $loop {
            lk, err := locks.Acquire(ctx, "stock/"+sku)
            if err != nil {
                return err
            }
            $body
        }
        return nil
        """,
        loop=loop,
        body=body,
    )
    types = "type Orders chan string\ntype Shop struct { Orders Orders; Batches chan []string }\n"
    signature = "func reserve(ctx context.Context, queue <-chan string, shop *Shop) error"
    report = lint_module(HANDLE, types + caller(code, signature))

    assert [finding.cause.value for finding in report.findings] == [cause] * bool(cause)


@pytest.mark.parametrize(
    "app",
    [
        "var mu sync.Mutex\n"
        + caller("""
            mu.Lock()
            if err := save(ctx); err != nil {
                return err // leaks
            }
            mu.Unlock()
            return nil
        """),
        caller("""
            m := redis.New(sku)
            m.Lock(ctx)
            if err := save(ctx); err != nil {
                return err // leaks
            }
            return m.Unlock(ctx)
        """),
        go("""
            type file interface {
                Lock(context.Context) error
                Unlock(context.Context) error
                Sync()
            }
            var m file
        """)
        + caller("""
            m.Lock(ctx)
            if err := save(ctx); err != nil {
                return err // leaks
            }
            return m.Unlock(ctx)
        """),
        caller(
            """
            m := locks.New(sku)
            if g() {
                m := other.New()
                m.Lock(ctx)
                if err := save(ctx); err != nil {
                    return err // leaks
                }
                m.Unlock(ctx)
            }
            """
        ),
        "func LockStock() *locks.Mutex { return locks.New(name) }\n"
        + caller("""
            m := LockStock()
            if err := save(ctx); err != nil {
                return err // leaks
            }
            m.Lock(ctx)
            return m.Unlock(bg)
        """),
        "type shop struct{ mu *locks.Mutex }\n"
        + caller(
            """
            s.mu.Lock(ctx)
            if s.stopped {
                s.mu.Unlock(bg)
                return
            }
            s.leads = true
            """,
            "func (s *shop) start(ctx context.Context)",
        ),
        "type shop struct{ mu *locks.Mutex }\nfunc (s *shop) reset() { s.mu.Unlock(bg) }\n"
        + caller(
            """
            for {
                s.mu.Lock(ctx)
                if g() {
                    return
                }
                s.reset()
            }
            """,
            "func (s *shop) lead(ctx context.Context)",
        ),
    ],
    ids=["sync", "library", "interface", "shadowed", "constructor", "kept", "kept until reset"],
)
def test_look_alikes_are_not_reported(app):
    assert summarize(lint_module(OBJECT, app)) == []


@pytest.mark.parametrize(
    "check",
    [
        """
        if failed(w, err) {
            return nil
        }
        """,
        """
        switch code(err) {
        case ok:
        default:
            return nil
        }
        """,
    ],
)
@pytest.mark.parametrize(("rest", "expected"), [("", []), (FAIL, LEAK)])
def test_error_that_a_function_checks_is_not_taken_for_a_leak(check, rest, expected):
    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        $check
        $rest
        return lk.Release()
        """,
        check=check,
        rest=rest,
    )
    app = caller(body)

    assert summarize(lint_module(HANDLE, app)) == expected


@pytest.mark.parametrize(("second", "expected"), [("o.Exclusive()", []), ("o.Quiet()", LEAK)])
def test_optional_lock_must_be_released_under_the_same_condition(second, expected):
    body = """
        var lk *locks.Held
        if o.Exclusive() {
            lk, err = locks.Acquire(ctx, "stock/"+sku)
            if err != nil {
                return err
            }
        }
    """
    code = go(
        """
        $body
        if $second {
            lk.Release()
        }
        return nil
        """,
        body=body,
        second=second,
    )
    app = caller(code)

    assert summarize(lint_module(HANDLE, app)) == expected


def test_helper_that_releases_only_on_its_last_error_path_is_still_a_helper():
    undo = go("""
        m.inner.Lock(ctx)
        err := g()
        if err == nil {
            return nil
        }
        m.inner.Unlock(bg)
        return err
    """)
    helper = OBJECT.replace("return m.inner.Lock(ctx)", f"\nerr = {undo}\n")
    app = caller("""
        m := locks.New(sku)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return m.Unlock(bg)
    """)

    assert summarize(lint_module(helper, app)) == LEAK


def test_result_that_may_mean_failure_is_not_taken_for_a_leak():
    helper = HANDLE + go("""
        func Poll(name string) (*Held, State) {
            h, err := Acquire(bg, name)
            if err != nil {
                return nil, Busy
            }
            return h, Won
        }
    """)
    app = caller(
        """
        lk, state := locks.Poll(sku)
        if state != locks.Won {
            return errBusy
        }
        return lk.Release()
        """
    )

    assert summarize(lint_module(helper, app)) == []


@pytest.mark.parametrize(("write", "expected"), [("client.Put(ctx, readers, n)", LEAK), ("", [])])
def test_closing_the_session_releases_a_wrapper_unless_it_writes_keys_of_its_own(write, expected):
    helper = OBJECT.replace(
        "{ return m.inner.Lock(ctx) }", f"{{\n{write}\nreturn m.inner.Lock(ctx)\n}}"
    )
    helper += "func (m *Mutex) Close() { shared.Close() }\n"
    body = """
        m := locks.New(sku)
        defer m.Close()
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return m.Unlock(bg)
    """

    assert summarize(lint_module(helper, caller(body))) == expected


def test_leak_of_a_lock_that_a_timer_releases_is_only_a_warning():
    helper = HANDLE.replace(
        "return &Held{session: s, mutex: m}, nil",
        (
            "h := &Held{session: s, mutex: m}\n"
            "time.AfterFunc(ttl, func() { h.Release() })\nreturn h, nil"
        ),
    )

    body = """
        lk, err := locks.Acquire(ctx, "stock/"+sku)
        if err != nil {
            return err
        }
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return lk.Release()
    """
    report = lint_module(helper, caller(body))

    assert summarize(report) == ["app warning lock-not-released"]


@pytest.mark.parametrize(
    ("cleanup", "expected"), [("m.Unlock(bg)", []), ("g(m.Key())", ["lock-not-released"])]
)
def test_mutex_passed_to_a_deferred_literal_is_released_there(cleanup, expected):
    body = go(
        """
        mu := concurrency.NewMutex(k.s, x)
        err := mu.Lock(ctx)
        if err != nil {
            return err
        }
        defer func(m *concurrency.Mutex) { $cleanup }(mu)
        return g()
        """,
        cleanup=cleanup,
    )

    assert [finding.rule.value for finding in lint(caller(body))] == expected


@pytest.mark.parametrize(("release", "expected"), [("", ["error"]), ("defer m.Unlock(bg)", [])])
@pytest.mark.parametrize("mutex", ["m := concurrency.NewMutex(session, x)", "m := k.mutex"])
def test_early_return_is_an_error_with_a_package_session_or_a_mutex_in_a_field(
    mutex, release, expected
):
    declared = "var session *concurrency.Session\nvar k struct{ mutex *concurrency.Mutex }\n"
    body = go(
        """
        $mutex
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        $release
        if err := save(ctx); err != nil {
            return err // leaks
        }
        return m.Unlock(bg)
        """,
        mutex=mutex,
        release=release,
    )

    assert [finding.severity.value for finding in lint(declared + caller(body))] == expected


LEAKING_APP = caller("""
    lk, err := locks.Acquire(ctx, "stock/"+sku)
    if err != nil {
        return err
    }
    if err := save(ctx); err != nil {
        return err // leaks
    }
    return lk.Release()
""")


def test_imports_are_matched_by_suffix_without_a_go_mod():
    assert summarize(lint_sources(sources(HANDLE, LEAKING_APP)[1:])) == LEAK


def write_module(top, app):
    for source in sources(HANDLE, app):
        (top / source.path).parent.mkdir(exist_ok=True)
        (top / source.path).write_bytes(source.text)


@pytest.mark.parametrize("path", [".", "app", "app/app.go"])
def test_helper_is_found_when_only_a_part_of_the_module_is_linted(path, tmp_path):
    write_module(tmp_path, LEAKING_APP)

    document = json.loads(run_in_process(["lint", str(tmp_path / path), "-o", "json"])["stdout"])

    assert [finding["file"] for finding in document["findings"]] == [str(tmp_path / "app/app.go")]


def test_callers_outside_the_linted_path_are_not_reported(tmp_path):
    write_module(tmp_path, LEAKING_APP)

    assert run_in_process(["lint", str(tmp_path / "locks")])["status"] == 0


def test_lock_that_is_not_followed_is_counted_and_listed_by_notes(tmp_path):
    app = caller("""
        lk, err := locks.Acquire(ctx, "stock/"+sku)
        if err != nil {
            return err
        }
        queue <- lk
        return nil
    """)
    write_module(tmp_path, app)
    place = f"app.go:{line_of('Acquire', app)}: Not followed"

    plain, noted = (
        run_in_process(["lint", str(tmp_path), *flag])["stdout"] for flag in ([], ["--notes"])
    )

    assert "1 not followed" in plain
    assert "--notes" in plain
    assert (place in plain, place in noted) == (False, True)


@pytest.mark.parametrize(("other", "has_others"), [("Redis", True), ("FakeLocker", False)])
def test_caller_is_the_only_site_and_names_its_release_and_its_back_ends(other, has_others):
    backend = go(
        """
        package redis
        type $other struct{}
        func ($other) Obtain(c C, n string) (L, error) {}
        """,
        other=other,
    )
    app = "var locker locks.Locker\n" + caller(
        """
        lk, err := locker.Obtain(ctx, sku)
        if err != nil {
            return err
        }
        return lk.Release()
        """
    )

    (site,) = map_source_sessions(sources(HANDLE + INTERFACES, app, redis=backend)).callers

    assert (site.release, site.is_released, site.shares_session) == ("Release", True, False)
    assert site.has_other_backends is has_others


EXPOSED = """type Guard struct {
	FIELD *concurrency.Mutex
	session *concurrency.Session
}

func New(name string) *Guard { return &Guard{} }

func (g *Guard) Close() error { return g.session.Close() }
func (g *Guard) Stop()        { g.timer.Stop() }
"""


@pytest.mark.parametrize(("field", "lock"), [("", "g"), ("Mu", "g.Mu")])
@pytest.mark.parametrize(
    ("method", "expected"), [("Close", []), ("Stop", ["app error lock-not-released"])]
)
def test_owner_of_an_exposed_mutex_releases_it_by_closing_its_session(
    field, lock, method, expected
):
    body = go(
        """
        g := locks.New(sku)
        defer g.$method()
        err := $lock.Lock(ctx)
        if err != nil {
            return err
        }
        err = save(ctx)
        if err != nil {
            return err
        }
        return $lock.Unlock(bg)
        """,
        method=method,
        lock=lock,
    )

    assert summarize(lint_module(EXPOSED.replace("FIELD", field), caller(body))) == expected


@pytest.mark.parametrize("types", ["", "[int]", "[int, string]"])
def test_generic_helper_is_followed(types):
    helper = HANDLE.replace("Held", "Held[K, V]").replace("[K, V] struct", "[K, V any] struct")
    helper = helper.replace("func Acquire(", "func Acquire[K, V any](")
    body = go(
        """
        lk, err := locks.Acquire$types(ctx, sku)
        if err != nil {
            return err
        }
        err = save(ctx)
        if err != nil {
            return err
        }
        return lk.Release()
        """,
        types=types,
    )
    report = lint_module(helper, caller(body))

    assert summarize(report) == ["app error lock-not-released"]
    assert not report.not_followed


@pytest.mark.parametrize(
    ("closure", "expected"), [("lk.Release()", []), ("log.Print(lk.Key())", LEAK)]
)
def test_closure_that_precedes_the_acquisition_can_release(closure, expected):
    body = go(
        """
        var lk *locks.Held
        fail := func() error { $closure; return errBusy }
        lk, err = locks.Acquire(ctx, sku)
        if err != nil {
            return err
        }
        if g() {
            return fail()
        }
        return lk.Release()
        """,
        closure=closure,
    )

    assert summarize(lint_module(HANDLE, caller(body))) == expected


@pytest.mark.parametrize(
    ("test", "expected"),
    [("ok == false", []), ("ok != true", []), ("ok == true", LEAK), ("ok != false", LEAK)],
)
def test_result_that_is_compared_with_a_boolean_tells_failure(test, expected):
    body = go(
        """
        m := locks.New(sku)
        ok := m.TryLock(ctx)
        if g() && $test {
            return errBusy
        }
        return m.Unlock(bg)
        """,
        test=test,
    )

    assert summarize(lint_module(OBJECT, caller(body))) == expected


@pytest.mark.parametrize(("operation", "count"), [("OpDelete", 0), ("OpGet", 1)])
def test_transaction_that_deletes_the_key_can_release(operation, count):
    body = go(
        """
        m := concurrency.NewMutex(k.session, sku)
        err := m.Lock(ctx)
        if err != nil {
            return err
        }
        _, err = c.Txn(ctx).Then(clientv3.$operation(m.Key())).Commit()
        if err != nil {
            m.Unlock(bg)
        }
        return err
        """,
        operation=operation,
    )

    assert len(lint(caller(body))) == count


@pytest.mark.parametrize(("release", "expected"), [("defer lk.Unlock()", []), ("", LEAK)])
def test_handler_releases_a_handle_of_the_type_sync_locker(release, expected):
    helper = HANDLE.replace("(*Held, error)", "(sync.Locker, error)").replace("Release", "Unlock")
    body = go(
        """
        lk, err := locks.Acquire(ctx, "stock/"+sku)
        if err != nil {
            return err
        }
        $release
        return g(lk == nil)
        """,
        release=release,
    )
    app = caller(body, "func f(r *http.Request) error")

    assert summarize(lint_module(helper, app)) == expected


def test_variable_of_unknown_type_that_is_assigned_from_itself_is_not_followed():
    helper = HANDLE + go("""
        func (h *Held) Next() *Held { return h }
        func last(ctx context.Context) {
            var l other.Node
            l = l.Next()
            l.Lock(ctx)
        }
    """)

    report = lint_module(helper, LEAKING_APP)

    assert (summarize(report), report.not_analyzed) == (LEAK, ())
