"""The fix depends on who owns the session, and is a description wherever a line could do harm."""

import re

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.messages import format_fix
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_module import (
    APP_HEAD,
    HANDLE,
    LOCKS_HEAD,
    OBJECT,
    UNLOCK_FUNCTION,
    caller,
    lint_module,
)
from tests.support.lint.go_source import HEAD, go, lint

OPEN = """
    s, err := concurrency.NewSession(c)
    if err != nil {
        return err
    } // checked
"""
LOCK = """
    m := concurrency.NewMutex(s, x)
    if err := m.Lock(ctx); err != nil {
        return err // failed
    } // locked
"""
ACQUIRE = """
    lk, err := locks.Acquire(ctx, sku)
    if err != nil {
        return err
    } // locked
"""
FAIL = """
    if err := save(ctx); err != nil {
        return err // early
    }
"""
TIMEOUT_ADVICE = " Give the release its own timeout, which starts after the work."


def label_lines(finding, source):
    """Return a finding's fix, with each line number replaced by the comment on that line."""
    lines = source.split("\n")
    return re.sub(
        r"(?<=line )\d+|(?<=lines )\d+|(?<=\d and )\d+",
        lambda match: f"<{lines[int(match[0]) - 1].partition('// ')[2]}>",
        format_fix(finding).removesuffix(TIMEOUT_ADVICE),
    )


def fix_of(body, signature="func reserve(ctx context.Context) error"):
    code = caller(body, signature)
    (finding,) = lint(code)
    return label_lines(finding, HEAD + code)


def callers_fix(body, helper=HANDLE):
    (finding,) = lint_module(helper, caller(body)).findings
    return label_lines(finding, APP_HEAD + caller(body))


@pytest.mark.parametrize(
    "check",
    [
        """
        if err != nil {
            if isFatal(err) {
            }
            return err
        } // checked
        """,
        "if err != nil { return err } // checked",
        "require.NoError(t, err) // checked",
    ],
)
def test_session_that_stays_in_its_function_gets_a_defer_after_the_error_check(check):
    body = go(
        """
        s, err := concurrency.NewSession(c)
        $check
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        defer m.Unlock(bg)
        return save(ctx)
        """,
        check=check,
    )

    assert fix_of(body) == "Add `defer s.Close()` after line <checked>."


@pytest.mark.parametrize(
    ("rest", "name"),
    [
        (
            """
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            return nil
            """,
            "reserve",
        ),
        (
            """
            m := concurrency.NewMutex(s, x)
            if m.Lock(ctx) == nil {
                return nil
            }
            s.Close()
            return errBusy
            """,
            "grab",
        ),
        (
            """
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            return save(ctx)
            """,
            "acquireStock",
        ),
        (
            """
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            go save(ctx)
            return nil
            """,
            "reserve",
        ),
        (
            """
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            k.m = m
            return save(ctx)
            """,
            "reserve",
        ),
        (
            """
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            go func() { g(); m.Unlock(bg) }()
            return nil
            """,
            "reserve",
        ),
        (
            """
            k.m = concurrency.NewMutex(s, x)
            return g()
            """,
            "reserve",
        ),
        (
            """
            k.job = func() error {
                m := concurrency.NewMutex(s, x)
                if err := m.Lock(ctx); err != nil {
                    return err // failed
                } // locked
                return m.Unlock(bg)
            }
            return g()
            """,
            "reserve",
        ),
        (
            """
            c.Put(ctx, key, x, clientv3.WithLease(s.Lease()))
            return g()
            """,
            "reserve",
        ),
        (
            """
            e := concurrency.NewElection(s, x)
            err = e.Campaign(ctx, x)
            if err != nil {
                return err
            }
            return g()
            """,
            "run",
        ),
    ],
)
def test_session_that_may_outlive_its_function_never_gets_a_defer(rest, name):
    code = caller(f"{OPEN}\n{rest}", f"func {name}(ctx context.Context) error")
    (finding,) = lint(code)

    assert "`defer" not in format_fix(finding)
    assert finding.fix.single_line is None


def test_session_that_is_handed_out_is_closed_on_the_error_path_only():
    helper = HANDLE.replace("\t\ts.Close()\n\t\treturn nil, err", "\t\treturn nil, err // failed")
    (finding,) = lint_module(helper, "").findings

    assert label_lines(finding, LOCKS_HEAD + helper).startswith(
        "Add `s.Close()` before line <failed>. Do not defer"
    )


@pytest.mark.parametrize(
    ("helper", "where"),
    [
        (HANDLE.replace("\tdefer h.session.Close()\n", "").replace("session: s, ", ""), "Release"),
        (
            UNLOCK_FUNCTION.replace("\t\ts.Close()\n\t}, nil", "\t}, nil"),
            "the function that it returns,",
        ),
    ],
)
def test_session_that_nothing_closes_is_closed_on_failure_and_on_release(helper, where):
    helper = helper.replace("\t\ts.Close()\n\t\treturn nil, err", "\t\treturn nil, err // failed")
    helper = helper.replace("Background())\n", "Background()) // unlocks\n")
    (finding,) = lint_module(helper, "").findings

    assert label_lines(finding, LOCKS_HEAD + helper).startswith(
        f"Close it where Lock fails (line <failed>), and in {where} after Unlock (line <unlocks>)"
    )


def test_shared_session_is_unlocked_with_a_live_context_and_never_closed():
    body = """
        m := concurrency.NewMutex(k.session, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        m.Unlock(ctx) // late
        return nil
    """

    assert fix_of(body) == (
        "Add `defer m.Unlock(context.WithoutCancel(ctx))` after line <locked>, "
        "and remove line <late>."
    )


def test_function_that_parks_closes_before_it_parks():
    body = """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        } // checked
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        save(ctx) // done
        select {}
    """.replace("return err", "log.Fatal(err)")

    assert fix_of(body, "func main()").startswith("Add `s.Close()` after line <done>.")


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            lk.Release() // late
            return nil
            """,
            "Add `defer lk.Release()` after line <locked>, and remove line <late>.",
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            defer lk.Release() // late
            return g()
            """,
            "Add `defer lk.Release()` after line <locked>, and remove line <late>.",
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            return lk.Release() // late
            """,
            (
                "Add `defer lk.Release()` after line <locked>, "
                "and replace line <late> with `return nil`."
            ),
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            lk.Release()
            return lockAgain(ctx)
            """,
            "Add `lk.Release()` before line <early>.",
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            go finish(func() { lk.Release() })
            return nil
            """,
            "Add `lk.Release()` before line <early>.",
        ),
        (
            """
            if err := save(ctx); err != nil {
                return err // early
            }
            k.held = lk
            return nil
            """,
            "Add `lk.Release()` before line <early>.",
        ),
        (
            """
            if g() {
                return save(ctx) // works
            }
            lk.Release()
            return lockAgain(ctx)
            """,
            "Release the lock after its last use, on each path to line <works>.",
        ),
        (
            """
            if g() {
                lk.Release()
            }
            if g() {
                return errBusy // both
            }
            lk.Release()
            return g()
            """,
            "Release the lock after its last use, on each path to line <both>.",
        ),
        (
            """
            if g() { return errBusy } // inline
            lk.Release()
            return g()
            """,
            "Release the lock after its last use, on each path to line <inline>.",
        ),
        (
            """
            go save(ctx)
            if g() {
                return errBusy // early
            }
            wait()
            lk.Release()
            return nil
            """,
            "Release the lock after its last use, on each path to line <early>.",
        ),
    ],
)
def test_handle_is_released_once_and_after_the_work(rest, expected):
    assert callers_fix(f"{ACQUIRE}\n{rest}") == expected


def test_shared_session_that_a_helper_returns_is_never_closed():
    helper = go("""
        func Acquire(ctx C, name string) (*concurrency.Session, *concurrency.Mutex, error) {
            m := concurrency.NewMutex(shared, name)
            err := m.Lock(ctx)
            return shared, m, err
        }
    """)
    body = """
        s, m, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        m.Unlock(bg)
        return g(s)
    """

    assert callers_fix(body, helper).startswith("Add `m.Unlock(")


def test_release_in_a_loop_is_not_deferred():
    body = """
        for range skus {
            lk, err := locks.Acquire(ctx, sku)
            if err != nil {
                return err
            } // locked
            if err := save(ctx); err != nil {
                return err // early
            }
            lk.Release()
        }
        return nil
    """

    assert callers_fix(body) == "Add `lk.Release()` before line <early>."


def test_release_gets_the_arguments_that_it_declares():
    body = """
        m := locks.New(sku)
        if err := m.Lock(ctx); err != nil {
            return err
        }
        if err := save(ctx); err != nil {
            return err // early
        }
        m.Unlock(bg)
        return g()
    """

    assert (
        callers_fix(body, OBJECT)
        == "Add `m.Unlock(context.WithoutCancel(ctx))` before line <early>."
    )


@pytest.mark.parametrize(
    "work",
    [
        """
        jobs <- sku
        return <-done // works
        """,
        "return k.log.Append(sku) // works",
        "return status.Save(sku) // works",
        "return logger.Info(sku) // works",
        """
        http := open()
        return http.Error(sku) // works
        """,
        """
        defer rollback()
        return errBusy // works
        """,
    ],
)
def test_release_does_not_precede_the_work_of_a_return(work):
    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if g() {
            $work
        }
        lk.Release()
        return g()
        """,
        work=work,
    )

    assert callers_fix(body) == "Release the lock after its last use, on each path to line <works>."


@pytest.mark.parametrize(
    "rest",
    [
        """
        if g() {
            return ctx.Err() // early
        }
        lk.Release()
        """,
        """
        defer cancel()
        if g() {
            return errBusy // early
        }
        lk.Release()
        """,
    ],
)
def test_release_precedes_an_inert_call_and_a_defer_that_runs_unlocked_anyway(rest):
    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        $rest
        return g()
        """,
        rest=rest,
    )
    fix = callers_fix(body)

    assert fix == "Add `lk.Release()` before line <early>."


@pytest.mark.parametrize(
    "wait",
    [
        """
        next <- sku
        return nil
        """,
        "return <-done",
    ],
)
def test_release_is_not_deferred_past_a_wait(wait):
    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        lk.Release()
        $wait
        """,
        wait=wait,
    )
    fix = callers_fix(body)

    assert fix == "Add `lk.Release()` before line <early>."


KEYED = """type Locks struct{ held map[string]*concurrency.Mutex }

func (l *Locks) Lock(ctx context.Context, key string) error {
	m := concurrency.NewMutex(shared, key)
	if err := m.Lock(ctx); err != nil {
		return err
	}
	l.held[key] = m
	return nil
}

func (l *Locks) TryLock(ctx context.Context, key string) (bool, error) {
	if err := l.Lock(ctx, key); err != nil {
		return false, ignoreBusy(err)
	}
	return true, nil
}

func (l *Locks) Unlock(key string) error { return l.held[key].Unlock(context.Background()) }
"""
LOCK_SKU = """
    var l locks.Locks
    if err := l.Lock(ctx, sku); err != nil {
        return err
    } // locked
"""


def test_release_of_the_same_key_is_deferred():
    fix = callers_fix(
        """
        var l locks.Locks
        if err := l.Lock(ctx, sku); err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        l.Unlock(sku) // late
        return nil
        """,
        KEYED,
    )

    assert fix == "Add `defer l.Unlock(sku)` after line <locked>, and remove line <late>."


@pytest.mark.parametrize(
    "body",
    [
        """
        var l locks.Locks
        if err := l.Lock(ctx, sku); err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        defer l.Unlock(order)
        if err := save(ctx); err != nil {
            return err // early
        }
        l.Unlock(sku)
        """,
        """
        var l locks.Locks
        if err := l.Lock(ctx, sku); err != nil {
            return err
        } // locked
        for _, sku := range parts {
            if err := save(ctx); err != nil {
                return err // early
            }
        }
        l.Unlock(sku)
        g()
        """,
        """
        var l locks.Locks
        ok, err := l.TryLock(ctx, sku)
        if err != nil {
            return err
        }
        if ok {
            if err := save(ctx); err != nil {
                return err // early
            }
            l.Unlock(sku)
        }
        """,
        """
        var l locks.Locks
        ok, err := l.TryLock(ctx, sku)
        if err != nil {
            return err
        }
        count()
        if !ok {
            return nil
        }
        if err := save(ctx); err != nil {
            return err // early
        }
        l.Unlock(sku)
        """,
    ],
    ids=["other key", "hidden key", "if ok", "late test"],
)
def test_fix_never_touches_another_key_or_a_lock_that_was_not_acquired(body):
    code = go(
        """
        $body
        return nil
        """,
        body=body,
    )
    fix = callers_fix(code, KEYED)

    assert "remove" not in fix
    assert "`defer" not in fix
    assert "range" not in body or "`" not in fix


def test_release_is_deferred_after_both_results_are_tested():
    body = """
        var l locks.Locks
        ok, err := l.TryLock(ctx, sku)
        if err != nil {
            return err
        }
        if !ok {
            return nil
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        return l.Unlock(sku)
    """

    assert callers_fix(body, KEYED).startswith("Add `defer l.Unlock(sku)` after line <locked>")


def test_release_of_a_handle_that_may_be_nil_is_not_deferred():
    body = """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if lk != nil {
            if err := save(ctx); err != nil {
                return err // early
            }
            lk.Release()
        }
        return nil
    """

    assert "`defer" not in callers_fix(body)


def test_fix_leaves_no_variable_unused():
    rest = """
        live := context.WithoutCancel(ctx)
        m.Unlock(live)
        return nil
    """

    assert fix_of(f"{LOCK.replace('(s,', '(k.session,')}\n{FAIL}\n{rest}") == (
        "Add `m.Unlock(context.WithoutCancel(ctx))` before line <early>."
    )


@pytest.mark.parametrize(
    "rest",
    [
        """
        _, err = c.Put(ctx, key, x, clientv3.WithLease(s.Lease()))
        return err
        """,
        """
        e := concurrency.NewElection(s, x)
        return e.Campaign(ctx, x)
        """,
        """
        k.job = func() error { return withLock(s) }
        return nil
        """,
    ],
)
def test_released_lock_does_not_show_that_its_session_ends_too(rest):
    body = go(
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        } // checked
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        defer m.Unlock(bg)
        $rest
        """,
        rest=rest,
    )

    assert "`defer" not in fix_of(body)


def test_session_is_closed_in_the_goroutine_that_unlocks():
    fix = fix_of("""
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        } // checked
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        go func() { g(); m.Unlock(bg) }()
        return nil
    """)

    assert "in its goroutine after Unlock" in fix


def test_lock_is_not_released_while_a_pool_works():
    body = """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        _ = pool.Submit(job)
        if err := save(ctx); err != nil {
            return err // early
        }
        pool.Wait()
        return lk.Release()
    """

    assert callers_fix(body) == "Release the lock after its last use, on each path to line <early>."


@pytest.mark.parametrize(
    "rest",
    [
        "select {}",
        "log.Fatal(errBusy)",
        """
        for job := range jobs {
            log.Print(job)
        }
        """,
    ],
)
def test_release_is_not_deferred_in_a_function_that_may_not_return_after_it(rest):
    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        lk.Release()
        $rest
        """,
        rest=rest,
    )
    fix = callers_fix(body)

    assert fix == "Add `lk.Release()` before line <early>."


def test_release_whose_result_is_no_error_is_not_replaced_with_nil():
    body = """
        var l locks.Locks
        if err := l.Lock(ctx, sku); err != nil {
            return err
        } // locked
        if g() {
            return false // early
        }
        return l.Unlock(sku)
    """
    app = caller(body.replace("return err", "return false"), "func f(ctx C, sku string) bool")
    (finding,) = lint_module(
        KEYED.replace("key string) error { r", "key string) bool { r"), app
    ).findings

    assert label_lines(finding, APP_HEAD + app) == "Add `l.Unlock(sku)` before line <early>."


@pytest.mark.parametrize(
    ("helper", "body", "has_line"),
    [
        (
            KEYED,
            """
            var l locks.Locks
            ok, err := l.TryLock(ctx, sku)
            if err != nil {
                return err
            }
            if err := save(ctx); err != nil {
                return err // early
            }
            if ok {
                l.Unlock(sku)
            }
            """,
            False,
        ),
        (
            KEYED,
            """
            var l locks.Locks
            ok, err := l.TryLock(ctx, sku)
            if err != nil {
                return err
            }
            if !ok {
                count()
            }
            if err := save(ctx); err != nil {
                return err // early
            }
            l.Unlock(sku)
            """,
            False,
        ),
        (
            KEYED,
            """
            var l locks.Locks
            ok, err := l.TryLock(ctx, sku)
            if err != nil {
                return err
            }
            if ok {
                if err := save(ctx); err != nil {
                    return err // early
                }
                l.Unlock(sku)
            }
            """,
            True,
        ),
        (
            HANDLE,
            """
            lk, err := locks.Acquire(ctx, sku)
            if err != nil {
                return err
            } // locked
            if err := save(ctx); err != nil {
                return err // early
            }
            if lk != nil {
                lk.Release()
            }
            """,
            False,
        ),
        (
            HANDLE,
            """
            lk, err := locks.Acquire(ctx, sku)
            if err != nil {
                return err
            } // locked
            if lk != nil {
                if err := save(ctx); err != nil {
                    return err // early
                }
                lk.Release()
            }
            """,
            True,
        ),
    ],
    ids=["tested later", "only counted", "tested", "nil later", "not nil"],
)
def test_release_precedes_a_return_only_if_the_lock_is_held_there(helper, body, has_line):
    code = go(
        """
        $body
        return nil
        """,
        body=body,
    )

    assert callers_fix(code, helper).startswith("Add `") is has_line


@pytest.mark.parametrize(
    ("result", "value", "release"),
    [
        ("*Held", "&Held{Unlock: m.Unlock}", "lk.Unlock(context.WithoutCancel(ctx))"),
        ("sync.Locker", "&guard{m}", "lk.Unlock()"),
    ],
)
def test_release_gets_the_arguments_of_a_field_or_of_a_standard_interface(result, value, release):
    helper = go(
        """
        type Held struct{ Unlock func(context.Context) error }
        type guard struct{ m *concurrency.Mutex }
        func Acquire(ctx context.Context, name string) ($result, error) {
            m := concurrency.NewMutex(shared, name)
            err := m.Lock(ctx)
            return $value, err
        }
        """,
        result=result,
        value=value,
    )

    body = go(
        """
        lk, err := locks.Acquire(ctx, sku)
        if err != nil {
            return err
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        $release
        return g()
        """,
        release=release,
    )
    fix = callers_fix(body, helper)

    assert fix == f"Add `{release}` before line <early>."


@pytest.mark.parametrize(
    ("parameters", "key", "has_line"),
    [
        ("key ...string", "sku", False),
        ("key string", "join(a,\nsku)", False),
        ("key string, more ...Option", "sku", True),
    ],
)
def test_release_is_only_described_if_its_key_cannot_be_printed(parameters, key, has_line):
    helper = KEYED.replace("Unlock(key string)", f"Unlock({parameters})")
    body = go(
        """
        $lock_sku
        if err := save(ctx); err != nil {
            return err // early
        }
        l.Unlock(sku)
        return g()
        """,
        lock_sku=LOCK_SKU.replace("sku", key),
    )

    assert callers_fix(body, helper).startswith("Add `") is has_line


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (
            """
            s, err := concurrency.NewSession(c)
            if err != nil {
                return err
            } // checked
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            c.Put(ctx, key, x, clientv3.WithLease(s.Lease()))
            """,
            "Add `m.Unlock(",
        ),
        (
            """
            if g() {
                s, err := concurrency.NewSession(c)
                if err != nil {
                    return err
                } // checked
                m := concurrency.NewMutex(s, x)
                if err := m.Lock(ctx); err != nil {
                    return err // failed
                } // locked
            }
            """,
            "Release the lock after its last use",
        ),
    ],
    ids=["registration", "out of scope"],
)
def test_function_that_parks_closes_only_a_session_in_scope_that_serves_nothing_else(
    body, expected
):
    code = go(
        """
        $body
        select {}
        """,
        body=body,
    )
    body = code.replace("return err", "log.Fatal(err)")

    assert fix_of(body, "func main()").startswith(expected)


@pytest.mark.parametrize(
    ("path", "has_line"), [("google.golang.org/grpc/status", True), ("shop/status", False)]
)
def test_release_precedes_a_call_only_into_a_known_library(path, has_line):
    rest = """
        if g() {
            return status.Error(code, x)
        }
        m.Unlock(bg)
        return g()
    """

    (finding,) = lint(caller(f"{LOCK}\n{rest}"), HEAD.replace('"os"', f'"{path}"'))

    assert format_fix(finding).startswith("Add `") is has_line


@pytest.mark.parametrize("orphan", ["s.Orphan()", "keep(s)"])
def test_session_that_is_orphaned_to_keep_its_lock_is_closed_on_the_error_paths(orphan):
    keep = """
        }
        func keep(s *concurrency.Session) {
            s.Orphan()
    """

    body = go(
        """
        s, err := concurrency.NewSession(c)
        if err != nil {
            return err
        } // checked
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        if err := save(ctx); err != nil {
            return err // early
        }
        $orphan
        return nil
        $keep
        """,
        orphan=orphan,
        keep=keep,
    )
    fix = fix_of(body)

    assert fix.startswith("Add `s.Close()` before lines <failed> and <early>. Do not defer")


@pytest.mark.parametrize(
    ("go", "context"),
    [("1.19", "Background()"), ("1.20.3", "Background()"), ("1.21", "WithoutCancel(r.Context())")],
)
def test_canceled_release_gets_a_context_that_its_go_release_has(go, context):
    code = caller(
        """
        m := concurrency.NewMutex(s, x)
        if err := m.Lock(ctx); err != nil {
            return err // failed
        } // locked
        return m.Unlock(r.Context())
        """,
        "func f(r *http.Request) error",
    )
    go_mod = Source("go.mod", f"module shop\n\ngo {go}\n".encode(), is_reported=False)

    (finding,) = lint_sources([go_mod, Source("a.go", (HEAD + code).encode())]).findings

    assert f"context.WithTimeout(context.{context}, " in format_fix(finding)


REQUEST_LOCK = "m := concurrency.NewMutex(shared, x)\n" + LOCK.partition("x)")[2]
TIMED = (
    "releasing, stop := context.WithTimeout(context.WithoutCancel(r.Context()), 10*time.Second);"
    " defer stop();"
)


@pytest.mark.parametrize(
    ("release", "code"),
    [
        ("defer m.Unlock(r.Context())", f"defer func() {{ {TIMED} m.Unlock(releasing) }}()"),
        ("m.Unlock(r.Context())", f"func() {{ {TIMED} m.Unlock(releasing) }}()"),
        ("_ = m.Unlock(r.Context())", f"func() error {{ {TIMED} return m.Unlock(releasing) }}()"),
    ],
)
def test_canceled_release_gets_code_that_starts_a_timeout_at_the_release(release, code):
    def fixes(release):
        body = f"{REQUEST_LOCK}{release}\nreturn nil"
        return [*map(format_fix, lint(caller(body, "func f(r *http.Request) error")))]

    (fix,) = fixes(release)
    *_, old, new = re.findall("`(.*?)`", fix)

    assert (new, fixes(release.replace(old, new))) == (code, [])


def test_deferred_release_gets_no_literal_that_would_unlock_another_lock():
    body = f"{REQUEST_LOCK}defer m.Unlock(r.Context())\nm = other\nreturn nil"

    findings = lint(caller(body, "func f(r *http.Request) error"))

    (finding,) = (one for one in findings if one.rule == "canceled-release")
    assert finding.fix.code == ()
    assert "inside the deferred function" in format_fix(finding)


@pytest.mark.parametrize(
    ("loop", "close", "leaks"),
    [
        ("i := 0; i < n; i++", "defer s.Close()", False),
        ("range n", "defer s.Close()", False),
        ("range n", "", True),
        ("range jobs", "defer s.Close()", True),
        ("", "defer s.Close()", True),
    ],
)
def test_pool_may_have_a_session_for_each_worker_and_is_never_told_to_share(loop, close, leaks):
    worker = """
        go func() {
            m := concurrency.NewMutex(s, x)
            if err := m.Lock(ctx); err != nil {
                return err // failed
            } // locked
            defer m.Unlock(bg)
            g()
        }()
    """
    body = go(
        """
        for $loop {
            s, err := concurrency.NewSession(c)
            if err != nil {
                return err
            } // checked
            $close
            $worker
        }
        wg.Wait()
        return nil
        """,
        loop=loop,
        close=close,
        worker=worker,
    )

    fixes = map(format_fix, lint(caller(body, "func run(n int, jobs <-chan Job) error")))

    assert list(fixes) == ["Close each session after its last use, on every path."] * leaks
