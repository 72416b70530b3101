"""Tests for sessions that gave up on a lock and were then leaked, closed or reused."""

from collections.abc import Callable
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import AbandonedSessions, ReplacedSessions
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Verdict, VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import REQUEST, cluster_now, leak, lock, scanned


def attempt(
    cluster: FakeCluster,
    after_s: float,
    then: Callable[[FakeCluster, LeaseId], object] = lambda *_: None,
) -> LeaseId:
    """Queue a new session, give up after `after_s` seconds, then call `then` on it."""
    lease_id = cluster.session(10)
    key = lock(cluster, b"/l/orders", lease_id)
    cluster.at(cluster_now(cluster) + after_s, partial(cluster.delete, key))
    cluster.at(cluster_now(cluster) + after_s, lambda: then(cluster, lease_id))
    return lease_id


def leaks(report: Report) -> list[Verdict]:
    """Return the leaked-session findings."""
    return [finding for finding in report.findings if finding.kind is VerdictKind.LEAKED_SESSION]


def test_waiters_that_give_up_and_keep_renewing_are_a_session_leak() -> None:
    """All of the sessions arrive at once, so growth cannot be the evidence."""
    left: list[LeaseId] = []

    def waiters(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        cluster.at(START + 1, lambda: left.extend(attempt(cluster, 3.0 + n) for n in range(3)))

    (verdict,) = leaks(scanned(waiters))

    assert verdict.confidence is Confidence.LIKELY
    assert verdict.leases == tuple(sorted(left))
    assert AbandonedSessions(3) in verdict.evidence


def test_older_sessions_that_give_up_and_rest_are_not_a_leak() -> None:
    """Each may be the one session of a replica, which tries again after the scan."""

    def replicas(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        for n in range(3):
            attempt(cluster, 3.0 + n)

    assert leaks(scanned(replicas)) == []


def test_new_sessions_that_give_up_and_try_again_are_not_a_leak() -> None:

    def deploy(cluster: FakeCluster) -> None:
        def retry(cluster: FakeCluster, session: LeaseId) -> None:
            key = lock(cluster, b"/l/orders", session)
            cluster.at(cluster_now(cluster) + 1.0, partial(cluster.delete, key))

        leak(cluster, ttl_s=10)
        cluster.at(START + 1, lambda: [attempt(cluster, 1.0, retry) for _ in range(3)])

    assert leaks(scanned(deploy)) == []


@pytest.mark.parametrize("limits", [Limits(pile_up=5), Limits(max_idle_session_s=8.0)])
@pytest.mark.parametrize("is_used", [False, True])
def test_pooled_sessions_are_idle_only_if_the_watch_saw_no_key_either(
    limits: Limits, *, is_used: bool
) -> None:
    """No sample meets one of these brief holds."""

    def pool(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=15)
        for session in (cluster.session(10) for _ in range(5)):
            for at in (START + 0.37 + 4 * n for n in range(15 if is_used else 0)):
                cluster.at(at, partial(lock, cluster, b"/l/pool", session))
                cluster.at(at + 0.01, partial(cluster.delete, b"/l/pool/%x" % session))

    report = scanned(pool, replace(REQUEST, policy=Policy(overrides=limits)))

    assert [len(verdict.leases) for verdict in report.session_verdicts] == ([] if is_used else [5])


def test_session_leak_is_found_next_to_healthy_pool() -> None:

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


def test_renewed_sessions_replaced_by_key_rewrites_are_a_leak() -> None:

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
def test_waiter_that_closes_its_session_is_not_a_leak(after_s: float) -> None:

    def closing(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        for _ in range(5):
            attempt(cluster, after_s, lambda cluster, lease_id: cluster.revoke(lease_id))

    assert leaks(scanned(closing)) == []


def test_session_reused_for_trylock_is_not_a_leak() -> None:

    def trying(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        session = cluster.session(10)
        for n in range(1, 8):
            cluster.at(START + n, partial(lock, cluster, b"/l/orders", session))
            cluster.at(START + n + 0.1, partial(cluster.delete, b"/l/orders/%x" % session))

    assert leaks(scanned(trying)) == []


def test_pooled_session_that_acquires_another_lock_is_not_a_leak() -> None:

    def pooled(cluster: FakeCluster) -> None:
        leak(cluster, ttl_s=10)
        session = attempt(cluster, 2.0)
        cluster.at(START + 3.0, partial(lock, cluster, b"/l/free", session))
        cluster.at(START + 4.0, partial(cluster.delete, b"/l/free/%x" % session))

    assert leaks(scanned(pooled)) == []
