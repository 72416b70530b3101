"""The generated history says what real runs of `serve` store."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random
from unittest import mock

import pytest

from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.locks import LockId, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.model.prior_runs import ClockAnchor, HoldRecord
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.simulation.companies import Use, Work
from tests.simulation.earlier_runs import RUN_S, record_of
from tests.support.factories.history import ask
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

NAME = b"/l/orders"
TTL_S = 15
PLAYED_S = 1500.0
LATE_S = 3.0
"""How late a run sees an end, and how long its readings take."""


def uses(random: Random) -> list[Use]:
    """Jobs within one run of `serve` and across several; now and then one crashes."""
    found, now = [], START + 60.0
    while now < START + PLAYED_S - 450.0:
        long_s = random.choice((2.0, 20.0, 100.0, 400.0)) * random.uniform(0.8, 1.0)
        found.append(Use(now, now + long_s, Work.JOB, has_lapsed=random.random() < 0.2))
        if found[-1].has_lapsed:  # its lease needs time to end
            now += TTL_S
        now += long_s + random.expovariate(1 / 30)
    return found


def hold(cluster: FakeCluster, use: Use) -> None:
    """Hold the lock once, and end as the use does."""
    lease = cluster.session(TTL_S)
    key = cluster.put(NAME + b"/%x" % lease, lease_id=lease).key
    if use.has_lapsed:
        cluster.at(use.end - TTL_S / 2, partial(cluster.stop_renewing, lease))
    else:
        cluster.at(use.end, partial(cluster.delete, key))


async def served(place: Path, past: list[Use]) -> HoldRecord:
    """Let `serve` watch it all, and return what it has stored."""
    clock, stop = FakeClock(), StopRequest()
    cluster = FakeCluster(clock)
    cluster.put(b"/l/config", b"x")
    for use in past:
        cluster.at(use.start, partial(hold, cluster, use))
    cluster.at(START + PLAYED_S, stop.end_watch)

    @contextlib.contextmanager
    def opened() -> Iterator[SqliteHistory]:
        now = clock.now()
        with open_history(place, ClockAnchor(wall_at=now, boot_id="a", steady_at=now)) as history:
            yield history

    request = ScanRequest(
        prefixes=(b"/l/",), policy=Policy(), window_s=0.0, sessions=True, mode=ScanMode.SERVE
    )
    async for _ in scan_continuously(cluster, clock, request, stop, opened):
        pass
    with opened() as history:
        now = ask(history, [], cluster_id=cluster.cluster_id, revision=cluster.revision)
        return now.records[LockId(NAME, Recipe.GO_MUTEX)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_generated_record_is_that_of_real_runs(tmp_path: Path, seed: int) -> None:
    """Of the same holds. How one ended is not always known."""
    past = uses(Random(seed))  # noqa: S311  # no secret
    with mock.patch.object(fakes, "POLL_S", 0.5):  # hours need no finer time
        real = asyncio.run(served(tmp_path / "history", past))
    generated = record_of(past, START)

    assert generated is not None
    assert generated.released - 1 <= real.released <= generated.released
    assert real.hours == generated.hours
    assert real.longest_s == pytest.approx(generated.longest_s, abs=LATE_S)
    assert 0.95 <= real.released_after_s / generated.released_after_s <= 1  # a lower bound
    assert generated.longest_s > RUN_S
