"""Scans that watch holds end: released, deleted, revoked, expired."""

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
from tests.unit.scan.test_single_scan import REQUEST, leak, lock, scanned
from tests.unit.scan.test_with_history import ONE_LOOK

SLOW = replace(REQUEST, window_s=120.0)


def stopped(cluster: FakeCluster, at_s: float = 12.0, *, waiter: bool = True) -> LeaseId:
    """Stop the holder's client, whose lease of 15 s then expires; perhaps another waits."""
    holder = leak(cluster, ttl_s=15)
    if waiter:
        leak(cluster, ttl_s=15)
    leak(cluster, b"/l/other", ttl_s=120)  # keeps the scan watching
    cluster.at(START + at_s, lambda: cluster.stop_renewing(holder))
    return holder


def orders(report: Report) -> tuple[Verdict, ...]:
    """The verdicts on the one lock."""
    return next(each.verdicts for each in report.all_locks if each.lock.name == b"/l/orders")


def ends(report: Report) -> set[str]:
    """How holds ended, by all verdicts."""
    return {e.how for v in orders(report) for e in v.evidence if isinstance(e, HoldEnded)}


def lost(report: Report) -> list[Verdict]:
    """What was said of lost locks."""
    return [each for each in report.findings if each.kind is VerdictKind.LOST_LOCK]


@pytest.mark.parametrize("waiter", [True, False])
def test_a_holder_that_stopped_renewing_lost_its_lock(waiter: bool) -> None:  # noqa: FBT001
    """Nobody released it: its lease ended with its TTL, and the next one has it. Fault B10."""
    report = scanned(lambda cluster: stopped(cluster, 5.5, waiter=waiter), SLOW)
    (verdict,) = lost(report)
    expired = next(each for each in verdict.evidence if isinstance(each, HoldExpired))

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.LIKELY)
    assert verdict in report.findings
    assert VerdictKind.HEALTHY not in {each.kind for each in orders(report)}
    assert expired.granted_s == 15
    assert START + 15 < expired.seen_at < START + 25
    assert expired.unrenewed_for_s > 6.5


def test_a_crash_before_the_scan_is_not_called_a_lost_lock() -> None:
    """No renewal was seen: the client might have ended, or wanted the lock for its TTL."""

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
def test_a_hold_that_a_client_ended_is_not_lost(
    end: Callable[[FakeCluster, LeaseId], object], how: EndOfHold
) -> None:
    """A lease that lives on, or that ended before its TTL was over, did not expire."""

    def ended(cluster: FakeCluster) -> None:
        holder = leak(cluster, ttl_s=15)
        leak(cluster, ttl_s=15)
        leak(cluster, b"/l/other", ttl_s=120)
        cluster.at(START + 12.0, lambda: end(cluster, holder))

    report = scanned(ended, SLOW)

    assert lost(report) == []
    assert ends(report) == {how.value}


@pytest.mark.parametrize("phase_s", [0.0, 1.3, 2.6, 3.9])
def test_a_healthy_session_that_closes_is_never_called_lost(phase_s: float) -> None:
    """A client that renews in time and then unlocks and closes its session released the lock."""

    def worked(cluster: FakeCluster) -> None:
        leak(cluster, b"/l/other", ttl_s=120)
        for n in range(20):
            holder = cluster.session(15)
            lock(cluster, b"/l/job%d" % n, holder)
            cluster.at(START + 3 * n + phase_s, partial(cluster.revoke, holder))

    assert lost(scanned(worked, SLOW)) == []


def history_of(folder: Path, *requests: tuple[float, ScanRequest]) -> list[Report]:
    """Run at moments, on a cluster whose holder stops 12 s after the first begins."""

    async def story() -> list[Report]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        stopped(cluster, 5.5)
        reports = []
        for at_s, request in requests:
            await clock.sleep(max(0.0, START + at_s - clock.now()))
            mark = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(folder / "history", mark) as history:
                reports.append(
                    await scan(request, ScanEnvironment(cluster, clock, history=history))
                )
        return reports

    return run(story())


LENIENT = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=9e9), is_alerting=True))


def test_checks_report_a_lost_lock_for_an_hour(tmp_path: Path) -> None:
    """The scan that sees it and the checks of the next hour do; then it is dropped, not gone."""
    first, second, third, fourth = history_of(
        tmp_path, (0.0, SLOW), (600.0, LENIENT), (3_000.0, LENIENT), (3_700.0, LENIENT)
    )

    assert len(lost(first)) == 1
    for check in (second, third):
        (verdict,) = lost(check)
        assert verdict.lock == lost(first)[0].lock
        assert verdict.key == lost(first)[0].key
        (told,) = (each for each in verdict.evidence if isinstance(each, LossSeenBefore))
        (seen,) = (each for each in lost(first)[0].evidence if isinstance(each, HoldExpired))
        assert told.run_at == pytest.approx(seen.seen_at, abs=0.01)
    assert lost(fourth) == []
    assert [report.gone for report in (second, third, fourth)] == [(), (), ()]


def test_a_lock_that_is_free_again_is_reported_too(tmp_path: Path) -> None:
    """The lost lock has no key any more when the check comes."""

    async def story() -> list[Report]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        stopped(cluster, 5.5, waiter=False)
        reports = []
        for request in (SLOW, LENIENT):
            mark = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(tmp_path / "history", mark) as history:
                reports.append(
                    await scan(request, ScanEnvironment(cluster, clock, history=history))
                )
        return reports

    scanned_first, check = run(story())

    assert len(lost(scanned_first)) == len(lost(check)) == 1


def test_two_checks_an_hour_apart_prove_no_loss(tmp_path: Path) -> None:
    """The hold of the first is gone in the second: it could have been released."""
    reports = history_of(tmp_path, (0.0, LENIENT), (3_600.0, LENIENT))

    assert [lost(report) for report in reports] == [[], []]
