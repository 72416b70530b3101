"""Tests that the generated history matches what real `serve` runs store."""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random
from unittest import mock

import pytest

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.simulation.companies import Use, Work
from tests.simulation.earlier_runs import RUN_S, list_past_holds
from tests.support.factories.history import query_prior_runs
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

NAME = b"/l/orders"
TTL_S = 15
PLAYED_S = 1500.0
LATE_S = 3.0
"""Tolerance for a run's delay in seeing a hold end, plus the time that sampling takes."""


def random_jobs(random: Random) -> list[Use]:
    """Generate jobs that fit in one `serve` run or span several. Some crash."""
    jobs, now = [], START + 60.0
    while now < START + PLAYED_S - 450.0:
        duration_s = random.choice((2.0, 20.0, 100.0, 400.0)) * random.uniform(0.8, 1.0)
        jobs.append(Use(now, now + duration_s, Work.JOB, has_lapsed=random.random() < 0.2))
        if jobs[-1].has_lapsed:  # its lease needs time to end
            now += TTL_S
        now += duration_s + random.expovariate(1 / 30)
    return jobs


def hold(cluster: FakeCluster, use: Use) -> None:
    """Acquire the lock, then release it or crash, as `use` specifies."""
    lease = cluster.session(TTL_S)
    key = cluster.put(NAME + b"/%x" % lease, lease_id=lease).key
    if use.has_lapsed:
        cluster.at(use.end - TTL_S / 2, partial(cluster.stop_renewing, lease))
    else:
        cluster.at(use.end, partial(cluster.delete, key))


async def record_from_serve(history_path: Path, holds: list[Use]) -> HoldRecord:
    """Run `serve` during the holds, and return the record that it stored."""
    clock, stop = FakeClock(), StopRequest()
    cluster = FakeCluster(clock)
    cluster.put(b"/l/config", b"x")
    for use in holds:
        cluster.at(use.start, partial(hold, cluster, use))
    cluster.at(START + PLAYED_S, stop.end_sampling)

    @contextlib.contextmanager
    def open_store() -> Iterator[SqliteHistory]:
        now = clock.now()
        with open_history(
            history_path, ClockAnchor(wall_at=now, boot_id="a", steady_at=now)
        ) as history:
            yield history

    request = ScanRequest(
        prefixes=(b"/l/",), policy=Policy(), window_s=0.0, scans_sessions=True, mode=ScanMode.SERVE
    )
    async for _ in scan_continuously(cluster, clock, request, stop, open_store):
        pass
    with open_store() as history:
        prior_runs = query_prior_runs(
            history, [], cluster_id=cluster.cluster_id, revision=cluster.revision
        )
        return prior_runs.records[LockId(NAME, Recipe.GO_MUTEX)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_generated_record_matches_record_stored_by_serve(tmp_path: Path, seed: int) -> None:
    holds = random_jobs(Random(seed))  # noqa: S311  # no secret
    with mock.patch.object(fakes, "POLL_S", 0.5):  # hours need no finer time
        real = asyncio.run(record_from_serve(tmp_path / "history", holds))
    generated = HoldRecord(tuple(list_past_holds(LockId(NAME, Recipe.GO_MUTEX), holds, START)))

    assert real.released == generated.released
    assert real.hours == generated.hours
    assert real.longest_s == pytest.approx(generated.longest_s, abs=LATE_S)
    assert real.usual_max_s == pytest.approx(generated.usual_max_s, abs=2 * LATE_S)
    assert generated.longest_s > RUN_S
