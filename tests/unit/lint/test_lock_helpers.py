"""Following lock helpers to their callers, across the packages of a module."""

import json

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Role
from lockdoctor.lint.tracing.source_map import map_source_sessions
from tests.support.commands.scan import run_in_process
from tests.support.lint.go_module import (
    HANDLE,
    OBJECT,
    OPEN_AND_LOCK,
    UNLOCK_FUNCTION,
    caller,
    line_of,
    lint_module,
    sources,
    summarize,
)
from tests.support.lint.go_source import lint

LEAK = ["app error lock-not-released"]
FAIL = "if err := save(ctx); err != nil { | return err // leaks | }"
ACQUIRE = 'lk, err := locks.Acquire(ctx, "stock/"+sku) | CHECK'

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
        "unlock, err := locks.Hold(ctx, sku) | CHECK",
        "unlock()",
    ),
    "object": (OBJECT, "", "m := locks.New(sku) | err := m.Lock(ctx) | CHECK", "m.Unlock(bg)"),
    "object that reports a bool": (
        OBJECT,
        "",
        "m := locks.New(sku) | if !m.TryLock(ctx) { | return nil | }",
        "m.Unlock(bg)",
    ),
    "object in a field": (
        OBJECT,
        "type shop struct{ mu *locks.Mutex }\nvar s shop\n",
        "err := s.mu.Lock(ctx) | CHECK",
        "s.mu.Unlock(bg)",
    ),
    "embedded object": (
        OBJECT,
        "type shop struct{ *locks.Mutex }\nvar s shop\n",
        "err := s.Lock(ctx) | CHECK",
        "s.Unlock(bg)",
    ),
    "object in a map": (
        OBJECT,
        "var all map[string]*locks.Mutex\n",
        "m := all[sku] | err := m.Lock(ctx) | CHECK",
        "m.Unlock(bg)",
    ),
    "embedded Mutex of etcd's": (
        (
            "type L struct{ *concurrency.Mutex }\n"
            "func New(name string) L { return L{concurrency.NewMutex(shared, name)} }\n"
        ),
        "",
        "m := locks.New(sku) | err := m.Lock(ctx) | CHECK",
        "m.Unlock(bg)",
    ),
    "unlocked Mutex of etcd's": (
        "func New(name string) *concurrency.Mutex { return concurrency.NewMutex(shared, name) }\n",
        "",
        "m := locks.New(sku) | err := m.Lock(ctx) | CHECK",
        "m.Unlock(bg)",
    ),
    "Locker in a field": (
        (
            "type L struct{ inner sync.Locker }\n"
            "func New(name string) *L { return &L{inner: concurrency.NewLocker(shared, name)} }\n"
            "func (l *L) Lock(ctx C) { l.inner.Lock() }\n"
            "func (l *L) Unlock() { l.inner.Unlock() }\n"
        ),
        "",
        "m := locks.New(sku) | m.Lock(ctx)",
        "m.Unlock()",
    ),
    "acquired in a retry callback": (
        HANDLE.replace("m.Lock(ctx)", "retry(func() error { return m.Lock(ctx) })"),
        "",
        ACQUIRE,
        "lk.Release()",
    ),
    "by ID": (BY_ID, "", "err := locks.All.Lock(ctx, sku) | CHECK", "locks.All.Unlock(sku)"),
    "package functions": (
        BY_ID,
        "",
        "err := locks.LockOrder(ctx, sku) | CHECK",
        "locks.UnlockOrder(sku)",
    ),
    "interface": (
        HANDLE + INTERFACES,
        "var locker locks.Locker\n",
        "lk, err := locker.Obtain(ctx, sku) | CHECK",
        "lk.Release()",
    ),
    "the caller's own interface": (
        OBJECT,
        (
            "type guard interface {\nLock(context.Context) error\n"
            "Unlock(context.Context) error\n}\n"
            "var g guard\n"
        ),
        "err := g.Lock(ctx) | CHECK",
        "g.Unlock(bg)",
    ),
    "wrapper in the calling package": (
        HANDLE,
        (
            "func take(ctx context.Context, id string) (*locks.Held, error) {\n"
            'return locks.Acquire(ctx, "a/"+id)\n}\n'
        ),
        "lk, err := take(ctx, sku) | CHECK",
        "lk.Release()",
    ),
    "nil function on failure": (
        UNLOCK_FUNCTION + "func Try(name string) func() {\nf, err := Hold(bg, name)\n"
        "if err != nil {\nreturn nil\n}\nreturn f\n}\n",
        "",
        "unlock := locks.Try(sku) | if unlock == nil { | return errBusy | }",
        "unlock()",
    ),
    "method value": (
        HANDLE + "func Guard(name string) (func() error, error) {\nh, err := Acquire(bg, name)\n"
        "if err != nil {\nreturn nil, err\n}\nreturn h.Release, nil\n}\n",
        "",
        "done, err := locks.Guard(sku) | CHECK",
        "done()",
    ),
    "a Mutex of etcd's": (
        (
            f"func Take(ctx context.Context, name string) (*concurrency.Mutex, error) {{\n"
            f"{OPEN_AND_LOCK}keep(s)\nreturn m, nil\n}}\n"
        ),
        "",
        "m, err := locks.Take(ctx, sku) | CHECK",
        "m.Unlock(bg)",
    ),
}


@pytest.mark.parametrize(("helper", "extra", "acquire", "release"), SHAPES.values(), ids=SHAPES)
def test_early_return_is_an_error_at_the_caller_unless_the_release_is_deferred(
    helper, extra, acquire, release
):
    app = extra + caller(f"{acquire} | {FAIL} | {release} | return nil")
    fixed = extra + caller(f"{acquire} | defer {release} | {FAIL} | return nil")

    report = lint_module(helper, app)

    assert summarize(report) == LEAK
    leaving, *acquired = report.findings[0].related
    assert (leaving.role, leaving.place.line) == (Role.LEAVES, line_of("// leaks", app))
    assert [related.place.file for related in acquired] == ["locks/locks.go"] * (
        "Lock(ctx" in helper
    )
    assert summarize(lint_module(helper, fixed)) == []


CLEAN = {
    "released on each path": "if g() { | lk.Release() | return errBusy | } | return lk.Release()",
    "deferred with an argument": f"defer func(l *locks.Held) {{ l.Release() }}(lk) | {FAIL}",
    "deferred under a flag": (
        f"var given bool | defer func() {{ if !given {{ lk.Release() }} }}() | {FAIL} | "
        "given = true | ch <- lk | return nil"
    ),
    "deferred under an unknown condition": (
        f"defer func() {{ if g() {{ lk.Release() }} }}() | {FAIL} | return lk.Release()"
    ),
    "in a map that a deferred call empties": (
        "held := map[string]*locks.Held{} | "
        "defer func() { for _, l := range held { l.Release() } }() | "
        f"held[sku] = lk | {FAIL} | return nil"
    ),
    "a method value": f"cleanup.Add(lk.Release) | {FAIL} | return nil",
    "a retry callback": "return retry(func() error { return lk.Release() })",
    "a goroutine": f"go func() {{ defer lk.Release(); g() }}() | {FAIL} | return nil",
    "a function that releases it": (
        f"defer drop(lk) | {FAIL} | return nil | }} | func drop(l *locks.Held) {{ | l.Release()"
    ),
    "stored": "s.held = lk | return nil",
    "lost": (
        "select { | case <-lk.Lost(): | return errLost | case <-done: | } | return lk.Release()"
    ),
    "the process exits": "if g() { | log.Fatal(1) | } | return lk.Release()",
}


@pytest.mark.parametrize("body", CLEAN.values(), ids=CLEAN)
def test_released_or_handed_on_handle_is_not_reported(body):
    assert summarize(lint_module(HANDLE, caller(f"{ACQUIRE} | {body}"))) == []


LEAKING = {
    "before a goroutine gets it": (
        f"{FAIL} | go func() {{ defer lk.Release(); g() }}() | return nil"
    ),
    "before the defer": f"{FAIL} | defer lk.Release() | return nil",
    "before it is stored": f"{FAIL} | s.held = lk | return nil",
    "on success": "if g() { | lk.Release() | return errBusy | } | return nil",
    "after another method": f"log.Print(lk.Key()) | {FAIL} | return lk.Release()",
    "after a function reads it": (
        f"show(lk) | {FAIL} | return lk.Release() | }} | func show(l *locks.Held) {{ | g(l.Key())"
    ),
}


@pytest.mark.parametrize("body", LEAKING.values(), ids=LEAKING)
def test_path_that_skips_the_release_is_reported(body):
    assert summarize(lint_module(HANDLE, caller(f"{ACQUIRE} | {body}"))) == LEAK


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
    app = caller(f"_, err := locks.Acquire(ctx, {name}) | CHECK | return save(ctx)", signature)

    report = lint_module(HANDLE, app)

    assert summarize(report) == expected
    assert len(report.not_followed) == (not expected)


@pytest.mark.parametrize(
    ("loop", "body", "cause"),
    [
        ("range skus", "if g() { | continue | } | lk.Release()", "next-turn"),
        ("range skus", "if g() { | lk.Release() | continue | } | lk.Release()", None),
        ("", "defer lk.Release()", "deferred-in-loop"),
        ("range skus", "defer lk.Release()", None),
    ],
)
def test_lock_that_outlives_its_iteration_is_reported_unless_the_loop_collects_locks(
    loop, body, cause
):
    report = lint_module(HANDLE, caller(f"for {loop} {{ | {ACQUIRE} | {body} | }} | return nil"))

    assert [finding.cause.value for finding in report.findings] == [cause] * bool(cause)


@pytest.mark.parametrize(
    "app",
    [
        "var mu sync.Mutex\n" + caller(f"mu.Lock() | {FAIL} | mu.Unlock() | return nil"),
        caller(f"m := redis.New(sku) | m.Lock(ctx) | {FAIL} | return m.Unlock(ctx)"),
        "type file interface {\nLock(context.Context) error\n"
        "Unlock(context.Context) error\nSync()\n}\n"
        "var m file\n" + caller(f"m.Lock(ctx) | {FAIL} | return m.Unlock(ctx)"),
        caller(
            "m := locks.New(sku) | if g() { | m := other.New() | "
            f"m.Lock(ctx) | {FAIL} | m.Unlock(ctx) | }}"
        ),
        "func LockStock() *locks.Mutex { return locks.New(name) }\n"
        + caller(f"m := LockStock() | {FAIL} | m.Lock(ctx) | return m.Unlock(bg)"),
        "type shop struct{ mu *locks.Mutex }\n"
        + caller(
            "s.mu.Lock(ctx) | if s.stopped { | s.mu.Unlock(bg) | return | } | s.leads = true",
            "func (s *shop) start(ctx context.Context)",
        ),
        "type shop struct{ mu *locks.Mutex }\nfunc (s *shop) reset() { s.mu.Unlock(bg) }\n"
        + caller(
            "for { | s.mu.Lock(ctx) | if g() { | return | } | s.reset() | }",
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
        "if failed(w, err) { | return nil | }",
        "switch code(err) { | case ok: | default: | return nil | }",
    ],
)
@pytest.mark.parametrize(("rest", "expected"), [("", []), (FAIL, LEAK)])
def test_error_that_a_function_checks_is_not_taken_for_a_leak(check, rest, expected):
    app = caller(f"lk, err := locks.Acquire(ctx, sku) | {check} | {rest} | return lk.Release()")

    assert summarize(lint_module(HANDLE, app)) == expected


@pytest.mark.parametrize(("second", "expected"), [("o.Exclusive()", []), ("o.Quiet()", LEAK)])
def test_optional_lock_must_be_released_under_the_same_condition(second, expected):
    body = f"var lk *locks.Held | if o.Exclusive() {{ | {ACQUIRE.replace(':=', '=')} | }}"
    app = caller(f"{body} | if {second} {{ | lk.Release() | }} | return nil")

    assert summarize(lint_module(HANDLE, app)) == expected


def test_helper_that_releases_only_on_its_last_error_path_is_still_a_helper():
    undo = (
        "m.inner.Lock(ctx)\nerr := g()\nif err == nil {\n"
        "return nil\n}\nm.inner.Unlock(bg)\nreturn err"
    )
    helper = OBJECT.replace("return m.inner.Lock(ctx)", f"\nerr = {undo}\n")
    app = caller(f"m := locks.New(sku) | err := m.Lock(ctx) | CHECK | {FAIL} | return m.Unlock(bg)")

    assert summarize(lint_module(helper, app)) == LEAK


def test_result_that_may_mean_failure_is_not_taken_for_a_leak():
    helper = HANDLE + (
        "func Poll(name string) (*Held, State) {\nh, err := Acquire(bg, name)\n"
        "if err != nil {\nreturn nil, Busy\n}\nreturn h, Won\n}\n"
    )
    app = caller(
        "lk, state := locks.Poll(sku) | if state != locks.Won { | "
        "return errBusy | } | return lk.Release()"
    )

    assert summarize(lint_module(helper, app)) == []


@pytest.mark.parametrize(("write", "expected"), [("client.Put(ctx, readers, n)", LEAK), ("", [])])
def test_closing_the_session_releases_a_wrapper_unless_it_writes_keys_of_its_own(write, expected):
    helper = OBJECT.replace(
        "{ return m.inner.Lock(ctx) }", f"{{\n{write}\nreturn m.inner.Lock(ctx)\n}}"
    )
    helper += "func (m *Mutex) Close() { shared.Close() }\n"
    body = (
        "m := locks.New(sku) | defer m.Close() | "
        f"err := m.Lock(ctx) | CHECK | {FAIL} | return m.Unlock(bg)"
    )

    assert summarize(lint_module(helper, caller(body))) == expected


def test_leak_of_a_lock_that_a_timer_releases_is_only_a_warning():
    helper = HANDLE.replace(
        "return &Held{session: s, mutex: m}, nil",
        (
            "h := &Held{session: s, mutex: m}\n"
            "time.AfterFunc(ttl, func() { h.Release() })\nreturn h, nil"
        ),
    )

    report = lint_module(helper, caller(f"{ACQUIRE} | {FAIL} | return lk.Release()"))

    assert summarize(report) == ["app warning lock-not-released"]


@pytest.mark.parametrize(
    ("cleanup", "expected"), [("m.Unlock(bg)", []), ("g(m.Key())", ["lock-not-released"])]
)
def test_mutex_passed_to_a_deferred_literal_is_released_there(cleanup, expected):
    body = (
        "mu := concurrency.NewMutex(k.s, x) | err := mu.Lock(ctx) | CHECK | "
        f"defer func(m *concurrency.Mutex) {{ {cleanup} }}(mu) | return g()"
    )

    assert [finding.rule.value for finding in lint(caller(body))] == expected


@pytest.mark.parametrize(("release", "expected"), [("", ["error"]), ("defer m.Unlock(bg)", [])])
@pytest.mark.parametrize("mutex", ["m := concurrency.NewMutex(session, x)", "m := k.mutex"])
def test_early_return_is_an_error_with_a_package_session_or_a_mutex_in_a_field(
    mutex, release, expected
):
    declared = "var session *concurrency.Session\nvar k struct{ mutex *concurrency.Mutex }\n"
    body = f"{mutex} | err := m.Lock(ctx) | CHECK | {release} | {FAIL} | return m.Unlock(bg)"

    assert [finding.severity.value for finding in lint(declared + caller(body))] == expected


LEAKING_APP = caller(f"{ACQUIRE} | {FAIL} | return lk.Release()")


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
    app = caller(f"{ACQUIRE} | queue <- lk | return nil")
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
    backend = (
        f"package redis\ntype {other} struct{{}}\n"
        f"func ({other}) Obtain(c C, n string) (L, error) {{}}\n"
    )
    app = "var locker locks.Locker\n" + caller(
        "lk, err := locker.Obtain(ctx, sku) | CHECK | return lk.Release()"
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
    body = (
        f"g := locks.New(sku) | defer g.{method}() | err := {lock}.Lock(ctx) | CHECK | "
        f"err = save(ctx) | CHECK | return {lock}.Unlock(bg)"
    )

    assert summarize(lint_module(EXPOSED.replace("FIELD", field), caller(body))) == expected


@pytest.mark.parametrize("types", ["", "[int]", "[int, string]"])
def test_generic_helper_is_followed(types):
    helper = HANDLE.replace("Held", "Held[K, V]").replace("[K, V] struct", "[K, V any] struct")
    helper = helper.replace("func Acquire(", "func Acquire[K, V any](")
    body = (
        f"lk, err := locks.Acquire{types}(ctx, sku) | CHECK | "
        "err = save(ctx) | CHECK | return lk.Release()"
    )
    report = lint_module(helper, caller(body))

    assert summarize(report) == ["app error lock-not-released"]
    assert not report.not_followed


@pytest.mark.parametrize(
    ("closure", "expected"), [("lk.Release()", []), ("log.Print(lk.Key())", LEAK)]
)
def test_closure_that_precedes_the_acquisition_can_release(closure, expected):
    body = (
        f"var lk *locks.Held | fail := func() error {{ {closure}; return errBusy }} | "
        "lk, err = locks.Acquire(ctx, sku) | CHECK | if g() { | return fail() | } | "
        "return lk.Release()"
    )

    assert summarize(lint_module(HANDLE, caller(body))) == expected


@pytest.mark.parametrize(
    ("test", "expected"),
    [("ok == false", []), ("ok != true", []), ("ok == true", LEAK), ("ok != false", LEAK)],
)
def test_result_that_is_compared_with_a_boolean_tells_failure(test, expected):
    body = (
        f"m := locks.New(sku) | ok := m.TryLock(ctx) | if g() && {test} {{ | return errBusy | }} | "
        "return m.Unlock(bg)"
    )

    assert summarize(lint_module(OBJECT, caller(body))) == expected


@pytest.mark.parametrize(("operation", "count"), [("OpDelete", 0), ("OpGet", 1)])
def test_transaction_that_deletes_the_key_can_release(operation, count):
    body = (
        "m := concurrency.NewMutex(k.session, sku) | err := m.Lock(ctx) | CHECK | "
        f"_, err = c.Txn(ctx).Then(clientv3.{operation}(m.Key())).Commit() | "
        "if err != nil { | m.Unlock(bg) | } | return err"
    )

    assert len(lint(caller(body))) == count


@pytest.mark.parametrize(("release", "expected"), [("defer lk.Unlock()", []), ("", LEAK)])
def test_handler_releases_a_handle_of_the_type_sync_locker(release, expected):
    helper = HANDLE.replace("(*Held, error)", "(sync.Locker, error)").replace("Release", "Unlock")
    app = caller(f"{ACQUIRE} | {release} | return g(lk == nil)", "func f(r *http.Request) error")

    assert summarize(lint_module(helper, app)) == expected


def test_variable_of_unknown_type_that_is_assigned_from_itself_is_not_followed():
    helper = HANDLE + (
        "func (h *Held) Next() *Held { return h }\n"
        "func last(ctx context.Context) {\n"
        "var l other.Node\nl = l.Next()\nl.Lock(ctx)\n}\n"
    )

    report = lint_module(helper, LEAKING_APP)

    assert (summarize(report), report.not_analyzed) == (LEAK, ())
