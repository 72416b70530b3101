"""How long a scan takes is known from its beginning, and a user can end it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.live_events import LockEvent
from lockdoctor.analysis.report import Report
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.evidence.coverage import CoverageGapReason, Part
from lockdoctor.interfaces import ScanProgress, StopRequest
from lockdoctor.locks.locks import KeySnapshot
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.lookup_queue import BATCH
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import POLL_S, START, TOGETHER, FakeClock, FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, Steps, leak

LIMITED = replace(REQUEST, policy=Policy(overrides=Limits(max_hold_s=50.0)))


def leaked(cluster: FakeCluster) -> None:
    leak(cluster)


def requests_give_up(cluster: FakeCluster) -> None:
    """A request a second waits for 2.5 s, gives up, and leaves its session open."""
    leak(cluster)

    def attempt(at: float) -> None:
        key = b"/l/orders/%x" % leak(cluster)
        cluster.at(at + 2.5, lambda: cluster.delete(key))

    for second in range(120):
        cluster.at(START + second, partial(attempt, START + second))


def watched(
    setting: Callable[[FakeCluster], None],
    *,
    phase_s: float = 0.0,
    request: ScanRequest = REQUEST,
    enter_at_s: float | None = None,
) -> tuple[list[ScanProgress], Report]:
    """Scan some seconds after the leases were granted; return the progress and the report."""

    async def story() -> tuple[list[ScanProgress], Report]:
        clock, steps, stop = FakeClock(), Steps(), StopRequest()
        cluster = FakeCluster(clock)
        setting(cluster)
        await clock.sleep(phase_s)
        if enter_at_s is not None:
            cluster.at(START + phase_s + enter_at_s, stop.end_watch)
        return steps.told, await scan(
            request, ScanEnvironment(cluster, clock, stop=stop, progress=steps)
        )

    return run(story())


@pytest.mark.parametrize("phase_s", [0.3, 5.0, 11.2, 19.0, 33.7, 47.0])
@pytest.mark.parametrize(
    ("setting", "request_"), [(leaked, REQUEST), (leaked, LIMITED), (requests_give_up, REQUEST)]
)
def test_the_duration_is_known_from_the_beginning(
    setting: Callable[[FakeCluster], None], request_: ScanRequest, phase_s: float
) -> None:
    """Each progress report predicts the true duration, to within 10% or 3s."""
    told, report = watched(setting, phase_s=phase_s, request=request_)
    close_s = max(3.0, report.watched_s / 10)

    assert len(told) > 10
    assert all(abs(each.total_s - report.watched_s) <= close_s for each in told[:-1])
    assert told == sorted(told, key=lambda each: each.elapsed_s)


def test_a_leak_with_failing_attempts_takes_no_longer() -> None:
    """Some sessions that attempts left open are enough; later ones are not waited for."""
    _, report = watched(requests_give_up)

    assert {each.kind for each in report.findings} == {
        VerdictKind.SUSPECTED_LEAK,
        VerdictKind.LEAKED_SESSION,
    }
    assert report.watched_s < 45


def test_a_user_ends_the_watch() -> None:
    """The report has what is known until then, and is not called incomplete."""
    _, report = watched(leaked, enter_at_s=30.0, phase_s=0.3)

    assert 30 <= report.watched_s < 33
    assert report.interrupted is None
    assert report.all_locks[0].holder_trace is not None
    assert report.all_locks[0].holder_trace.renewals == 1


class FirstAnswer(Steps):
    """Also stores when the first report was shown."""

    at: float | None = None

    def __init__(self, clock: FakeClock) -> None:
        super().__init__()
        self._clock = clock

    def show(self, _: Report, __: Sequence[LockEvent]) -> None:
        """Store the moment of the first report."""
        self.at = self.at or self._clock.now()


def test_a_report_knows_no_less_than_what_was_shown_before() -> None:
    """Where etcd goes away, the watch had the keys until then."""

    async def story() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        gone = ClusterUnreachableError("gone")
        cluster.at(START + 10.0, lambda: setattr(cluster, "unreachable", gone))
        return await scan(REQUEST, ScanEnvironment(cluster, clock, progress=FirstAnswer(clock)))

    report = run(story())

    assert report.interrupted == "gone"
    assert 8.0 < report.all_locks[0].held_s <= 10.0
    assert Part.KEYS_AT_END in [each.what for each in report.coverage_gaps]


OTHERS = 3 * BATCH
OTHERS_READ_S = OTHERS / TOGETHER / 10


def scanned_beside_others(enter_at_s: float | None = None) -> tuple[FirstAnswer, Report]:
    """Scan one lock beside many leases of other services, which take long to look up."""

    async def story() -> tuple[FirstAnswer, Report]:
        clock, stop = FakeClock(), StopRequest()
        cluster, steps = FakeCluster(clock), FirstAnswer(clock)
        cluster.latency_s = 0.1
        leak(cluster)
        for number in range(OTHERS):
            cluster.put(b"/other/%d" % number, lease_id=cluster.grant(3600))
        if enter_at_s is not None:
            cluster.at(START + enter_at_s, stop.end_watch)
        return steps, await scan(
            REQUEST, ScanEnvironment(cluster, clock, stop=stop, progress=steps)
        )

    return run(story())


def test_leases_of_other_services_do_not_delay_the_first_answer() -> None:
    """The locks are shown while all other leases are still looked up."""
    steps, report = scanned_beside_others()

    assert steps.at is not None
    assert steps.at - START < OTHERS_READ_S / 2
    assert steps.told[0].total_s > OTHERS_READ_S * 0.9
    assert report.lists_sessions


def test_a_user_ends_the_watch_before_all_leases_are_read() -> None:
    """The report does not claim to know the leases without keys."""
    _, report = scanned_beside_others(enter_at_s=OTHERS_READ_S / 3)

    assert report.watched_s < OTHERS_READ_S * 0.9
    assert report.interrupted is None
    assert not report.lists_sessions
    assert [each.why for each in report.coverage_gaps] == [CoverageGapReason.NOT_ALL_READ]


class BusyCluster(FakeCluster):
    """A cluster whose watch delivers a later event before a mark arrives."""

    async def mark(self, prefix: bytes) -> KeySnapshot:
        """Return a revision that is no longer the last one."""
        found = await super().mark(prefix)
        self.put(b"/l/busy")
        await self._clock.sleep(2 * POLL_S)
        return found


def test_events_that_overtake_a_mark_do_not_end_a_scan() -> None:
    """Others write without pause, and the data are the same. Fault A1."""

    async def story() -> tuple[FirstAnswer, Report]:
        clock = FakeClock()
        cluster, steps = BusyCluster(clock), FirstAnswer(clock)
        leak(cluster)
        return steps, await scan(REQUEST, ScanEnvironment(cluster, clock, progress=steps))

    steps, report = run(story())

    assert steps.at is not None
    assert report.interrupted is None
