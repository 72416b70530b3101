"""Many consecutive checks: healthy clients produce no finding, and a session leak does."""

import contextlib
import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.commands.check import Checked, Checker
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, LockClientProcess, eventually, python_lock

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(300)]

TTL_S = 3
POOL = 5
SOAK_S = 25.0
MIN_CHECKS = 11
"""The minimum number of checks, even if a busy machine needs longer than SOAK_S."""
EXPIRES_TIMEOUT_S = 3.0
"""etcd looks for expired leases twice a second."""
LIMIT = "--max-hold=20s"


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """A checker for this test's prefix and all leases of the shared etcd."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


def test_healthy_clients_never_produce_a_finding(
    checker: Checker, go: GoClient, etcd: EtcdServer
) -> None:
    """
    The pool's sessions unlock one after another, so each check sees more keyless leases.

    That is not a session leak, because none of the leases is new.
    """
    results: list[Checked] = []
    job = checker.prefix + b"job"
    brief = {"hold": "1s", "pause": "500ms", "session_per_lock": True}
    with contextlib.ExitStack() as clients:

        def start(command: str, name: bytes = b"", **flags: object) -> LockClientProcess:
            return clients.enter_context(go.start(command, name, ttl=TTL_S, **flags))

        others = [
            (start("work", job, **brief), "locked", 1),
            (start("pool", n=3), "session", 3),
            (start("elect", checker.prefix + b"leader", n=2), "leader", 1),
        ]
        for worker in range(POOL):
            start("work", b"%s-%d" % (job, worker), hold="6s", pause="6s").wait_for("locked")
            time.sleep(1.0)
        for client, event, count in others:
            client.wait_for(event, count)
        checker.start_history()
        until = time.monotonic() + SOAK_S
        while time.monotonic() < until or len(results) < MIN_CHECKS:
            with python_lock(etcd.address, f"soak-{len(results)}", ttl=TTL_S) as python:
                python.wait_for("locked")
                results.append(checker.here(LIMIT))
            time.sleep(0.3)

    assert [result.stdout for result in results if result.status] == []
    assert not any("Resolved" in result.stdout for result in results)


def test_session_leak_lists_only_new_sessions_and_resolves_when_process_stops(
    checker: Checker, go: GoClient
) -> None:
    with go.start("pool", ttl=TTL_S, n=4) as pool:
        pool.wait_for("session", 4)
        checker.here(LIMIT)
        with go.start("requests", checker.prefix + b"orders", ttl=TTL_S, rate=2) as requests:
            leaked = eventually(lambda: finding(check_after_renewal(checker)), within_s=60)
            pooled = {event["lease"] for event in pool.events}

            assert (leaked["verdict"], leaked["confidence"]) == ("leaked-session", "likely")
            assert len(leaked["leases"]) >= 3
            assert not pooled & set(leaked["leases"])
            requests.stop()
        time.sleep(TTL_S + EXPIRES_TIMEOUT_S)
        after = json.loads(checker.here(LIMIT, "--format=json").stdout)

    assert (after["findings"], [resolved["verdict"] for resolved in after["gone"]]) == (
        [],
        ["leaked-session"],
    )


def check_after_renewal(checker: Checker) -> Checked:
    """Wait long enough for leases to be renewed, then check."""
    time.sleep(TTL_S / 2)
    return checker.here(LIMIT, "--format=json")


def finding(checked: Checked) -> dict[str, Any]:
    """Return the first finding of a check, or an empty dict."""
    findings = json.loads(checked.stdout)["findings"]
    return dict(findings[0]) if findings else {}
