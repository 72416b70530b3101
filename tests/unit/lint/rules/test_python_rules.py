"""The lint rules for Python's etcd clients, and their near misses."""

from __future__ import annotations

import pytest

from lockdoctor.lint.engine import lint_sources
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
