"""Tests for a continuous scan whose history is temporarily locked."""

import contextlib
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.interfaces import History, StopRequest
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.errors import HistoryError
from lockdoctor.history.sqlite_store import UnavailableHistory, open_history
from lockdoctor.scan.continuous_scan import RUN_DURATION_S, scan_continuously
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.continuous_scans import REQUEST, the_lock
from tests.support.scan.scans import leak


def scan_with_locked_history(
    path: Path, for_s: float, locked: tuple[float, float]
) -> tuple[list[LiveState], float]:
    """
    Scan a leak while another connection locks the history, then restart the scan.

    Returns the live states of the first scan, and how many seconds of the hold the second scan does
    not know about.
    """

    async def scenario() -> tuple[list[LiveState], float]:
        clock = FakeClock()
        cluster = FakeCluster(clock)

        @contextlib.contextmanager
        def opened() -> Iterator[History]:
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            try:
                history = open_history(path, anchor, wait_s=0.01)
            except HistoryError as failed:
                yield UnavailableHistory(failed)
                return
            with history:
                yield history

        async def live_states(until: float) -> list[LiveState]:
            stop = StopRequest()
            cluster.at(until, stop.end_sampling)
            return [
                state async for state in scan_continuously(cluster, clock, REQUEST, stop, opened)
            ]

        leak(cluster)
        other = sqlite3.connect(path, isolation_level=None)
        cluster.at(START + locked[0], lambda: other.execute("BEGIN IMMEDIATE"))
        cluster.at(START + locked[1], lambda: other.execute("ROLLBACK"))
        first = await live_states(START + for_s)
        (*_, last) = await live_states(clock.now() + 10.0)
        other.close()
        age = the_lock(last).age
        assert age is not None
        return first, clock.now() - START - age.at_least_s

    return run(scenario())


@pytest.mark.slow
def test_locked_history_is_reported_and_hold_age_survives_restart(tmp_path: Path) -> None:
    live_states, unknown_s = scan_with_locked_history(
        tmp_path / "history", 5.5 * RUN_DURATION_S, (10.0, 3.5 * RUN_DURATION_S)
    )
    ages = [(state.at - START, the_lock(state).age) for state in live_states if state.report]
    failed = [
        state.at - START
        for state in live_states
        if state.report and any(part.what is Part.OWN_RUN for part in state.report.coverage_gaps)
    ]

    assert all(age is not None and age.at_least_s > at - 3.0 for at, age in ages)
    assert failed
    assert unknown_s < 3.0
