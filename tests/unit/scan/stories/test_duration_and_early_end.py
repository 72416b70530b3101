"""Tests for a scan's duration estimate, its first report, and ending it early."""

from collections.abc import Callable, Sequence
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import LockEvent
from lockdoctor.core.evidence.coverage import CoverageGapReason, Part
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.leases.sample_queue import MAX_BATCH_SIZE
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import LOOKUP_BATCH_SIZE, POLL_S, START, FakeClock, FakeCluster
from tests.support.scan.progress import leaked, watched
from tests.support.scan.scans import REQUEST, Steps, leak

LIMITED = replace(REQUEST, policy=Policy(overrides=Limits(max_hold_s=50.0)))


def requests_give_up(cluster: FakeCluster) -> None:
    """Start one request per second that waits 2.5s, gives up and leaves its session open."""
    leak(cluster)

    def attempt(at: float) -> None:
        key = b"/l/orders/%x" % leak(cluster)
        cluster.at(at + 2.5, lambda: cluster.delete(key))

    for second in range(120):
        cluster.at(START + second, partial(attempt, START + second))


@pytest.mark.parametrize("phase_s", [0.3, 5.0, 11.2, 19.0, 33.7, 47.0])
@pytest.mark.parametrize(
    ("setting", "request_"), [(leaked, REQUEST), (leaked, LIMITED), (requests_give_up, REQUEST)]
)
def test_progress_predicts_duration_from_the_start(
    setting: Callable[[FakeCluster], None], request_: ScanRequest, phase_s: float
) -> None:
    """Each progress report predicts the true duration, to within 10% or 3s."""
    updates, report = watched(setting, phase_s=phase_s, request=request_)
    close_s = max(3.0, report.watched_s / 10)

    assert len(updates) > 10
    assert all(abs(update.total_s - report.watched_s) <= close_s for update in updates[:-1])
    assert updates == sorted(updates, key=lambda update: update.elapsed_s)


def test_session_leak_does_not_prolong_scan() -> None:
    """A few leaked sessions are proof enough, so the scan does not wait for later ones."""
    _, report = watched(requests_give_up)

    assert {finding.kind for finding in report.findings} == {
        VerdictKind.SUSPECTED_LEAK,
        VerdictKind.LEAKED_SESSION,
    }
    assert report.watched_s < 45


def test_scan_ended_by_user_is_not_marked_interrupted() -> None:
    _, report = watched(leaked, enter_at_s=30.0, phase_s=0.3)

    assert 30 <= report.watched_s < 33
    assert report.interrupted is None
    assert report.all_locks[0].holder_trace is not None
    assert report.all_locks[0].holder_trace.renewals == 1


class FirstReportListener(Steps):
    """A progress listener that also records when the first report was shown."""

    at: float | None = None

    def __init__(self, clock: FakeClock) -> None:
        super().__init__()
        self._clock = clock

    def show(self, _: Report, __: Sequence[LockEvent]) -> None:
        self.at = self.at or self._clock.now()


def test_outage_keeps_hold_time_seen_by_watch() -> None:

    async def scenario() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        gone = ClusterUnreachableError("gone")
        cluster.at(START + 10.0, lambda: setattr(cluster, "unreachable", gone))
        return await scan(
            REQUEST, ScanEnvironment(cluster, clock, progress=FirstReportListener(clock))
        )

    report = run(scenario())

    assert report.interrupted == "gone"
    assert 8.0 < report.all_locks[0].held_s <= 10.0
    assert Part.KEYS_AT_END in [gap.what for gap in report.coverage_gaps]


OTHERS = 3 * MAX_BATCH_SIZE
OTHERS_READ_S = OTHERS / LOOKUP_BATCH_SIZE / 10


def scanned_beside_others(enter_at_s: float | None = None) -> tuple[FirstReportListener, Report]:
    """Scan one lock next to many unrelated leases that are slow to look up."""

    async def scenario() -> tuple[FirstReportListener, Report]:
        clock, stop = FakeClock(), StopRequest()
        cluster, steps = FakeCluster(clock), FirstReportListener(clock)
        cluster.latency_s = 0.1
        leak(cluster)
        for number in range(OTHERS):
            cluster.put(b"/other/%d" % number, lease_id=cluster.grant(3600))
        if enter_at_s is not None:
            cluster.at(START + enter_at_s, stop.end_sampling)
        return steps, await scan(
            REQUEST, ScanEnvironment(cluster, clock, stop=stop, progress=steps)
        )

    return run(scenario())


def test_unrelated_leases_do_not_delay_first_report() -> None:
    steps, report = scanned_beside_others()

    assert steps.at is not None
    assert steps.at - START < OTHERS_READ_S / 2
    assert steps.updates[0].total_s > OTHERS_READ_S * 0.9
    assert report.has_session_list


def test_scan_ended_before_all_leases_are_read_reports_gap() -> None:
    _, report = scanned_beside_others(enter_at_s=OTHERS_READ_S / 3)

    assert report.watched_s < OTHERS_READ_S * 0.9
    assert report.interrupted is None
    assert not report.has_session_list
    assert [gap.why for gap in report.coverage_gaps] == [CoverageGapReason.NOT_ALL_READ]


class BusyCluster(FakeCluster):
    """A cluster whose watch delivers a later event before the revision read returns."""

    async def read_revision(self, prefix: bytes) -> KeySnapshot:
        """Return a revision that is already stale."""
        snapshot = await super().read_revision(prefix)
        self.put(b"/l/busy")
        await self._clock.sleep(2 * POLL_S)
        return snapshot


def test_events_that_overtake_revision_read_do_not_abort_scan() -> None:

    async def scenario() -> tuple[FirstReportListener, Report]:
        clock = FakeClock()
        cluster, steps = BusyCluster(clock), FirstReportListener(clock)
        leak(cluster)
        return steps, await scan(REQUEST, ScanEnvironment(cluster, clock, progress=steps))

    steps, report = run(scenario())

    assert steps.at is not None
    assert report.interrupted is None
