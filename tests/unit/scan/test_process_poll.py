"""Tests for process sources, which are polled at both ends of a scan without delaying it."""

import asyncio
import gc
from collections.abc import Sequence
from typing import Any, cast

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Part, SourcePart
from lockdoctor.core.evidence.process_data import LocalProcess, MemberCounters
from lockdoctor.core.evidence.processes import KeptAliveBy
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.leases import NoSampleReason
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot, ProcessSource
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.processes import goroutine_counts
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.scans import REQUEST, leak


class FakeSource:
    """A source that returns canned data after a delay and records when it was polled."""

    name = "fake source"

    def __init__(self, clock: FakeClock, says: Sequence[ProcessData], takes_s: float = 0.5) -> None:
        """Return the first item of `says` at the start of the scan, and the last at the end."""
        self.polled_at: list[tuple[float, bool]] = []
        self._clock = clock
        self._responses = says
        self._takes_s = takes_s

    async def poll(self, *, is_last: bool) -> ProcessData:
        self.polled_at.append((self._clock.now() - START, is_last))
        await self._clock.sleep(self._takes_s)
        return self._responses[-1 if is_last else 0]


class Scanned:
    """The result of scanning a leaked lock with a `FakeSource`."""

    def __init__(
        self, *, window_s: float = 60.0, takes_s: float = 0.5, stop_at: float | None = None
    ) -> None:
        self.report: Report = run(self._scan(window_s, takes_s, stop_at))

    async def _scan(self, window_s: float, takes_s: float, stop_at: float | None) -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        self.lease = leak(cluster)
        counters = _counters(START)
        process = ProcessSnapshot(
            name="p",
            source="p",
            seen_at=START,
            counts=goroutine_counts(argument_values=frozenset({self.lease})),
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
    """A source that raises an unexpected exception or returns malformed data."""

    name = "broken source"

    def __init__(self, says: Any) -> None:
        """Raise `says` if it is an exception; otherwise return it."""
        self._responses = says

    async def poll(self, *, is_last: bool) -> ProcessData:  # noqa: ARG002 - both ends are alike
        if isinstance(self._responses, Exception):
            raise self._responses
        data: ProcessData = self._responses
        return data


def scanned_with(*sources: ProcessSource) -> Report:
    """Scan a leaked lock with the given sources."""

    async def scenario() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        leak(cluster)
        return await scan(REQUEST, ScanEnvironment(cluster, clock, sources=sources))

    return run(scenario())


@pytest.mark.foresees_failures
def test_failing_source_is_a_gap_and_other_sources_still_count(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The gap omits the exception's message, which may contain a secret."""
    process = ProcessSnapshot(name="p", source="p", seen_at=START, counts=goroutine_counts())
    working = FakeSource(FakeClock(), (ProcessData(processes=(process,)),), takes_s=0.0)
    report = scanned_with(BrokenSource(OverflowError("http://bob:s3cret@x")), working)

    (lock,) = report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert [snapshot.name for snapshot in report.processes] == ["p"]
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
def test_malformed_source_data_is_a_gap_and_report_survives(says: Any) -> None:
    report = scanned_with(BrokenSource(says))

    (lock,) = report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    (gap,) = report.coverage_gaps
    assert (gap.what, gap.is_failure) == (Part.OTHER_SOURCES, False)
    assert isinstance(gap.why, str)
    assert gap.why.startswith("internal error: ")


@pytest.mark.foresees_failures
def test_timeout_while_adding_process_evidence_is_no_internal_error(monkeypatch) -> None:
    def time_out(*_args):
        raise ClusterTimeoutError  # as the timer's signal handler does, at any point

    monkeypatch.setattr("lockdoctor.scan.process_poll.add_process_evidence", time_out)

    report = Scanned().report

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.SUSPECTED_LEAK]
    assert [gap.why for gap in report.coverage_gaps] == [NoSampleReason.RUN_ENDED]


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


def test_source_is_polled_at_start_and_end_and_adds_evidence() -> None:
    scanned = Scanned()

    (first_at, first_is_last), (last_at, last_is_last) = scanned.source.polled_at
    assert (first_is_last, last_is_last) == (False, True)
    assert first_at < 1
    assert last_at >= scanned.report.watched_s
    assert scanned.report.server_counters is not None
    assert scanned.report.server_counters.granted == 5
    (lock,) = scanned.report.all_locks
    assert lock.verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert KeptAliveBy(process="p", kept=1, of=1, saved=False) in lock.verdict.evidence


def test_slow_source_does_not_delay_sampling() -> None:
    slow, quick = Scanned(takes_s=30.0), Scanned(takes_s=0.0)

    assert slow.report.watched_s == quick.report.watched_s
    assert slow.report.lookups == quick.report.lookups
    assert len(slow.report.processes) == 1


def test_zero_window_still_polls_sources() -> None:
    assert [process.name for process in Scanned(window_s=0.0).report.processes] == ["p"]


def test_interrupt_skips_final_poll_and_keeps_earlier_data() -> None:
    fast = Scanned(stop_at=10.0)
    assert len(fast.source.polled_at) == 1
    assert [process.name for process in fast.report.processes] == ["p"]
    assert fast.report.interrupted == "Ctrl-C"

    slow = Scanned(stop_at=10.0, takes_s=100.0)
    assert slow.report.processes == ()
    assert slow.took_s < 20


def test_interrupt_during_final_poll_returns_report_without_logging(
    caplog: pytest.LogCaptureFixture,
) -> None:
    scanned = Scanned(takes_s=40.0, stop_at=70.0)
    gc.collect()

    assert caplog.text == ""
    assert [process.name for process in scanned.report.processes] == ["p"]
    assert scanned.took_s < 75


def test_stop_during_the_read_of_memory_gives_the_report_so_far() -> None:
    stop = StopRequest()

    class EndlessRead(BrokenSource):
        async def search(self, leases: Any, *_: Any) -> ProcessData:
            process = LocalProcess(pid=7, program="a", user="a", leases=frozenset(leases))
            return ProcessData(local=(process,), further_search=cast("Any", self))

        async def mark_goroutines(self, *_: Any) -> None:
            pass

        async def read_go_clients(self, *_: Any) -> None:
            stop.request("timeout")
            await asyncio.Event().wait()

    async def scenario() -> Report:
        cluster = FakeCluster(clock := FakeClock())
        leak(cluster)
        sources = [EndlessRead(ProcessData())]
        return await scan(REQUEST, ScanEnvironment(cluster, clock, stop=stop, sources=sources))

    report = run(scenario())

    assert (report.interrupted, len(report.findings)) == ("timeout", 1)
    assert [process.pid for process in report.local_processes or ()] == [7]
