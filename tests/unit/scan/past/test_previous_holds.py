"""Tests that the evidence about a lock's previous holds is true for any history."""

import asyncio
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.analysis.scan_data import PrefixData
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import EarlierHolds, PastUnread, UnreadReason
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Hold, KeySnapshot
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import RevisionTime
from lockdoctor.scan.past.previous_holds import MAX_READS, PreviousHoldsReader
from tests.support.effort import examples
from tests.support.fakes.cluster import FakeClock, FakeCluster

NAME = b"/l/q"


class TrueHold(NamedTuple):
    """The ground truth for one hold."""

    hold: Hold
    began: int
    ended: int
    began_at: float
    ended_at: float


class World:
    """A fake cluster that records the time of every revision."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.at = {1: self.clock.now()}
        self.marks: list[RevisionTime] = []
        self.evidence: Evidence | None = None
        """The last scan's evidence about the lock's previous holds."""

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.clock.advance(seconds)

    def noise(self, writes: int, for_s: float = 0.0) -> None:
        """Write to other keys, at a steady rate."""
        for _ in range(writes):
            self.wait(for_s / writes)
            self.put(b"/noise")

    def put(self, key: bytes) -> None:
        """Write a key. A queue key gets the lease whose ID ends its name, as in a Go mutex."""
        lease = NO_LEASE
        if key.startswith(NAME):
            lease = self.cluster.grant(10**9, int(key.rpartition(b"/")[2], 16))
        self.cluster.put(key, lease_id=lease)
        self.at[self.cluster.revision] = self.clock.now()

    def delete(self, key: bytes) -> None:
        """Delete a key."""
        self.cluster.delete(key)
        self.at.setdefault(self.cluster.revision, self.clock.now())

    def mark(self) -> None:
        """Record the current revision and time, as a run would."""
        now = self.clock.now()
        self.marks.append(
            RevisionTime(asked_at=now, answered_at=now, revision=self.cluster.revision)
        )

    async def scan(
        self, writes: int, compacts_after_s: float | None = None
    ) -> tuple[EarlierHolds | None, int]:
        """Sample the lock for a minute, then read its previous holds."""
        first = await self.cluster.keys(b"/l/")
        self.noise(writes, 60.0)
        last = await self.cluster.keys(b"/l/")
        prefix = PrefixData(
            prefix=b"/l/",
            first=first,
            last=last,
            events=(),
            first_locks=group_into_locks(first.keys, b"/l/", Policy()),
        )
        marks = [*self.marks, *map(_mark, (first, last))]
        if compacts_after_s is not None:
            self.cluster.at(self.clock.now() + compacts_after_s, self.cluster.compact)
        evidence = await PreviousHoldsReader(self.cluster, self.clock).read([prefix], marks)
        self.evidence = next((item for lock, item in evidence.items() if lock.name == NAME), None)
        return self.evidence if isinstance(self.evidence, EarlierHolds) else None, last.revision

    def holds(self, now: int) -> list[TrueHold]:
        """Replay every write and return the true sequence of holds."""
        true_holds: list[TrueHold] = []
        standing: dict[bytes, int] = {}
        by_revision: dict[int, list[tuple[bytes, int | None]]] = {}
        for revision, key, written in self.cluster._log:
            change = (key, written.create_revision if written else None)
            by_revision.setdefault(revision, []).append(change)
        current: tuple[Hold, int] | None = None
        for revision in range(1, now + 1):
            for key, created in by_revision.get(revision, ()):
                if key.startswith(NAME + b"/"):
                    standing.pop(key, None)
                    standing |= {key: created} if created else {}
            first = min(((c, k) for k, c in standing.items()), default=None)
            holder = Hold(first[1], first[0]) if first else None
            if current and current[0] != holder:
                began = current[1]
                true_holds.append(
                    TrueHold(current[0], began, revision, self.at[began], self.at[revision])
                )
                current = None
            if holder and current is None:
                current = holder, revision
        assert current
        true_holds.append(
            TrueHold(current[0], current[1], now, self.at[current[1]], self.clock.now())
        )
        return [
            true_hold
            for true_hold in true_holds
            if true_hold.hold.key.count(b"/") == NAME.count(b"/") + 1
        ]


def _mark(keys: KeySnapshot) -> RevisionTime:
    return RevisionTime(
        asked_at=keys.asked_at, answered_at=keys.answered_at, revision=keys.revision
    )


def random_history(world: World, random: Random) -> None:
    """Let clients queue, give up, hold and release, amid bursts of unrelated writes."""
    queue: list[bytes] = []
    for number in range(random.choice([3, 40, 150])):
        world.wait(random.expovariate(1) * random.choice([0.01, 1, 300]))
        world.noise(random.choice([0, 0, 1, 5, random.randrange(400)]))
        if random.random() < 0.2:
            world.mark()
        if random.random() < 0.02:
            world.cluster.compact()
        if queue and random.random() < 0.5:
            world.delete(queue.pop(0 if random.random() < 0.8 else -1))
        else:  # Occasionally lock /l/q/eu, which also blocks /l/q.
            below = b"/eu" if random.random() < 0.1 else b""
            queue.append(NAME + below + b"/%x" % (0x1000 + number))
            world.put(queue[-1])
    while queue and (queue[0].count(b"/") > NAME.count(b"/") + 1):
        world.delete(queue.pop(0))
    for number in range(3):
        world.put(NAME + b"/%x" % (0x9000 + number))
    world.noise(random.randrange(300), random.choice([1.0, 5000.0]))


@examples(60)
@given(st.integers(0, 10**9))
def test_reported_bounds_are_true_for_any_random_history(seed: int) -> None:
    random, world = Random(seed), World()  # noqa: S311 - a test needs no secrets
    random_history(world, random)
    previous, now = asyncio.run(
        world.scan(random.choice([1, 30, 500]), random.choice([None, None, 0.005, 0.03]))
    )
    assert world.cluster.old_reads <= 2 * (MAX_READS + 2)  # of /l/q and /l/q/eu
    if previous is None:
        return
    *earlier, this = world.holds(now)
    covered = [
        hold for hold in earlier if hold.ended > now - previous.this_at_least - previous.writes
    ]

    assert previous.met <= len(covered)
    assert previous.this_at_least <= now - this.began
    assert previous.this_at_least_s <= this.ended_at - this.began_at + 1e-6
    lengths = [hold.ended - hold.began for hold in covered]
    assert max(lengths, default=0) <= previous.longest_at_most
    assert max((hold.writes for hold in previous.latest), default=0) <= max(lengths, default=0)
    assert previous.alike <= sum(length >= now - this.began for length in lengths)
    seconds = [hold.ended_at - hold.began_at for hold in covered]
    assert previous.longest_at_least_s <= max(seconds, default=0) + 1e-6
    if previous.longest_at_most_s is not None:
        assert max(seconds, default=0) <= previous.longest_at_most_s + 1e-6
    if previous.since_at is not None:  # Every hold that ended since then must be covered.
        assert all(hold in covered for hold in earlier if hold.ended_at > previous.since_at + 1e-6)


@pytest.mark.parametrize(
    ("is_compacted", "said"), [(False, None), (True, PastUnread(UnreadReason.COMPACTED))]
)
def test_previous_holds_are_unreadable_only_after_compaction(
    is_compacted: bool,  # noqa: FBT001 - a parameter of the test
    said: Evidence | None,
) -> None:
    """The first key ever written has no previous holds, which is not a gap."""
    world = World()
    if is_compacted:
        world.noise(9)
        world.cluster.compact()
    world.put(NAME + b"/1000")
    world.put(NAME + b"/1001")

    asyncio.run(world.scan(9))

    assert world.evidence == said


def jobs(world: World, number: int, for_s: float, writes: int) -> None:
    """Run `number` consecutive holds, always with a waiter queued."""
    world.put(NAME + b"/1000")
    for index in range(number):
        world.put(NAME + b"/%x" % (0x1001 + index))
        world.noise(writes, for_s)
        world.delete(NAME + b"/%x" % (0x1000 + index))
    world.put(NAME + b"/ffff")


def test_hold_as_long_as_previous_ones_is_usual() -> None:
    world = World()
    jobs(world, 6, 100.0, 200)

    previous, _ = asyncio.run(world.scan(120))

    assert previous
    assert previous.alike >= 3


def test_long_hold_after_short_ones_is_unusual() -> None:
    world = World()
    jobs(world, 50, 1.0, 5)
    world.noise(1000, 300.0)

    previous, _ = asyncio.run(world.scan(200))

    assert previous
    assert previous.alike == 0
    assert previous.longest_at_most * 3 <= previous.this_at_least
