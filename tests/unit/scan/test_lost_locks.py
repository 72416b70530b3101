"""Tests for telling a lost lock (an expired lease) from a release or a revoke."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.queue import EndOfHold, HoldEnded, HoldExpired, LossSeenBefore
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK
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


def test_crash_before_scan_is_not_a_lost_lock() -> None:
    """With no renewal seen, the client may have meant to hold the lock for one TTL."""

    def crashed(cluster: FakeCluster) -> None:
        cluster.stop_renewing(leak(cluster, ttl_s=15))
        leak(cluster, ttl_s=15)
        leak(cluster, b"/l/other", ttl_s=120)

    report = scanned(crashed, SLOW)

    assert lost(report) == []
    assert orders(report)[0].kind is VerdictKind.SUSPECTED_LEAK  # an expiry is no release


@pytest.mark.parametrize(
    ("end", "how"),
    [
        (lambda cluster, holder: cluster.delete(b"/l/orders/%x" % holder), EndOfHold.DELETED),
        (lambda cluster, holder: cluster.revoke(holder), EndOfHold.REVOKED),
    ],
    ids=["released", "revoked"],
)
def test_released_or_revoked_hold_is_not_a_lost_lock(
    end: Callable[[FakeCluster, LeaseId], object], how: EndOfHold
) -> None:

    def ended(cluster: FakeCluster) -> None:
        holder = leak(cluster, ttl_s=15)
        leak(cluster, ttl_s=15)
        leak(cluster, b"/l/other", ttl_s=120)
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


def history_of(directory: Path, *requests: tuple[float, ScanRequest]) -> list[Report]:
    """Run each request at its time offset, on a cluster whose holder stops renewing."""

    async def scenario() -> list[Report]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        stopped(cluster, 5.5)
        reports = []
        for at_s, request in requests:
            await clock.sleep(max(0.0, START + at_s - clock.now()))
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(directory / "history", anchor) as history:
                reports.append(
                    await scan(request, ScanEnvironment(cluster, clock, history=history))
                )
        return reports

    return run(scenario())


LENIENT = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=9e9), is_alerting=True))


def test_lost_lock_is_reported_for_an_hour_then_dropped_silently(tmp_path: Path) -> None:
    first, second, third, fourth = history_of(
        tmp_path, (0.0, SLOW), (600.0, LENIENT), (3_000.0, LENIENT), (3_700.0, LENIENT)
    )

    assert len(lost(first)) == 1
    for check in (second, third):
        (verdict,) = lost(check)
        assert verdict.lock == lost(first)[0].lock
        assert verdict.key == lost(first)[0].key
        (recorded,) = (item for item in verdict.evidence if isinstance(item, LossSeenBefore))
        (seen,) = (item for item in lost(first)[0].evidence if isinstance(item, HoldExpired))
        assert recorded.run_at == pytest.approx(seen.seen_at, abs=0.01)
    assert lost(fourth) == []
    assert [report.resolved for report in (second, third, fourth)] == [(), (), ()]


def test_lost_lock_is_reported_after_its_last_key_is_gone(tmp_path: Path) -> None:

    async def scenario() -> list[Report]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        stopped(cluster, 5.5, waiter=False)
        reports = []
        for request in (SLOW, LENIENT):
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(tmp_path / "history", anchor) as history:
                reports.append(
                    await scan(request, ScanEnvironment(cluster, clock, history=history))
                )
        return reports

    scanned_first, check = run(scenario())

    assert len(lost(scanned_first)) == len(lost(check)) == 1


def test_hold_that_vanishes_between_checks_is_not_a_lost_lock(tmp_path: Path) -> None:
    """The holder could have released it."""
    reports = history_of(tmp_path, (0.0, LENIENT), (3_600.0, LENIENT))

    assert [lost(report) for report in reports] == [[], []]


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
