"""Tests for telling a lost lock (an expired lease) from a release or a revoke."""

from collections.abc import Callable
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import EndingDetail, HoldEnded, HoldExpired
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import REQUEST, leak, lock, scanned

SLOW = replace(REQUEST, window_s=120.0)


def stopped(cluster: FakeCluster, at_s: float = 12.0, *, waiter: bool = True) -> LeaseId:
    """Stop the holder's keepalives after `at_s` seconds so that its 15s lease expires."""
    holder = leak(cluster, ttl_s=15)
    if waiter:
        leak(cluster, ttl_s=15)
    leak(cluster, b"/l/other", ttl_s=120)  # keeps the scan watching
    cluster.at(START + at_s, lambda: cluster.stop_renewing(holder))
    return holder


def orders(report: Report) -> tuple[Verdict, ...]:
    """Return the verdicts for /l/orders."""
    return next(
        lock_report.verdicts
        for lock_report in report.all_locks
        if lock_report.lock.name == b"/l/orders"
    )


def ends(report: Report) -> set[str]:
    """Return how the holds of /l/orders ended, according to the evidence."""
    return {e.how for v in orders(report) for e in v.evidence if isinstance(e, HoldEnded)}


def lost(report: Report) -> list[Verdict]:
    """Return the lost-lock findings."""
    return [finding for finding in report.findings if finding.kind is VerdictKind.LOST_LOCK]


@pytest.mark.parametrize("waiter", [True, False])
def test_holder_that_stops_renewing_has_lost_its_lock(waiter: bool) -> None:  # noqa: FBT001
    report = scanned(lambda cluster: stopped(cluster, 5.5, waiter=waiter), SLOW)
    (verdict,) = lost(report)
    expired = next(item for item in verdict.evidence if isinstance(item, HoldExpired))

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.LIKELY)
    assert verdict in report.findings
    assert VerdictKind.HEALTHY not in {other.kind for other in orders(report)}
    assert expired.granted_s == 15
    assert START + 15 < expired.seen_at < START + 25
    assert expired.unrenewed_for_s > 6.5


@pytest.mark.parametrize(
    ("end", "how"),
    [
        (lambda cluster, holder: cluster.delete(b"/l/orders/%x" % holder), EndingDetail.DELETED),
        (lambda cluster, holder: cluster.revoke(holder), EndingDetail.REVOKED),
    ],
    ids=["released", "revoked"],
)
def test_released_or_revoked_hold_is_not_a_lost_lock(
    end: Callable[[FakeCluster, LeaseId], object], how: EndingDetail
) -> None:

    def ended(cluster: FakeCluster) -> None:
        holder = leak(cluster, ttl_s=15)
        leak(cluster, ttl_s=15)
        leak(cluster, b"/l/other", ttl_s=60)
        cluster.at(START + 12.0, lambda: end(cluster, holder))

    report = scanned(ended, SLOW)

    assert lost(report) == []
    assert ends(report) == {how.value}


@pytest.mark.parametrize("phase_s", [0.0, 1.3, 2.6, 3.9])
def test_session_closed_normally_is_not_a_lost_lock(phase_s: float) -> None:

    def worked(cluster: FakeCluster) -> None:
        leak(cluster, b"/l/other", ttl_s=120)
        for n in range(20):
            holder = cluster.session(15)
            lock(cluster, b"/l/job%d" % n, holder)
            cluster.at(START + 3 * n + phase_s, partial(cluster.revoke, holder))

    assert lost(scanned(worked, SLOW)) == []


WAITING_REQUESTS = {
    "explicit window": replace(SLOW, full_window=True),
    "max hold": replace(SLOW, policy=Policy(overrides=Limits(max_hold_s=100.0))),
}
"""Scans that go on after the holder's keepalives are proven."""


@pytest.mark.parametrize("waiting", WAITING_REQUESTS.values(), ids=WAITING_REQUESTS)
@pytest.mark.parametrize("expires", [True, False])
def test_hold_that_ends_after_its_lease_was_decided_is_lost_only_if_it_expired(waiting, expires):
    def setup(cluster):
        holder = leak(cluster, ttl_s=15)
        leak(cluster, ttl_s=15)
        cluster.at(
            START + 27.3, partial(cluster.stop_renewing if expires else cluster.revoke, holder)
        )

    report = scanned(setup, waiting)

    assert len(lost(report)) == expires
    assert report.watched_s < 60
