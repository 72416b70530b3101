"""
Hypothesis strategies for clients with varied keepalive patterns, and runs that scan them.

Clients act on multiples of five seconds and runs start about three seconds later, so no verdict
depends on how etcd rounds a TTL.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

STEP_S = 5
AFTER_STEP_S = 2.7
END_S = 2_000
"""The maximum duration of a world, in seconds."""


@dataclass(frozen=True)
class Client:
    """A client that acquires or queues for a lock. Times are in five-second steps."""

    lock: str
    ttl: int
    renews_after: tuple[int, ...]
    """Steps between renewals, repeated cyclically."""
    begins: int
    stops: int | None
    """The step after which the client stops renewing."""
    pause: int | None
    """Steps after `stops` until the client resumes renewing, if its lease still exists."""
    releases: int | None

    def begin(self, cluster: FakeCluster) -> None:
        """Schedule all of the client's actions."""
        cluster.at(self._at(0), lambda: self._acquire(cluster))

    def _acquire(self, cluster: FakeCluster) -> None:
        lease = cluster.grant(self.ttl * STEP_S)
        key = b"/l/%s/%x" % (self.lock.encode(), lease)
        cluster.put(key, lease_id=lease)
        for step in self._renewals():
            cluster.at(self._at(step), lambda: cluster.keep_alive(lease))
        if self.releases is not None:
            cluster.at(self._at(self.releases) + 0.1, lambda: cluster.delete(key))

    def _at(self, step: int) -> float:
        return START + (self.begins + step) * STEP_S

    def _renewals(self) -> Iterator[int]:
        step = 0
        for steps in cycle(self.renews_after):
            step += steps
            if step * STEP_S > END_S:
                return
            is_away = self.stops is not None and step > self.stops
            if not is_away or (self.pause is not None and step > (self.stops or 0) + self.pause):
                yield step


@dataclass(frozen=True)
class World:
    """A scenario: clients, leader changes, and the start times of lockdoctor's runs."""

    clients: tuple[Client, ...]
    elections: tuple[int, ...]
    distances: tuple[int, ...]
    """Steps between consecutive runs."""
    limits: Limits

    def cluster(self, clock: FakeClock) -> FakeCluster:
        """Return a fake cluster with the whole scenario scheduled."""
        cluster = FakeCluster(clock)
        for client in self.clients:
            client.begin(cluster)
        for step in self.elections:
            cluster.at(START + step * STEP_S + 0.2, cluster.change_leader)
        return cluster

    def reports(
        self,
        request: ScanRequest,
        opened: Callable[[SqliteHistory], Any] = lambda history: history,
    ) -> list[Report]:
        """
        Return the reports of all runs.

        Args:
            opened: Wraps the history before a run uses it.
        """
        policy = Policy(overrides=self.limits, is_alerting=request.policy.is_alerting)
        return run(self._run_all(replace(request, policy=policy), opened))

    async def _run_all(
        self, request: ScanRequest, opened: Callable[[SqliteHistory], Any]
    ) -> list[Report]:
        clock = FakeClock()
        cluster = self.cluster(clock)
        reports, at = [], START + AFTER_STEP_S
        with TemporaryDirectory() as directory:
            for number, steps in enumerate(self.distances):
                at += steps * STEP_S
                await clock.sleep(at + number / 10 - clock.now())  # no two are a whole TTL apart
                anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
                with open_history(Path(directory) / "history", anchor) as history:
                    reports.append(
                        await scan(
                            request, ScanEnvironment(cluster, clock, history=opened(history))
                        )
                    )
        return reports


@st.composite
def clients(draw: st.DrawFn) -> Client:
    """Draw a client that renews after 1/3, 1/2 or 2/3 of its TTL, or irregularly."""
    ttl = draw(st.sampled_from([3, 6, 12]))
    steady = st.sampled_from([(ttl // 3,), (ttl // 2,), (ttl * 2 // 3,)])
    irregular = st.lists(st.integers(1, ttl - 1), min_size=2, max_size=5).map(tuple)
    return Client(
        lock=draw(st.sampled_from("abc")),
        ttl=ttl,
        renews_after=draw(steady | irregular),
        begins=draw(st.integers(0, 20)),
        stops=draw(st.none() | st.integers(0, 40)),
        pause=draw(st.none() | st.integers(1, 12)),
        releases=draw(st.none() | st.integers(0, 50)),
    )


@st.composite
def worlds(draw: st.DrawFn) -> World:
    """Draw a few clients, and runs at regular or irregular intervals."""
    every = draw(st.sampled_from([1, 2, 4, 12, 30]))
    number = draw(st.integers(3, 9))
    irregular = st.lists(st.integers(1, 30), min_size=number, max_size=number).map(tuple)
    limits = (Limits(), Limits(max_hold_s=22.0), Limits(max_hold_s=62.0, critical_hold_s=108.0))
    return World(
        clients=tuple(draw(st.lists(clients(), min_size=1, max_size=4))),
        elections=tuple(draw(st.lists(st.integers(1, 100), max_size=2))),
        distances=draw(st.just((every,) * number) | irregular),
        limits=draw(st.sampled_from(limits)),
    )
