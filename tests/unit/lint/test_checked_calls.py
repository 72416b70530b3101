"""Each lock call gets a finding, is followed to its release, or is listed as not followed."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Role
from lockdoctor.lint.messages import format_fix, format_summary
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.leads import NameMatches
from lockdoctor.source.by_lint.source_map import map_source_sessions
from tests.support.lint.go_module import HANDLE, caller, lint_module, summarize
from tests.support.lint.go_source import HEAD, go

OPEN = """
    s, err := concurrency.NewSession(c)
    if err != nil {
        return err
    }
"""
MAKE = "m := concurrency.NewMutex(s, x)"
LOCK = """
    if err := m.Lock(ctx); err != nil {
        return err
    }
"""
FAIL = """
    if err := save(ctx); err != nil {
        return err
    }
"""
SKIP = """
    if g() {
        continue
    }
"""
LEAK = ["app error lock-not-released"]


def lint_method(body, rest=""):
    code = caller(body, "func (k *K) Run(ctx context.Context) error")
    source = f"{HEAD}{code}type K struct{{ m *concurrency.Mutex }}\n{rest}"
    return lint_sources([Source("app/a.go", source.encode())])


def test_summary_says_what_is_not_recognized_if_there_is_no_lock_call():
    body = """
        _, err := c.Txn(ctx).Then(put).Commit()
        return err
    """
    summary = format_summary(lint_method(body))

    assert "No lock calls were checked" in summary
    assert "Txn" in summary


@pytest.mark.parametrize(("rest", "checked"), [("", 0), ("func f(k *K) { k.Run(bg) }\n", 1)])
def test_release_with_the_callers_context_is_checked_only_with_a_caller(rest, checked):
    report = lint_method(
        """
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err
        }
        defer m.Unlock(ctx)
        return g()
        """,
        rest,
    )

    assert len(report.not_followed) == 1 - checked
    assert format_summary(report).endswith(f"Checked {checked} of 1 lock call.")


def test_helper_is_checked_only_with_a_caller():
    app = caller("""
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        }
        return lk.Release()
    """)

    reports = [lint_module(HANDLE, code) for code in ("", app)]

    assert [(report.checked_calls, report.lock_calls) for report in reports] == [(0, 1), (2, 2)]


@pytest.mark.parametrize(
    ("opener", "close", "checked"),
    [("k.open", "", 0), ("k.open", "defer s.Close()", 1), ("shared", "", 1)],
)
def test_session_from_a_function_in_a_field_is_checked_only_if_it_is_closed(opener, close, checked):
    body = OPEN.replace("concurrency.NewSession", opener) + close
    body += f"\n{MAKE}{LOCK}defer m.Unlock(context.Background())\nreturn g()"
    signature = "(c *clientv3.Client) (*concurrency.Session, error)"
    rest = (
        f"type K struct{{ open func{signature} }}\nfunc shared{signature} {{ return one, nil }}\n"
    )
    code = caller(body, "func (k *K) Run(ctx context.Context) error")

    report = lint_sources([Source("app/a.go", f"{HEAD}{code}{rest}".encode())])

    assert (report.checked_calls, len(report.not_followed)) == (checked, 1 - checked)
    assert not report.findings


def test_python_lock_in_an_attribute_is_not_followed():
    code = b"import etcd3\nself.lock = c.lock('a')\nlock = c.lock('b')\nlock.acquire()\n"

    report = lint_sources([Source("a.py", code)])

    assert (report.checked_calls, [gap.place.line for gap in report.not_followed]) == (1, [2])


@pytest.mark.parametrize(("work", "expected"), [(SKIP, LEAK), (FAIL, LEAK), ("g()", [])])
def test_ignored_session_does_not_hide_a_leak_of_its_lock(work, expected):
    comment = "// lockdoctor: ignore[session-not-closed] lives as long as the process"
    loop = go(
        """
        for range tick {
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err
            }
            $work
            m.Unlock(bg)
        }
        """,
        work=work,
    )

    body = go(
        """
        $comment
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        $loop
        return nil
        """,
        comment=comment,
        loop=loop,
    )

    assert summarize(lint_method(body)) == expected


@pytest.mark.parametrize(
    "session",
    [
        "",
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        defer s.Close()
        """,
    ],
)
@pytest.mark.parametrize("loop", ["range tick", ""])
def test_continue_that_skips_unlock_is_named_and_fixed(session, loop):
    body = go(
        """
        $session
        m := concurrency.NewMutex(s, x)
        for $loop {
            if err := m.Lock(ctx); err != nil {
                return err
            }
            if g() {
                continue
            }
            m.Unlock(bg)
        }
        return nil
        """,
        session=session,
        loop=loop,
    )
    line = (HEAD + caller(body)).split("\n").index("continue") + 1

    (finding,) = lint_method(body).findings

    assert [(at.role, at.place.line) for at in finding.related] == [(Role.CONTINUES, line)]
    assert finding.fix.single_line.after_line == line - 1


@pytest.mark.parametrize(
    ("work", "expected"),
    [
        (
            """
            for range items {
                if g() {
                    continue
                }
            }
            m.Unlock(bg)
            """,
            [],
        ),
        (
            """
            for range items {
                continue next
            }
            m.Unlock(bg)
            """,
            LEAK,
        ),
        (
            """
            if g() {
                m.Unlock(bg)
                continue
            }
            m.Unlock(bg)
            """,
            [],
        ),
        (
            """
            if g() {
                m.Unlock(bg)
            }
            """,
            LEAK,
        ),
        (
            """
            if g() {
                continue
            }
            if g() {
                return m.Unlock(bg)
            }
            """,
            [],
        ),
    ],
    ids=["inner loop", "label", "released", "no else", "held until it stops"],
)
def test_mutex_from_before_a_loop_leaks_only_if_an_iteration_skips_its_unlock(work, expected):
    body = go(
        """
        m := concurrency.NewMutex(s, x)
        next:
        for {
            if err := m.Lock(ctx); err != nil {
                return err
            }
            $work
        }
        """,
        work=work,
    )

    assert summarize(lint_method(body)) == expected


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        (
            """
            if err := save(ctx); err != nil {
                return err
            }
            return s.Close()
            """,
            ["app warning session-not-closed"],
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err
            }
            return m.Unlock(bg)
            """,
            ["app warning lock-error-leaves-session"],
        ),
        (
            """
            defer s.Close()
            if err := save(ctx); err != nil {
                return err
            }
            return m.Unlock(bg)
            """,
            [],
        ),
        (
            """
            select {
            case <-ctx.Done():
                return nil
            default:
            }
            return s.Close()
            """,
            [],
        ),
        ("return nil", []),
    ],
)
def test_early_return_on_a_session_with_the_callers_context_is_a_warning(rest, expected):
    session = OPEN.replace("(c)", "(c, concurrency.WithContext(ctx))")
    lock = LOCK.replace("return", "s.Close()\nreturn")

    assert summarize(lint_method(f"{session}\n{MAKE}\n{lock}\n{rest}")) == expected


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        (
            """
            if err := save(ctx); err != nil {
                return err
            }
            audit.Record(k)
            """,
            LEAK,
        ),
        (
            """
            audit.Record(k)
            if err := save(ctx); err != nil {
                return err
            }
            """,
            LEAK,
        ),
        (
            """
            if g() {
                return jobs.Finish(k)
            }
            """,
            [],
        ),
    ],
)
def test_call_that_gets_the_receiver_before_unlock_hides_no_leak(rest, expected):
    body = go(
        """
        if err := k.m.Lock(ctx); err != nil {
            return err
        }
        $rest
        return k.m.Unlock(bg)
        """,
        rest=rest,
    )

    assert summarize(lint_method(body)) == expected


@pytest.mark.parametrize(("condition", "leaks"), [("s != nil", False), ("k != nil", True)])
def test_close_that_is_deferred_unless_the_session_is_nil_always_runs(condition, leaks):
    body = go(
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        }
        if $condition { defer s.Close() }
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err
        }
        return g()
        """,
        condition=condition,
    )

    assert bool(lint_method(body).findings) is leaks


@pytest.mark.parametrize(
    ("lease", "defers"),
    [
        ("l, _ := c.Grant(ctx, 5)", True),
        (
            """
            l, _ := c.Grant(ctx, 5)
            c.Put(ctx, key, x, clientv3.WithLease(l.ID))
            """,
            False,
        ),
        ("l := registration()", False),
    ],
)
def test_session_on_a_lease_gets_a_deferred_close_if_that_serves_nothing_else(lease, defers):
    session = OPEN.replace("(c)", "(c, concurrency.WithLease(l.ID))")
    body = go(
        """
        $lease
        $session
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err
        }
        defer m.Unlock(bg)
        return g()
        """,
        lease=lease,
        session=session,
    )

    (finding,) = lint_method(body).findings

    assert format_fix(finding).startswith("Add `defer s.Close()`") is defers


def test_lock_without_a_variable_is_checked_by_the_close_of_its_session():
    lock = LOCK.replace("m.Lock", "concurrency.NewMutex(s, x).Lock")

    report = lint_method(go("$open\ndefer s.Close()\n$lock\nreturn g()", open=OPEN, lock=lock))

    assert (report.findings, report.checked_calls) == ((), 1)


def test_lock_from_a_function_without_a_variable_is_not_said_to_be_passed_on():
    body = go("$lock\nreturn g()", lock=LOCK.replace("m.Lock", "find(x).Lock"))

    (gap,) = lint_method(body, "func find(x string) *concurrency.Mutex { return m }").not_followed

    assert gap.reason == "the release of this lock is not followed"


@pytest.mark.parametrize(
    ("clause", "is_fixed"),
    [
        ("range runtime.NumCPU()", True),
        ("range min(n, 4)", True),
        ("_, x := range strings.Fields(x)", True),
        ("range time.Tick(d)", False),
        ("x := range time.Tick(d)", False),
        ("x := range queue.Consume()", False),
        ("x := range c.Watch(ctx, key)", False),
    ],
)
def test_pool_may_defer_each_close_unless_its_loop_may_read_a_channel(clause, is_fixed):
    imports = go("""
        "runtime"
        "strings"
        "time"
        "example.com/queue"
    """)
    worker = """
        go func() {
            m := concurrency.NewMutex(s, x)
            if m.Lock(ctx) == nil {
                m.Unlock(bg)
            }
        }()
    """
    body = go(
        """
        for $clause {
            s, err := concurrency.NewSession(c)
            if err != nil {
                return err
            }
            defer s.Close()
            $worker
        }
        return g()
        """,
        clause=clause,
        worker=worker,
    )
    code = caller(body)
    source = Source("a.go", (HEAD.replace('"os"', imports) + code).encode())

    rules = [finding.rule.value for finding in lint_sources([source]).findings]

    assert rules == ([] if is_fixed else ["repeated-session"])


@pytest.mark.parametrize(
    ("result", "has_line"), [("future.Error()", False), ("http.Error(w, err.Error(), 500)", True)]
)
def test_release_is_not_put_before_a_returned_error_method_which_may_wait(result, has_line):
    leak = go(
        """
        if g() {
            return $result
        }
        """,
        result=result,
    )

    body = go(
        """
        for {
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err
            }
            $leak
            m.Unlock(bg)
        }
        """,
        leak=leak,
    )
    (finding,) = lint_method(body).findings

    assert (finding.fix.single_line is not None) is has_line


@pytest.mark.parametrize(("rest", "listed"), [("queue <- m", ["named"]), ("m.Unlock(bg)", [])])
def test_lead_lists_a_call_that_fits_the_name_better_and_was_not_followed(rest, listed):
    make = MAKE.replace("x)", '"/jobs/a")')
    body = go(
        """
        $make
        if err := m.Lock(ctx); err != nil {
            return err
        }
        $rest
        return nil
        """,
        make=make,
        rest=rest,
    )
    code = caller(body, "func named() error")
    code += caller(
        """
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err
        }
        if err := save(ctx); err != nil {
            return err
        }
        return m.Unlock(bg)
        """,
        "func anyName() error",
    )
    sites = map_source_sessions([Source("a.go", (HEAD + code).encode())]).callers

    lead = NameMatches(sites, "/jobs/a").find_lead(is_leaking=True)

    assert (lead.function, [place.function for place in lead.candidates]) == ("anyName", listed)
