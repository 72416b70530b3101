"""Data sources beside a scan: polled at both ends, and never in its way."""

from __future__ import annotations

import gc
from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import CoverageGap, Part, SourcePart
from lockdoctor.evidence.process_data import MemberCounters
from lockdoctor.evidence.processes import KeptAliveBy
from lockdoctor.interfaces import StopRequest
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.processes.correlate import ProcessData, ProcessSnapshot, ProcessSource
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.processes import goroutine_counts
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, leak


class FakeSource:
    """Says what it was told to, at the clock's moment; takes its time."""

    name = "fake source"

    def __init__(self, clock: FakeClock, says: Sequence[ProcessData], takes_s: float = 0.5) -> None:
        """Say the first thing first, and the last thing at the end."""
        self.polled_at: list[tuple[float, bool]] = []
        self._clock = clock
        self._says = says
        self._takes_s = takes_s

    async def poll(self, *, is_last: bool) -> ProcessData:
        """Say it."""
        self.polled_at.append((self._clock.now() - START, is_last))
        await self._clock.sleep(self._takes_s)
        return self._says[-1 if is_last else 0]


class Scanned:
    """A scan of a leaked lock, with a source."""

    def __init__(
        self, *, window_s: float = 60.0, takes_s: float = 0.5, stop_at: float | None = None
    ) -> None:
        """Scan."""
        self.report: Report = run(self._story(window_s, takes_s, stop_at))

    async def _story(self, window_s: float, takes_s: float, stop_at: float | None) -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        self.lease = leak(cluster)
        counters = _counters(START)
        process = ProcessSnapshot(
            name="p",
            source="p",
            seen_at=START,
            counts=goroutine_counts(words=frozenset({self.lease})),
        )
        first = ProcessData(processes=(process,), counters=(counters,))
        last = ProcessData(
            processes=(replace(process, seen_at=START + 40),),
            counters=(replace(counters, read_at=START + 40, granted=5),),
        )
        self.source = FakeSource(clock, (first, last), takes_s)
        sources: list[ProcessSource] = [self.source]
        stop = StopRequest()
        if stop_at is not None:
            cluster.at(START + stop_at, lambda: stop.request("Ctrl-C"))
        request = replace(REQUEST, window_s=window_s)
        report = await scan(request, ScanEnvironment(cluster, clock, stop=stop, sources=sources))
        self.took_s = clock.now() - START
        return report


class BrokenSource:
    """Fails in a way that nobody has foreseen, or says what makes no sense."""

    name = "broken source"

    def __init__(self, says: Any) -> None:
        """Raise what it says, or return it."""
        self._says = says

    async def poll(self, *, is_last: bool) -> ProcessData:  # noqa: ARG002 - both ends are alike
        """Break."""
        if isinstance(self._says, Exception):
            raise self._says
        heard: ProcessData = self._says
        return heard


def scanned_with(*sources: ProcessSource) -> Report:
    """A scan of a leaked lock."""

    async def story() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        return await scan(REQUEST, ScanEnvironment(cluster, clock, sources=sources))

    return run(story())


@pytest.mark.foresees_failures
def test_a_source_that_breaks_is_not_seen(caplog: pytest.LogCaptureFixture) -> None:
    """Its failure is named without what it says, which may be secret; the others are heard."""
    process = ProcessSnapshot(name="p", source="p", seen_at=START, counts=goroutine_counts())
    sound = FakeSource(FakeClock(), (ProcessData(processes=(process,)),), takes_s=0.0)
    report = scanned_with(BrokenSource(OverflowError("http://bob:s3cret@x")), sound)

    (lock,) = report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert [each.name for each in report.processes] == ["p"]
    assert report.coverage_gaps == (
        CoverageGap(
            what=SourcePart("broken source"),
            count=None,
            why="internal error: OverflowError. Please report it; --debug shows the traceback",
        ),
    )
    assert report.interrupted is None
    assert "s3cret" in caplog.text  # with --debug alone


@pytest.mark.foresees_failures
@pytest.mark.parametrize(
    "says",
    [
        None,
        ProcessData(processes=(None,)),  # type: ignore[arg-type]
        ProcessData(counters=("a", "b")),  # type: ignore[arg-type]
    ],
)
def test_a_source_whose_words_make_no_sense_loses_no_report(says: Any) -> None:
    """Nor does what fails where the answers are put together."""
    report = scanned_with(BrokenSource(says))

    (lock,) = report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    (coverage_gaps,) = report.coverage_gaps
    assert (coverage_gaps.what, coverage_gaps.is_failure) == (Part.OTHER_SOURCES, False)
    assert isinstance(coverage_gaps.why, str)
    assert coverage_gaps.why.startswith("internal error: ")


def _counters(read_at: float) -> MemberCounters:
    return MemberCounters(
        member="a",
        read_at=read_at,
        started_at=1.0,
        is_leader=True,
        granted=0,
        revoked=0,
        expired=0,
        renewed=0,
        leader_changes=0,
        keepalive_streams=1,
    )


def test_both_ends_of_the_window() -> None:
    """A source is polled when the run begins and when all looks are over; it adds to the report."""
    scanned = Scanned()

    (first_at, first_is_last), (last_at, last_is_last) = scanned.source.polled_at
    assert (first_is_last, last_is_last) == (False, True)
    assert first_at < 1
    assert last_at >= scanned.report.watched_s
    assert scanned.report.server is not None
    assert scanned.report.server.granted == 5
    (lock,) = scanned.report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert KeptAliveBy(process="p", kept=1, of=1, saved=False) in lock.verdict.evidence


def test_slow_source_delays_no_look() -> None:
    """A source that takes its time makes the run no different but for its end."""
    slow, quick = Scanned(takes_s=30.0), Scanned(takes_s=0.0)

    assert slow.report.watched_s == quick.report.watched_s
    assert slow.report.lookups == quick.report.lookups
    assert len(slow.report.processes) == 1


def test_one_reading_hears_them_too() -> None:
    """Without a window a process is compared all the same."""
    assert [each.name for each in Scanned(window_s=0.0).report.processes] == ["p"]


def test_who_asks_to_end_does_not_wait() -> None:
    """After Ctrl-C nobody is asked any more: what was heard until then is told."""
    asked = Scanned(stop_at=10.0)
    assert len(asked.source.polled_at) == 1
    assert [each.name for each in asked.report.processes] == ["p"]
    assert asked.report.interrupted == "Ctrl-C"

    coverage_gaps = Scanned(stop_at=10.0, takes_s=100.0)
    assert coverage_gaps.report.processes == ()
    assert coverage_gaps.took_s < 20


def test_ctrl_c_while_the_last_word_is_heard(caplog: pytest.LogCaptureFixture) -> None:
    """A run that waits for nothing else but a source ends at once, with its report alone."""
    scanned = Scanned(takes_s=40.0, stop_at=70.0)
    gc.collect()

    assert caplog.text == ""
    assert [each.name for each in scanned.report.processes] == ["p"]
    assert scanned.took_s < 75
