"""The fix depends on who owns the session, and is a description wherever a line could do harm."""

import re

import pytest

from lockdoctor.lint.messages import format_fix
from tests.support.lint.go_module import (
    APP_HEAD,
    HANDLE,
    LOCKS_HEAD,
    OBJECT,
    UNLOCK_FUNCTION,
    caller,
    lint_module,
)
from tests.support.lint.go_source import HEAD, lint

OPEN = "s, err := concurrency.NewSession(c) | if err != nil { | return err | } // checked"
LOCK = (
    "m := concurrency.NewMutex(s, x) | "
    "if err := m.Lock(ctx); err != nil { | return err // failed | } // locked"
)
LOCKED_FIRST = "m := concurrency.NewMutex(s, x) | if m.Lock(ctx) == nil { | return nil | }"
ACQUIRE = "lk, err := locks.Acquire(ctx, sku) | if err != nil { | return err | } // locked"
FAIL = "if err := save(ctx); err != nil { | return err // early | }"


def label_lines(finding, source):
    """Return a finding's fix, with each line number replaced by the comment on that line."""
    lines = source.split("\n")
    return re.sub(
        r"(?<=line )\d+|(?<=lines )\d+|(?<=\d and )\d+",
        lambda match: f"<{lines[int(match[0]) - 1].partition('// ')[2]}>",
        format_fix(finding),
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
        "if err != nil { | if isFatal(err) { | } | return err | } // checked",
        "if err != nil { return err } // checked",
        "require.NoError(t, err) // checked",
    ],
)
def test_session_that_stays_in_its_function_gets_a_defer_after_the_error_check(check):
    body = (
        f"s, err := concurrency.NewSession(c) | {check} | "
        f"{LOCK} | defer m.Unlock(bg) | return save(ctx)"
    )

    assert fix_of(body) == "Add `defer s.Close()` after line <checked>."


@pytest.mark.parametrize(
    ("rest", "name"),
    [
        (f"{LOCK} | return nil", "reserve"),
        (f"{LOCKED_FIRST} | s.Close() | return errBusy", "grab"),
        (f"{LOCK} | return save(ctx)", "acquireStock"),
        (f"{LOCK} | go save(ctx) | return nil", "reserve"),
        (f"{LOCK} | k.m = m | return save(ctx)", "reserve"),
        (f"{LOCK} | go func() {{ g(); m.Unlock(bg) }}() | return nil", "reserve"),
        ("k.m = concurrency.NewMutex(s, x) | return g()", "reserve"),
        (f"k.job = func() error {{ | {LOCK} | return m.Unlock(bg) | }} | return g()", "reserve"),
        ("c.Put(ctx, key, x, clientv3.WithLease(s.Lease())) | return g()", "reserve"),
        (
            "e := concurrency.NewElection(s, x) | err = e.Campaign(ctx, x) | CHECK | return g()",
            "run",
        ),
    ],
)
def test_session_that_may_outlive_its_function_never_gets_a_defer(rest, name):
    code = caller(f"{OPEN} | {rest}", f"func {name}(ctx context.Context) error")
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
    body = f"{LOCK.replace('(s,', '(k.session,')} | {FAIL} | m.Unlock(ctx) // late | return nil"

    assert fix_of(body) == (
        "Add `defer m.Unlock(context.WithoutCancel(ctx))` after line <locked>, "
        "and remove line <late>."
    )


def test_function_that_parks_closes_before_it_parks():
    body = f"{OPEN} | {LOCK} | save(ctx) // done | select {{}}".replace(
        "return err", "log.Fatal(err)"
    )

    assert fix_of(body, "func main()").startswith("Add `s.Close()` after line <done>.")


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        (
            f"{FAIL} | lk.Release() // late | return nil",
            "Add `defer lk.Release()` after line <locked>, and remove line <late>.",
        ),
        (
            f"{FAIL} | defer lk.Release() // late | return g()",
            "Add `defer lk.Release()` after line <locked>, and remove line <late>.",
        ),
        (
            f"{FAIL} | return lk.Release() // late",
            (
                "Add `defer lk.Release()` after line <locked>, "
                "and replace line <late> with `return nil`."
            ),
        ),
        (
            f"{FAIL} | lk.Release() | return lockAgain(ctx)",
            "Add `lk.Release()` before line <early>.",
        ),
        (
            f"{FAIL} | go finish(func() {{ lk.Release() }}) | return nil",
            "Add `lk.Release()` before line <early>.",
        ),
        (f"{FAIL} | k.held = lk | return nil", "Add `lk.Release()` before line <early>."),
        (
            "if g() { | return save(ctx) // works | } | lk.Release() | return lockAgain(ctx)",
            "Release the lock after its last use, on each path to line <works>.",
        ),
        (
            (
                "if g() { | lk.Release() | } | if g() { | "
                "return errBusy // both | } | lk.Release() | return g()"
            ),
            "Release the lock after its last use, on each path to line <both>.",
        ),
        (
            "if g() { return errBusy } // inline | lk.Release() | return g()",
            "Release the lock after its last use, on each path to line <inline>.",
        ),
        (
            (
                "go save(ctx) | if g() { | return errBusy // early | "
                "} | wait() | lk.Release() | return nil"
            ),
            "Release the lock after its last use, on each path to line <early>.",
        ),
    ],
)
def test_handle_is_released_once_and_after_the_work(rest, expected):
    assert callers_fix(f"{ACQUIRE} | {rest}") == expected


def test_shared_session_that_a_helper_returns_is_never_closed():
    helper = (
        "func Acquire(ctx C, name string) (*concurrency.Session, *concurrency.Mutex, error) {\n"
        "m := concurrency.NewMutex(shared, name)\nerr := m.Lock(ctx)\nreturn shared, m, err\n}\n"
    )
    body = f"{ACQUIRE.replace('lk,', 's, m,')} | {FAIL} | m.Unlock(bg) | return g(s)"

    assert callers_fix(body, helper).startswith("Add `m.Unlock(")


def test_release_in_a_loop_is_not_deferred():
    body = f"for range skus {{ | {ACQUIRE} | {FAIL} | lk.Release() | }} | return nil"

    assert callers_fix(body) == "Add `lk.Release()` before line <early>."


def test_release_gets_the_arguments_that_it_declares():
    body = (
        "m := locks.New(sku) | if err := m.Lock(ctx); err != nil { | "
        f"return err | }} | {FAIL} | m.Unlock(bg) | return g()"
    )

    assert (
        callers_fix(body, OBJECT)
        == "Add `m.Unlock(context.WithoutCancel(ctx))` before line <early>."
    )
