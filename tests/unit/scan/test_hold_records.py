"""Random jobs on random locks, seen by random runs: what the history then says of the past."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Hold, LockId, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.model.prior_runs import ClockAnchor, PriorRuns
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.history import ask
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

NAMES = (b"/l/report", b"/l/orders/17", b"/l/orders/18", b"/l/q/leader")
FAMILIES = {name: name.rstrip(b"178") for name in NAMES}
RUN_S = 30.0
HOURS_S = 12_000.0
SLACK_S = 0.2
"""How late the fake's watch delivers an event, and how long a reading takes."""


@dataclass(frozen=True, slots=True)
class TrueHold:
    """One hold as it really was."""

    name: bytes
    hold: Hold
    since: float
    until: float
    has_expired: bool


class Jobs(FakeCluster):
    """Clients that wait for a lock, work, and then release it, close their session or crash."""

    def __init__(self, clock: FakeClock, choose: random.Random) -> None:
        """Nobody works yet."""
        super().__init__(clock)
        self.choose = choose
        self.ended: list[TrueHold] = []
        self.held: dict[bytes, tuple[Hold, float]] = {}
        """The present hold of each lock, and since when."""
        self.wanted: dict[Hold, float] = {}
        """Of each hold, when others first wanted the lock."""
        self._queues: dict[bytes, list[tuple[Hold, LeaseId]]] = {name: [] for name in NAMES}
        self._expiring = False

    def come(self, name: bytes) -> None:
        """Ask for a lock; give up after a while if it is not free."""
        lease_id = self.session(self.choose.choice([5, 10, 60]))
        hold = self.put(b"%s/%x" % (name, lease_id), lease_id=lease_id).hold
        queue = self._queues[name]
        queue.append((hold, lease_id))
        if len(queue) == 1:
            self._take(name)
            return
        self.wanted.setdefault(queue[0][0], self.now)
        if self.choose.random() < 0.6:
            self.at(self.now + self.choose.uniform(1, 60), lambda: self._give_up(name, hold))

    def _take(self, name: bytes) -> None:
        hold, lease_id = self._queues[name][0]
        self.held[name] = hold, self.now
        if len(self._queues[name]) > 1:
            self.wanted.setdefault(hold, self.now)
        usual_s = self.choose.choices([0.05, 0.6, 3, 20, 200, 4000], [9, 9, 9, 3, 0.5, 0.3])[0]
        work_s = usual_s * self.choose.uniform(0.5, 2)
        end = self.choose.choice([self._unlock, self._unlock, self._close, self.stop_renewing])
        self.at(self.now + work_s, lambda: end(lease_id))

    def _unlock(self, lease_id: LeaseId) -> None:
        for key in list(self._leases[lease_id].keys):
            self.delete(key)
        self.at(self.now + self.choose.choice([0.001, 60]), lambda: self._close(lease_id))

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
        """Delete a key, and let the next one in."""
        super().delete(key)
        self._left({key})

    def revoke(self, lease_id: LeaseId) -> None:
        """End a lease, and let the next ones in."""
        keys = set(self._leases[lease_id].keys)
        super().revoke(lease_id)
        self._left(keys)

    def _left(self, keys: set[bytes]) -> None:
        for name, queue in self._queues.items():
            if not any(hold.key in keys for hold, _ in queue):
                continue
            was_held = queue[0][0].key in keys
            queue[:] = [each for each in queue if each[0].key not in keys]
            if was_held:
                hold, since = self.held.pop(name)
                self.ended.append(TrueHold(name, hold, since, self.now, self._expiring))
                if queue:
                    self._take(name)


class Watchers:
    """Runs of two machines with one history."""

    def __init__(self, place: Path, clock: FakeClock, cluster: Jobs) -> None:
        """No run yet."""
        self.place, self.clock, self.cluster = place, clock, cluster
        self.choose = cluster.choose
        self.looked: list[tuple[float, float, bytes]] = []
        """From when until when each run read keys, and below which prefix."""

    @contextlib.contextmanager
    def opened(self) -> Iterator[SqliteHistory]:
        """Open the history as one of the machines does."""
        now, boot_id = self.clock.now(), self.choose.choice("ab")
        mark = ClockAnchor(wall_at=now, boot_id=boot_id, steady_at=now - START + ord(boot_id))
        with open_history(self.place, mark) as history:
            yield history

    async def look(self, kind: str, prefix: bytes = b"/l/") -> None:
        """Check once, scan for a while, or watch for some runs."""
        request = ScanRequest(
            prefixes=(prefix,),
            policy=Policy(is_alerting=kind != "scan"),
            window_s=0.0,
            sessions=True,
            mode=ScanMode(kind),
        )
        began_at = self.clock.now()
        for _ in range(0 if kind == "check" else 25):
            name = self.choose.choice(NAMES)
            came_at = began_at + self.choose.uniform(0, 60)
            self.cluster.at(came_at, partial(self.cluster.come, name))
        if kind == "serve":
            stop = StopRequest()
            self.cluster.at(began_at + self.choose.uniform(1, 4) * RUN_S, stop.end_watch)
            async for _ in scan_continuously(self.cluster, self.clock, request, stop, self.opened):
                pass
        else:
            request = replace(request, window_s=20.0 if kind == "scan" else 0.0)
            with self.opened() as history:
                await scan(request, ScanEnvironment(self.cluster, self.clock, history=history))
        self.looked.append((began_at, self.clock.now(), prefix))

    def recalled(self) -> PriorRuns:
        """What the next run is told."""
        holds = [hold for hold, _ in self.cluster.held.values()]
        with self.opened() as history:
            return ask(
                history,
                holds,
                cluster_id=self.cluster.cluster_id,
                revision=self.cluster.revision,
                prefixes=(b"/l/",),
            )


def played(place: Path, seed: int) -> tuple[Jobs, Watchers, PriorRuns]:
    """Some hours with a few hundred events."""

    async def story() -> tuple[Jobs, Watchers, PriorRuns]:
        choose = random.Random(seed)  # noqa: S311
        clock = FakeClock()
        cluster = Jobs(clock, choose)
        watchers = Watchers(place, clock, cluster)
        for _ in range(60):
            name = choose.choice(NAMES)
            cluster.at(START + choose.uniform(0, HOURS_S), partial(cluster.come, name))
        while clock.now() < START + HOURS_S:
            kind = choose.choices(["check", "scan", "serve"], [8, 2, 1])[0]
            await watchers.look(kind, choose.choice([b"/l/", b"/l/", b"/l/", b"/l/orders/"]))
            await clock.sleep(choose.choice([1, 30, 300, 300, 2000]))
        for _ in range(2):
            await watchers.look("check")
        return cluster, watchers, watchers.recalled()

    return run(story())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_sum_says_more_than_was_true(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Never too many released holds, never too short a longest one, never too much long time."""
    monkeypatch.setattr("lockdoctor.scan.continuous_scan.RUN_S", RUN_S)
    cluster, watchers, past = played(tmp_path / "history", seed)
    first_at, last_at = watchers.looked[0][0], watchers.looked[-1][0]

    assert len(cluster.ended) > 100
    assert sum(each.released for each in past.records.values()) > 10
    for name in NAMES:
        family = [each for each in cluster.ended if FAMILIES[each.name] == FAMILIES[name]]
        freed = [each for each in family if not each.has_expired and each.until > first_at]
        seen = [each for each in freed if each.until < last_at and was_seen(each, watchers)]
        record = past.records.get(LockId(name, Recipe.GO_MUTEX))
        if record is None:  # no run saw one of them end
            continue

        assert record.since_at >= first_at
        assert record.released <= len(freed)
        assert record.hours <= len({each.until // 3600 for each in freed})
        assert record.longest_s > max([0.0, *(true_s(each, first_at) for each in seen)]) - SLACK_S
        assert record.released_after_s <= max([0.0, *(true_s(each, first_at) for each in freed)])
    assert all(since_at >= cluster.wanted[hold] for hold, since_at in past.kept_out.items())


def true_s(hold: TrueHold, first_at: float) -> float:
    """How long a hold lasted since the first run."""
    return hold.until - max(hold.since, first_at)


def was_seen(hold: TrueHold, watchers: Watchers) -> bool:
    """Whether a run read the key at its beginning or its end, while it held the lock."""
    return any(
        hold.name.startswith(prefix) and hold.since < at - SLACK_S < at + SLACK_S < hold.until
        for began_at, ended_at, prefix in watchers.looked
        for at in (began_at, ended_at)
    )
