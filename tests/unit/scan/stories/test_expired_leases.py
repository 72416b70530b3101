"""Tests for overdue, dangling and ghost leases, and for normal churn that resembles them."""

from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import OtherKeys
from lockdoctor.core.evidence.queue import PossibleAbandonedKey
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from tests.support.effort import examples
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.scans import REQUEST, scanned

ANOMALIES = {VerdictKind.OVERDUE, VerdictKind.DANGLING, VerdictKind.GHOST_LEASE}


def contend(cluster: FakeCluster, name: bytes, lease_id: LeaseId) -> LeaseId:
    """Queue a lease for a lock."""
    cluster.put(name + b"/%x" % lease_id, lease_id=lease_id)
    return lease_id


def test_lease_etcd_fails_to_revoke_is_overdue_and_critical_with_waiters() -> None:

    def setup(cluster: FakeCluster) -> None:
        cluster.is_unable_to_revoke = True
        contend(cluster, b"/l/a", cluster.grant(6))
        contend(cluster, b"/l/b", cluster.grant(6))
        contend(cluster, b"/l/b", cluster.session(6))

    report = scanned(setup)

    assert [(f.kind, f.severity) for f in report.findings] == [
        (VerdictKind.OVERDUE, Severity.CRITICAL),
        (VerdictKind.OVERDUE, Severity.WARNING),
    ]
    assert report.watched_s < 20.0


def test_overdue_keyless_leases_are_one_finding() -> None:

    def setup(cluster: FakeCluster) -> None:
        cluster.is_unable_to_revoke = True
        for _ in range(5):
            cluster.grant(6)
        cluster._clock.advance(8.0)

    (finding,) = scanned(setup).findings

    assert (finding.kind, len(finding.leases)) == (VerdictKind.OVERDUE, 5)


def test_holder_or_waiter_key_with_missing_lease_is_dangling() -> None:

    def setup(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/a", cluster.session(60))
        for name in (b"/l/a", b"/l/b"):
            cluster.lose(contend(cluster, name, cluster.grant(60)))

    report = scanned(setup)

    dangling = {f.key for f in report.findings if f.kind is VerdictKind.DANGLING}
    assert dangling == {b"/l/a/1001", b"/l/b/1002"}


def test_listed_lease_that_cannot_be_looked_up_is_a_ghost() -> None:
    ghosts = {LeaseId(7), LeaseId(8)}
    (finding,) = scanned(lambda cluster: cluster.ghosts.update(ghosts)).findings

    assert (finding.kind, set(finding.leases)) == (VerdictKind.GHOST_LEASE, ghosts)


def test_zero_window_reports_no_ghost_or_dangling_lease() -> None:

    def setup(cluster: FakeCluster) -> None:
        cluster.ghosts.add(LeaseId(7))
        cluster.lose(contend(cluster, b"/l/a", cluster.grant(60)))

    assert scanned(setup, replace(REQUEST, window_s=0.0)).findings == ()


def test_lease_with_key_outside_prefix_is_reported_as_shared() -> None:

    def setup(cluster: FakeCluster) -> None:
        lease = contend(cluster, b"/l/a", cluster.session(60))
        cluster.put(b"/elsewhere", lease_id=lease)
        contend(cluster, b"/l/a", cluster.session(60))

    (lock,) = scanned(setup).all_locks

    assert [v.kind for v in lock.verdicts] == [VerdictKind.SUSPECTED_LEAK, VerdictKind.SHARED_LEASE]
    assert OtherKeys(count=1, keys=(b"/elsewhere",)) in lock.verdict.evidence


@pytest.mark.parametrize("closes", [True, False])
def test_only_waiter_that_leaves_session_open_suggests_abandoned_key(closes: bool) -> None:  # noqa: FBT001

    def setup(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/a", cluster.session(60))
        cluster.at(START + 3, lambda: attempt(cluster))

    def attempt(cluster: FakeCluster) -> None:
        lease = contend(cluster, b"/l/a", cluster.session(6))
        cluster.at(START + 8, lambda: cluster.delete(b"/l/a/%x" % lease))
        if closes:
            cluster.at(START + 8.1, lambda: cluster.revoke(lease))

    evidence = scanned(setup).all_locks[0].verdict.evidence
    signs = [item for item in evidence if isinstance(item, PossibleAbandonedKey)]

    assert signs == ([] if closes else [PossibleAbandonedKey(1, gave_up_elsewhere=False)])


SPANS = st.tuples(st.floats(0.0, 50.0), st.floats(0.0, 15.0), st.sampled_from(["close", "crash"]))


@examples(40)
@given(spans=st.lists(SPANS, max_size=25), lag_s=st.floats(0.0, 4.0), sessions=st.booleans())
def test_churn_with_lagging_lease_list_reports_no_anomaly(
    spans: list[tuple[float, float, str]],
    lag_s: float,
    sessions: bool,  # noqa: FBT001
) -> None:

    def setup(cluster: FakeCluster) -> None:
        for number, (begin, length, end) in enumerate(spans):
            cluster.at(START + begin, partial(live, cluster, number, length, end))

    def live(cluster: FakeCluster, number: int, length: float, end: str) -> None:
        lease = contend(cluster, b"/l/%d" % (number % 4), cluster.session(3))
        ends_at = cluster.now + length
        if end == "crash":
            cluster.at(ends_at, lambda: cluster.stop_renewing(lease))
            return
        cluster.at(ends_at, lambda: cluster.revoke(lease))
        cluster.at(ends_at, lambda: cluster.ghosts.add(lease))
        cluster.at(ends_at + lag_s, lambda: cluster.ghosts.discard(lease))

    report = scanned(setup, replace(REQUEST, scans_sessions=sessions))

    assert not {finding.kind for finding in report.findings} & ANOMALIES
    assert report.watched_s < 66.0


def test_sampler_stops_at_deadline_with_lease_still_unconfirmed() -> None:

    async def scenario() -> None:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        lease_id = cluster.session(12)
        sampler = LeaseSampler(cluster, clock, StopRequest(), until=clock.now() + 20.0)
        await sampler.list_leases()
        cluster.revoke(lease_id)

        async def stand_still() -> None:
            if sampler.samples:
                clock.advance(30.0)

        await sampler.run(stand_still)

    run(scenario())
