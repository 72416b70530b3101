"""Tests for memory use per lock: a scan of 100,000 locks must fit in 200 MB."""

import tracemalloc
from collections.abc import Callable, Iterator
from io import TextIOBase
from typing import TextIO, cast

import pytest

from lockdoctor.core.interfaces import ScanProgress
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.output.json.report import write_document
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

COUNT = 4_500
"""Large enough that fixed costs and Python's free list of 2,000 tuples are negligible."""

MAX_BYTES_PER_LOCK = 1_300
"""
Peak memory per lock, excluding the keys themselves (about 250 bytes each).

Python with grpc and rich takes 60 MB, which leaves 1,400 bytes per lock.
"""

MAX_BYTES_PER_WAITER = 700

MAX_BYTES_PER_ROW = 150
"""Extra memory per lock for writing JSON, which is streamed."""


class _NullSink(TextIOBase):
    """Discards progress updates and text."""

    encoding = "utf-8"

    def update(self, progress: ScanProgress) -> None: ...

    def write(self, text: str) -> int:
        return len(text)


def snapshot(key: Callable[[int, int], bytes], keys: int = COUNT) -> tuple[Report, int]:
    """Scan `keys` leased keys once; return the report and the peak bytes per key."""
    if keys == COUNT:
        snapshot(key, 10)  # loads modules, and what a measurement of coverage keeps for each
    clock = FakeClock()
    cluster = FakeCluster(clock)
    for number in range(keys):
        lease = cluster.session(600)
        cluster.put(key(number, lease), b"", lease)
    request = ScanRequest(prefixes=(b"/large/",), policy=Policy(), window_s=0, scans_sessions=True)

    async def measured() -> tuple[Report, int]:
        tracemalloc.start()
        tracemalloc.clear_traces()
        report = await scan(request, ScanEnvironment(cluster, clock))
        _, peak = tracemalloc.get_traced_memory()
        return report, peak // keys

    return run(measured())


def added_by_json(report: Report) -> int:
    """Return the extra bytes per key that writing the report as JSON takes."""
    tracemalloc.reset_peak()
    before, _ = tracemalloc.get_traced_memory()
    write_document(report, cast("TextIO", _NullSink()))
    _, peak = tracemalloc.get_traced_memory()
    return (peak - before) // COUNT


@pytest.fixture(autouse=True)
def _stop_tracing() -> Iterator[None]:
    yield
    tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.timeout(300)  # coverage and tracemalloc together are slow
def test_memory_per_lock_stays_within_budget() -> None:
    report, peak = snapshot(lambda number, lease: b"/large/job-%06d/%x" % (number, lease))
    assert len(report.all_locks) == COUNT
    assert peak < MAX_BYTES_PER_LOCK
    assert added_by_json(report) < MAX_BYTES_PER_ROW


@pytest.mark.slow
def test_memory_per_waiter_stays_within_budget() -> None:
    """JSON output must also stream the queue of a single lock."""
    report, peak = snapshot(lambda _, lease: b"/large/job/%x" % lease)
    assert len(report.all_locks[0].lock.waiters) == COUNT - 1
    assert peak < MAX_BYTES_PER_WAITER
    assert added_by_json(report) < MAX_BYTES_PER_ROW
