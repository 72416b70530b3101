"""Scans of sessions whose attempt on a lock gave up: left open, closed, or of a pool."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.keys import AbandonedSessions, ReplacedSessions
from lockdoctor.locks.leases import LeaseId
from lockdoctor.model.verdict import Confidence, Verdict, VerdictKind
from tests.support.fakes.cluster import START, FakeCluster
from tests.unit.scan.test_single_scan import cluster_now, leak, lock, scanned


def attempt(
    cluster: FakeCluster,
    after_s: float,
    then: Callable[[FakeCluster, LeaseId], object] = lambda *_: None,
) -> LeaseId:
    """Wait for the lock on a new session, give up, and do something with the session."""
    lease_id = cluster.session(10)
    key = lock(cluster, b"/l/orders", lease_id)
    cluster.at(cluster_now(cluster) + after_s, partial(cluster.delete, key))
    cluster.at(cluster_now(cluster) + after_s, lambda: then(cluster, lease_id))
    return lease_id


def leaks(report: Report) -> list[Verdict]:
    """What was said of leaked sessions."""
    return [each for each in report.findings if each.kind is VerdictKind.LEAKED_SESSION]


def test_a_waiter_that_gives_up_and_is_renewed_is_a_leak_in_one_run() -> None:
    """Not one of them is new in this run. Fault B6."""
    left: list[LeaseId] = []

    def waiters(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        left.extend(attempt(cluster, 3.0 + n) for n in range(3))

    (verdict,) = leaks(scanned(waiters))

    assert verdict.confidence is Confidence.LIKELY
    assert verdict.leases == tuple(sorted(left))
    assert AbandonedSessions(3) in verdict.evidence


def test_a_leak_beside_a_healthy_pool_is_found() -> None:
    """A request a second gives up after 3 s and leaves its session open. Fault B6."""

    def requests(cluster: FakeCluster) -> None:
        for n in range(5):
            session = cluster.session(10)
            cluster.at(START + 4 + n, partial(lock, cluster, b"/l/pool%d" % n, session))
            cluster.at(START + 4.2 + n, partial(cluster.delete, b"/l/pool%d/%x" % (n, session)))
        leak(cluster, ttl_s=10)
        for n in range(60):
            cluster.at(START + n, lambda: attempt(cluster, 3.0))

    report = scanned(requests)
    (verdict,) = leaks(report)

    assert len(verdict.leases) >= 3
    assert report.watched_s < 40


def test_sessions_whose_key_was_written_again_are_a_leak() -> None:
    """Each write is on a new lease, and the old ones are renewed on. Fault B19."""

    def beat(cluster: FakeCluster) -> None:
        for n in range(60):
            cluster.at(
                START + n / 2, lambda: cluster.put(b"/l/beat", b"1", lease_id=cluster.session(10))
            )
        cluster._clock.advance(5.0)

    (verdict,) = leaks(scanned(beat))

    assert verdict.confidence is Confidence.LIKELY
    assert ReplacedSessions(len(verdict.leases)) in verdict.evidence


@pytest.mark.parametrize("after_s", [0.2, 3.0])
def test_an_attempt_that_closes_its_session_is_no_leak(after_s: float) -> None:
    """Its lease ends with it."""

    def closing(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        for _ in range(5):
            attempt(cluster, after_s, lambda cluster, lease_id: cluster.revoke(lease_id))

    assert leaks(scanned(closing)) == []


def test_a_client_that_only_tries_keeps_its_session() -> None:
    """TryLock leaves at once: a session that is used again and again is no leak."""

    def trying(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        session = cluster.session(10)
        for n in range(1, 8):
            cluster.at(START + n, partial(lock, cluster, b"/l/orders", session))
            cluster.at(START + n + 0.1, partial(cluster.delete, b"/l/orders/%x" % session))

    assert leaks(scanned(trying)) == []


def test_a_pooled_session_that_gets_its_next_lock_is_no_leak() -> None:
    """It gave up once, and holds another lock afterwards."""

    def pooled(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        session = attempt(cluster, 2.0)
        cluster.at(START + 3.0, partial(lock, cluster, b"/l/free", session))
        cluster.at(START + 4.0, partial(cluster.delete, b"/l/free/%x" % session))

    assert leaks(scanned(pooled)) == []
