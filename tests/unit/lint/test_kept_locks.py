"""A fix never releases, without a condition, a lock that its function may mean to keep."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.messages import format_fix
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_module import HANDLE, caller, lint_module
from tests.support.lint.go_source import OPEN, go, lint

CONDITION = "If the lock should end with "
NEW_MUTEX = 'm := concurrency.NewMutex(s, "/x")'
WORKER = "type worker struct{ m *concurrency.Mutex }\nfunc (w *worker) stop() { w.m.Unlock(bg) }\n"


def go_function(setup, *, on_error="m.Unlock(context.Background())", on_success=""):
    return go(
        """
        func (w *worker) prepare(ctx context.Context, c *clientv3.Client) error {
            $setup
            if err := m.Lock(ctx); err != nil {
                return err
            }
            if err := warm(); err != nil {
                $on_error
                return err
            }
            $on_success
            return nil
        }
        """,
        setup=setup,
        on_error=on_error,
        on_success=on_success,
    )


@pytest.mark.parametrize("setup", [NEW_MUTEX, OPEN + NEW_MUTEX], ids=["shared", "own session"])
def test_go_lock_that_is_released_only_on_errors_gets_a_conditional_fix(setup):
    (finding,) = lint(go_function(setup))

    assert finding.fix.text.startswith(f"{CONDITION}prepare, add `defer ")
    assert finding.fix.single_line is None


def test_go_helper_that_is_released_only_on_errors_gets_a_conditional_fix():
    body = """
        held, err := locks.Acquire(ctx, sku)
        if err != nil { return err }
        if err := warm(); err != nil {
            held.Release()
            return err
        }
        return nil
    """

    (finding,) = lint_module(HANDLE, caller(body)).findings

    assert finding.fix.text.startswith(f"{CONDITION}reserve, ")


@pytest.mark.parametrize("setup", [NEW_MUTEX, "m := w.m"])
def test_go_lock_that_is_released_on_success_gets_a_plain_fix(setup):
    code = go_function(setup, on_error="", on_success="m.Unlock(context.Background())")

    (finding,) = lint(WORKER + code)

    assert finding.fix.text.startswith("Add `defer m.Unlock(")


def test_go_lock_that_another_method_releases_gets_no_fix():
    assert lint(WORKER + go_function("m := w.m")) == []


START = """
import etcd3
client = etcd3.client()
lock = None

def start():
    global lock
    lock = client.lock("leader")
    if not lock.acquire():
        return
    warm()
"""
ON_FAILURE = (
    "    try:\n        load()\n    except OSError:\n        lock.release()\n        raise\n"
)
STOP = "\ndef stop():\n    lock.release()\n"


def python_fixes(code):
    return [format_fix(found) for found in lint_sources([Source("a.py", code.encode())]).findings]


@pytest.mark.parametrize("rest", ["", ON_FAILURE])
@pytest.mark.parametrize(
    "stop",
    [
        STOP,
        "\ndef stop():\n    global lock\n    if lock:\n        lock.release()\n    lock = None\n",
        "\ndef stop():\n    lock.lease.revoke()\n",
        "\nstart()\nserve()\nlock.release()\n",
    ],
)
def test_python_global_that_other_code_releases_gets_no_fix(rest, stop):
    assert python_fixes(START + rest + stop) == []


def test_python_nonlocal_that_another_closure_releases_gets_no_fix():
    code = (START + STOP).replace("global", "nonlocal").replace("\n", "\n    ")

    assert python_fixes(f"def make():{code}") == []


@pytest.mark.parametrize(
    "code",
    [
        START,
        START + "\ndef stop(lock):\n    lock.release()\n",
        START + "\ndef stop():\n    lock = make()\n    lock.release()\n",
        START.replace("    global lock\n", "") + ON_FAILURE + STOP,
    ],
    ids=["no release", "a parameter's", "a local's", "local that is released on failure"],
)
def test_python_lock_that_may_be_kept_gets_a_conditional_fix(code):
    assert python_fixes(code) == [f"{CONDITION}start, release the lock in a `finally` block."]


@pytest.mark.parametrize(
    "code",
    [START + "    lock.release()\n" + STOP, START.replace("    global lock\n", "") + STOP],
    ids=["global that is released on success", "local"],
)
def test_python_lock_that_ends_with_its_function_gets_a_plain_fix(code):
    assert python_fixes(code) == ["Release the lock in a `finally` block."]
