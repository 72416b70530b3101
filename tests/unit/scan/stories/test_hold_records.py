"""Randomized test that compares the history's hold statistics with what really happened."""

import contextlib
import math
import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import ClockAnchor, PriorRuns
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.history import query_prior_runs
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

NAMES = (b"/l/report", b"/l/orders/17", b"/l/orders/18", b"/l/q/leader")
FAMILIES = {name: name.rstrip(b"178") for name in NAMES}
RUN_S = 30.0
HOURS_S = 12_000.0
SLACK_S = 0.2
"""Allowance for the fake cluster's watch delay and read latency."""


@dataclass(frozen=True, slots=True)
class TrueHold:
    """The ground truth for one hold."""

    name: bytes
    hold: Hold
    since: float
    until: float
    has_expired: bool


class Jobs(FakeCluster):
    """Clients that wait for a lock, work, and then release it, close their session or crash."""

    def __init__(self, clock: FakeClock, rng: random.Random) -> None:
        super().__init__(clock)
        self.rng = rng
        self.ended: list[TrueHold] = []
        self.held: dict[bytes, tuple[Hold, float]] = {}
        """The current hold of each lock and its start time."""
        self.wanted: dict[Hold, float] = {}
        """When each hold first had a waiter."""
        self._queues: dict[bytes, list[tuple[Hold, LeaseId]]] = {name: [] for name in NAMES}
        self._expiring = False

    def request_lock(self, name: bytes) -> None:
        """Queue for a lock, and possibly give up later if it is held."""
        lease_id = self.session(self.rng.choice([5, 10, 60]))
        hold = self.put(b"%s/%x" % (name, lease_id), lease_id=lease_id).hold
        queue = self._queues[name]
        queue.append((hold, lease_id))
        if len(queue) == 1:
            self._take(name)
            return
        self.wanted.setdefault(queue[0][0], self.now)
        if self.rng.random() < 0.6:
            self.at(self.now + self.rng.uniform(1, 60), lambda: self._give_up(name, hold))

    def _take(self, name: bytes) -> None:
        hold, lease_id = self._queues[name][0]
        self.held[name] = hold, self.now
        if len(self._queues[name]) > 1:
            self.wanted.setdefault(hold, self.now)
        usual_s = self.rng.choices([0.05, 0.6, 3, 20, 200, 4000], [9, 9, 9, 3, 0.5, 0.3])[0]
        work_s = usual_s * self.rng.uniform(0.5, 2)
        end = self.rng.choice([self._unlock, self._unlock, self._close, self.stop_renewing])
        self.at(self.now + work_s, lambda: end(lease_id))

    def _unlock(self, lease_id: LeaseId) -> None:
        for key in list(self._leases[lease_id].keys):
            self.delete(key)
        self.at(self.now + self.rng.choice([0.001, 60]), lambda: self._close(lease_id))

    def _close(self, lease_id: LeaseId) -> None:
        if lease_id in self._leases:
            self.revoke(lease_id)

    def _give_up(self, name: bytes, hold: Hold) -> None:
        if hold in [waiter for waiter, _ in self._queues[name][1:]]:
            self.delete(hold.key)

    def _expire(self, lease_id: LeaseId) -> None:
        self._expiring = True
        super()._expire(lease_id)
        self._expiring = False

    def delete(self, key: bytes) -> None:
        """Delete a key and hand the lock to the next waiter."""
        super().delete(key)
        self._left({key})

    def revoke(self, lease_id: LeaseId) -> None:
        """Revoke a lease and hand its locks to the next waiters."""
        keys = set(self._leases[lease_id].keys)
        super().revoke(lease_id)
        self._left(keys)

    def _left(self, keys: set[bytes]) -> None:
        for name, queue in self._queues.items():
            if not any(hold.key in keys for hold, _ in queue):
                continue
            was_held = queue[0][0].key in keys
            queue[:] = [entry for entry in queue if entry[0].key not in keys]
            if was_held:
                hold, since = self.held.pop(name)
                self.ended.append(TrueHold(name, hold, since, self.now, self._expiring))
                if queue:
                    self._take(name)


class Scanners:
    """Runs on two machines that share one history."""

    def __init__(self, path: Path, clock: FakeClock, cluster: Jobs) -> None:
        self.path, self.clock, self.cluster = path, clock, cluster
        self.rng = cluster.rng
        self.runs: list[tuple[float, float, bytes]] = []
        """The start time, end time and prefix of each run."""

    @contextlib.contextmanager
    def opened(self) -> Iterator[SqliteHistory]:
        """Open the history as a randomly chosen machine."""
        now, boot_id = self.clock.now(), self.rng.choice("ab")
        anchor = ClockAnchor(wall_at=now, boot_id=boot_id, steady_at=now - START + ord(boot_id))
        with open_history(self.path, anchor) as history:
            yield history

    async def run_once(self, kind: str, prefix: bytes = b"/l/") -> None:
        """Run one check, one scan, or a few runs of a continuous scan."""
        request = ScanRequest(
            prefixes=(prefix,),
            policy=Policy(is_alerting=kind != "scan"),
            window_s=0.0,
            scans_sessions=True,
            mode=ScanMode(kind),
        )
        began_at = self.clock.now()
        for _ in range(0 if kind == "check" else 25):
            name = self.rng.choice(NAMES)
            came_at = began_at + self.rng.uniform(0, 60)
            self.cluster.at(came_at, partial(self.cluster.request_lock, name))
        if kind == "serve":
            stop = StopRequest()
            self.cluster.at(began_at + self.rng.uniform(1, 4) * RUN_S, stop.end_sampling)
            async for _ in scan_continuously(self.cluster, self.clock, request, stop, self.opened):
                pass
        else:
            request = replace(request, window_s=20.0 if kind == "scan" else 0.0)
            with self.opened() as history:
                counter = self.cluster.read_expiry_state if kind == "check" else None
                await scan(
                    request,
                    ScanEnvironment(
                        self.cluster, self.clock, history=history, read_expiry_state=counter
                    ),
                )
        self.runs.append((began_at, self.clock.now(), prefix))

    def load_prior_runs(self) -> PriorRuns:
        """Return what the next run would load from the history."""
        holds = [hold for hold, _ in self.cluster.held.values()]
        with self.opened() as history:
            return query_prior_runs(
                history,
                holds,
                cluster_id=self.cluster.cluster_id,
                revision=self.cluster.revision,
                prefixes=(b"/l/",),
            )


def simulate(path: Path, seed: int) -> tuple[Jobs, Scanners, PriorRuns]:
    """Simulate a few hours with a few hundred events."""

    async def scenario() -> tuple[Jobs, Scanners, PriorRuns]:
        rng = random.Random(seed)  # noqa: S311
        clock = FakeClock()
        cluster = Jobs(clock, rng)
        scanners = Scanners(path, clock, cluster)
        for _ in range(60):
            name = rng.choice(NAMES)
            cluster.at(START + rng.uniform(0, HOURS_S), partial(cluster.request_lock, name))
        while clock.now() < START + HOURS_S:
            kind = rng.choices(["check", "scan", "serve"], [8, 2, 1])[0]
            await scanners.run_once(kind, rng.choice([b"/l/", b"/l/", b"/l/", b"/l/orders/"]))
            await clock.sleep(rng.choice([1, 30, 300, 300, 2000]))
        for _ in range(2):
            await scanners.run_once("check")
        return cluster, scanners, scanners.load_prior_runs()

    return run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_hold_statistics_never_claim_more_than_ground_truth(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Counts are never too high, and the longest hold is never too short."""
    monkeypatch.setattr("lockdoctor.scan.continuous_scan.RUN_DURATION_S", RUN_S)
    cluster, scanners, prior = simulate(tmp_path / "history", seed)
    first_at, last_at = scanners.runs[0][0], scanners.runs[-1][0]

    assert len(cluster.ended) > 100
    assert sum(stats.released for stats in prior.records.values()) > 5
    for name in NAMES:
        family = [ended for ended in cluster.ended if FAMILIES[ended.name] == FAMILIES[name]]
        freed = [ended for ended in family if not ended.has_expired and ended.until > first_at]
        seen = [ended for ended in freed if ended.until < last_at and was_seen(ended, scanners)]
        record = prior.records.get(LockId(name, Recipe.GO_MUTEX))
        if record is None:  # no run saw one of them end
            continue

        assert record.since_at >= first_at
        assert record.released <= len(freed)
        assert record.hours <= len({ended.until // 3600 for ended in freed})
        assert record.longest_s > max([0.0, *(true_s(ended, first_at) for ended in seen)]) - SLACK_S
        for past in record.holds:
            (truth,) = (ended for ended in family if ended.hold == past.hold)
            assert past.ending is not (Ending.RELEASED if truth.has_expired else Ending.EXPIRED)
            assert past.at_least_s <= truth.until - truth.since <= (past.at_most_s or math.inf)
    assert all(since_at >= cluster.wanted[hold] for hold, since_at in prior.blocking_since.items())


def true_s(hold: TrueHold, first_at: float) -> float:
    """Return a hold's duration, counted from the first run at the earliest."""
    return hold.until - max(hold.since, first_at)


def was_seen(hold: TrueHold, scanners: Scanners) -> bool:
    """Return whether any run started or ended while the hold was active."""
    return any(
        hold.name.startswith(prefix) and hold.since < at - SLACK_S < at + SLACK_S < hold.until
        for began_at, ended_at, prefix in scanners.runs
        for at in (began_at, ended_at)
    )
