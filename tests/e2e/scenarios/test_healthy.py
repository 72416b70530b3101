"""Well-behaved lock clients never produce a finding."""

import asyncio
from contextlib import ExitStack

import pytest

from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan as scan_locks
from tests.support.commands.scan import scan
from tests.support.etcd.connections import connected
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

TTL_S = 3


def test_workers_session_pool_and_election_have_no_findings(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    fast_worker = {"ttl": TTL_S, "n": 2, "hold": "200ms", "pause": "100ms"}
    with (
        go.start("work", prefix + b"a", **fast_worker) as shared_session,
        go.start("work", prefix + b"b", **fast_worker, session_per_lock=True) as session_per_lock,
        go.start("pool", ttl=TTL_S, n=5) as pool,
        go.start("elect", prefix + b"leader", ttl=TTL_S, n=3) as election,
    ):
        shared_session.wait_for("locked")
        session_per_lock.wait_for("locked")
        pool.wait_for("session", 5)
        (leader,) = election.wait_for("leader")
        election.wait_for("session", 3)
        result = scan(etcd.endpoint, prefix)

        assert (result.status, result.findings) == (0, [])
        assert result.verdicts[prefix + b"leader"] == "healthy"
        assert result.lock(prefix + b"leader")["holder"]["lease"] == leader["lease"]
        assert len(result.lock(prefix + b"leader")["waiters"]) == 2
        assert len(result.document["sessions"]) >= 5


@pytest.mark.slow
def test_election_stays_healthy_after_leader_crash(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"leader"
    with ExitStack() as running:
        crash = running.enter_context(go.start("elect", name, ttl=TTL_S))
        crash.wait_for("leader")
        successor = running.enter_context(go.start("elect", name, ttl=TTL_S))
        successor.wait_for("session")
        crash.kill()
        (leader,) = successor.wait_for("leader")
        result = scan(etcd.endpoint, prefix)

        assert (result.status, result.verdicts) == (0, {name: "healthy"})
        assert result.lock(name)["holder"]["lease"] == leader["lease"]


@pytest.mark.slow
def test_twenty_scans_of_fifty_busy_workers_have_no_findings(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    fast_worker = {"ttl": TTL_S, "n": 25, "locks": 5, "hold": "20ms", "pause": "50ms"}
    with (
        go.start("work", prefix + b"a", **fast_worker) as shared_session,
        go.start("work", prefix + b"b", **fast_worker, session_per_lock=True) as session_per_lock,
    ):
        shared_session.wait_for("locked", 25)
        session_per_lock.wait_for("locked", 25)

        reports = [
            report for _ in range(4) for report in asyncio.run(_five_scans(etcd.endpoint, prefix))
        ]

    assert [report.findings for report in reports] == [()] * 20
    assert all(report.all_locks and report.interrupted is None for report in reports)


async def _five_scans(endpoint: str, prefix: bytes) -> list[Report]:
    """Run five scans concurrently, each on its own connection."""
    request = ScanRequest(prefixes=(prefix,), policy=Policy(), window_s=3.0, scans_sessions=True)

    async def one() -> Report:
        async with connected(endpoint) as cluster:
            return await scan_locks(request, ScanEnvironment(cluster, SystemClock()))

    return await asyncio.gather(*(one() for _ in range(5)))
