"""
Clients with rhythms of their own, on the fake cluster, and runs that look at them.

What clients do happens at whole five seconds, and a run begins some three seconds later. So no
verdict depends on the second to which etcd rounds a TTL.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

STEP_S = 5
AFTER_STEP_S = 2.7
END_S = 2_000
"""No world lasts longer, in seconds."""


@dataclass(frozen=True)
class Client:
    """A client that takes a lock, or queues up for it; its times are in steps of five seconds."""

    lock: str
    ttl: int
    renews_after: tuple[int, ...]
    """The steps from one renewal to the next, again and again."""
    begins: int
    stops: int | None
    """After that many steps it renews no more."""
    pause: int | None
    """After that many further steps it renews again, if its lease still exists."""
    releases: int | None

    def begin(self, cluster: FakeCluster) -> None:
        """Plan all that it does."""
        cluster.at(self._at(0), lambda: self._take(cluster))

    def _take(self, cluster: FakeCluster) -> None:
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
    """Some clients, changes of the leader, and when runs of lockdoctor begin."""

    clients: tuple[Client, ...]
    elections: tuple[int, ...]
    distances: tuple[int, ...]
    """The steps from one run to the next."""
    limits: Limits

    def cluster(self, clock: FakeClock) -> FakeCluster:
        """Return the cluster in which all of it is going to happen."""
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
            opened: Returns what a run uses instead of the history.
        """
        policy = Policy(overrides=self.limits, is_alerting=request.policy.is_alerting)
        return run(self._seen(replace(request, policy=policy), opened))

    async def _seen(
        self, request: ScanRequest, opened: Callable[[SqliteHistory], Any]
    ) -> list[Report]:
        clock = FakeClock()
        cluster = self.cluster(clock)
        reports, at = [], START + AFTER_STEP_S
        with TemporaryDirectory() as folder:
            for number, steps in enumerate(self.distances):
                at += steps * STEP_S
                await clock.sleep(at + number / 10 - clock.now())  # no two are a whole TTL apart
                mark = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
                with open_history(Path(folder) / "history", mark) as history:
                    reports.append(
                        await scan(
                            request, ScanEnvironment(cluster, clock, history=opened(history))
                        )
                    )
        return reports


@st.composite
def clients(draw: st.DrawFn) -> Client:
    """Draw a client that renews after a third, a half or two thirds of its TTL, or at any time."""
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
    """Draw some clients, and runs at equal distances or at any."""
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
