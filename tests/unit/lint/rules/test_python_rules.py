"""The lint rules for Python's etcd clients, and their near misses."""

import textwrap
import time

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import Role
from lockdoctor.lint.source_files import Source

PYTHON = "import etcd3\n\ndef f(client):\n    lock = client.lock('orders')\n"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("    lock.acquire()\n    g()\n", ["ignored-lock-error", "lock-not-released"]),
        (
            "    if not lock.acquire():\n        return\n    g()\n    lock.release()\n",
            ["lock-not-released"],
        ),
        (
            (
                "    if not lock.acquire():\n        return\n    try:\n        g()\n"
                "    finally:\n        lock.release()\n"
            ),
            [],
        ),
        (
            "    if lock.acquire():\n        if g():\n            return\n        lock.release()\n",
            ["lock-not-released"],
        ),
        ("    try:\n        if lock.acquire(): return g()\n    finally: lock.release()\n", []),
        ("    lock.acquire(None)\n    lock.release()\n", []),
        ("    lock.acquire(timeout=None)\n    lock.release()\n", []),
        ("    lock.acquire(5)\n    lock.release()\n", ["ignored-lock-error"]),
        ("    ok: bool = lock.acquire()\n    if not ok: return\n    lock.release()\n", []),
        ("    ok = lock.acquire()\n    return lock\n", []),
        ("    ok = lock.acquire()\n    g(lock)\n", []),
        ("    with lock:\n        g()\n", []),
        ("    with client.lock('x'):\n        g()\n", ["ignored-lock-error"]),
        ("    with client.lock('x') as held:\n        assert held.is_acquired()\n", []),
    ],
)
def test_python_acquire_without_release_or_check_is_reported(
    body: str, expected: list[str]
) -> None:
    report = lint_sources([Source("a.py", (PYTHON + body).encode())])

    assert sorted(finding.rule.value for finding in report.findings) == expected


@pytest.mark.parametrize(
    ("imports", "makes", "expected"),
    [
        ("import etcd3", "etcd3.Lock", ["lock-not-released"]),
        ("from etcd3gw.lock import Lock", "Lock", ["lock-not-released"]),
        ("from etcd3 import Lock as Mutex", "Mutex", ["lock-not-released"]),
        ("import etcd3\nfrom threading import Lock", "Lock", []),
    ],
)
def test_python_lock_constructor_is_recognized_by_import(
    imports: str, makes: str, expected: list[str]
) -> None:
    code = f"{imports}\n\ndef f(c):\n    lock = {makes}('a')\n    if lock.acquire():\n        g()\n"
    report = lint_sources([Source("a.py", code.encode())])

    assert [finding.rule.value for finding in report.findings] == expected


@pytest.mark.parametrize("work", ["g(); lock.release()", "try: g()\n  finally: lock.release()"])
def test_annotated_lock_is_followed_like_any_other(work):
    code = f"import etcd3\nlock: etcd3.Lock = c.lock('a')\nif lock.acquire():\n  {work}\n"

    report = lint_sources([Source("a.py", code.encode())])

    assert (bool(report.findings), report.checked_calls) == ("finally" not in work, 1)


@pytest.mark.parametrize(
    ("client_file", "imports", "is_counted"),
    [
        ("app/store.py", "from app.store import client", True),
        ("app/store.py", "from . import (\n  config,\n  store,\n)", True),
        ("app/store/__init__.py", "import app.store", True),
        ("app/store.py", "from app.cache import client", False),
    ],
)
def test_lock_of_the_projects_own_client_is_counted_as_not_followed(
    client_file, imports, is_counted
):
    job = f"{imports}\nlock = client.lock('a')\nlock.acquire()\n"

    report = lint_sources([Source(client_file, b"import etcd3"), Source("job.py", job.encode())])

    assert (report.lock_calls, len(report.not_followed)) == (is_counted, is_counted)
    assert (report.findings, report.checked_calls) == ((), 0)


@pytest.mark.parametrize(
    "body",
    [
        "lock.acquire(blocking=False)\n  if not lock.acquired: return\n  lock.release()",
        "try: lock.acquire(); work(); lock.release()\n  finally: c.stop()",
    ],
)
def test_tooz_lock_is_not_judged_by_the_rules_of_other_clients(body):
    code = f"from tooz import coordination\ndef f(c):\n  lock = c.get_lock(b'a')\n  {body}\n"

    assert lint_sources([Source("a.py", code.encode())]).findings == ()


RELEASE_ON_ERROR = "try: yield\n  except {}: lock.release(); raise\n  lock.release()"
RELEASE_ON_SOME_ERRORS = (
    "try: yield\n  except Exception:\n    if fatal(): lock.release()\n    raise\n  lock.release()"
)


@pytest.mark.parametrize(
    ("decorator", "body", "is_leak"),
    [
        ("contextmanager", "yield\n  lock.release()", True),
        ("cache", "yield from rows\n  lock.release()", True),
        ("contextmanager", RELEASE_ON_ERROR.format("KeyError"), True),
        ("contextmanager", "try: yield\n  except Exception: pass\n  else: lock.release()", True),
        ("contextmanager", "try: yield\n  except Exception: pass\n  lock.release()", False),
        ("contextmanager", "try: yield\n  except KeyError: pass\n  lock.release()", True),
        ("contextmanager", "try: yield; lock.release()\n  except Exception: pass", True),
        ("contextmanager", "yield lock\n  lock.release()", True),
        ("contextmanager", "yield lock", False),
        ("cache", "yield lock\n  lock.release()", False),
        ("contextmanager", RELEASE_ON_SOME_ERRORS, True),
        ("contextmanager", RELEASE_ON_ERROR.format("Exception"), False),
        ("contextmanager", "try: yield\n  finally: lock.release()", False),
        ("contextmanager", "lock.release()\n  yield", False),
        ("pytest.fixture(scope='module')", "yield\n  lock.release()", False),
    ],
)
def test_yield_leaks_a_held_lock_unless_an_exception_releases_it(decorator, body, is_leak):
    head = f"import etcd3\n@{decorator}\ndef f(c):\n  lock = c.lock('a')\n"
    code = f"{head}  if not lock.acquire(): return\n  {body}\n"
    line_of_yield = 6

    report = lint_sources([Source("a.py", code.encode())])

    exits = [(at.place.line, at.role) for finding in report.findings for at in finding.related]
    assert exits == ([(line_of_yield, Role.RAISES)] if is_leak else [])


@pytest.mark.parametrize(
    ("imports", "lock_calls"),
    [
        ("import contextlib, etcd3", 1),
        ("import os.path as p, \\\n  etcd3gw as gw", 1),
        ("import os; from etcd3 import client", 1),
        ("try: import etcd3\nexcept ImportError: pass", 1),
        ("import contextlib, etcd3_like", 0),
        ("from backends import redis, etcd3", 0),
        ("# import etcd3", 0),
    ],
)
def test_client_is_found_anywhere_in_an_import_statement(imports, lock_calls):
    report = lint_sources([Source("a.py", f"{imports}\nlock = c.lock('a')\n".encode())])

    assert report.lock_calls == lock_calls


@pytest.mark.benchmark
@pytest.mark.parametrize("header", ["def f{n}():", "if ready:"])
def test_five_times_the_locks_in_a_file_cost_at_most_ten_times_the_cpu(header):
    job = (
        f"NAME{{n}} = 'job-{{n}}'\n{header}\n  lock{{n}} = c.lock(NAME{{n}})\n"
        "  if lock{n}.acquire():\n    try: work()\n    finally: lock{n}.release()\n"
    )

    def measure_s(lock_count):
        code = "import etcd3\n" + "".join(job.format(n=n) for n in range(lock_count))
        began = time.process_time()
        assert lint_sources([Source("a.py", code.encode())]).checked_calls == lock_count
        return time.process_time() - began

    assert min(measure_s(250) for _ in range(3)) < 10 * min(measure_s(50) for _ in range(3))


HELD = "if not lock.acquire(): return\n"


@pytest.mark.parametrize(
    ("body", "leaks", "not_followed"),
    [
        (f"{HELD}match n:\n case 1: lock.release()\n case _: lock.release()", 0, 0),
        (f"{HELD}match n:\n case 1: lock.release(); return\nlock.release()", 0, 0),
        (f"{HELD}match n:\n case 1: lock.release(); return\n case 2: pass", 1, 0),
        (f"{HELD}match n:\n case 1: return\n case _: lock.release()", 1, 0),
        ("match lock.acquire():\n case False: return\nlock.release()", 0, 1),
        ("ok = lock.acquire()\nmatch ok:\n case False: return\nlock.release()", 0, 1),
        (f"{HELD}async with n:\n if n: return\n lock.release()", 1, 0),
        (f"async for row in n:\n {HELD} try: g()\n finally: lock.release()", 0, 0),
    ],
)
def test_paths_through_match_and_async_blocks_are_followed(body, leaks, not_followed):
    code = PYTHON.replace("def ", "async def ") + textwrap.indent(body, "    ")

    report = lint_sources([Source("a.py", code.encode())])

    assert (len(report.findings), len(report.not_followed)) == (leaks, not_followed)
    assert not report.is_incomplete
