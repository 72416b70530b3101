"""What is read from a real etcd's old revisions is true of a random queue that was played there."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

import pytest

from lockdoctor.analysis.scan_data import PrefixData
from lockdoctor.evidence.holds import EarlierHolds, PastUnread
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import LockId, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.grouping import locks
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.previous_holds import EarlierHoldsReader
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run


class TrueHold(NamedTuple):
    """One hold, by the revisions at which it began and ended."""

    began: int
    ended: int


class Queue:
    """A lock's queue, and who held the lock at which revision."""

    def __init__(self, writer: Writer, name: bytes) -> None:
        """Begin with an empty queue."""
        self.writer, self.name = writer, name
        self.keys: list[tuple[bytes, LeaseId]] = []
        self.revision = 0
        self.began = 0
        self.holds: list[TrueHold] = []

    async def noise(self, writes: int) -> None:
        """Write another key."""
        for _ in range(writes):
            self.revision = await self.writer.put(b"/noise")

    async def come(self) -> None:
        """Ask for the lock."""
        lease_id = await self.writer.grant(600)
        key = self.name + b"/%x" % lease_id
        self.revision = await self.writer.put(key, lease_id=lease_id)
        self.keys.append((key, lease_id))
        if len(self.keys) == 1:
            self.began = self.revision

    async def leave(self, place: int, *, with_lease: bool) -> None:
        """Release the lock or give up: delete the key, or end its lease."""
        key, lease_id = self.keys.pop(place)
        await (self.writer.revoke(lease_id) if with_lease else self.writer.delete(key))
        self.revision += 1
        if place == 0:
            self.holds.append(TrueHold(self.began, self.revision))
            self.began = self.revision if self.keys else 0


async def play(queue: Queue, random: Random) -> None:
    """Let clients come, work, release and give up, with idle times; then one holds on."""
    for _ in range(80):
        await queue.noise(random.choice([1, 1, 3, random.randrange(60)]))
        if queue.keys and random.random() < 0.5:
            place = 0 if random.random() < 0.8 else len(queue.keys) - 1
            await queue.leave(place, with_lease=random.random() < 0.3)
        else:
            await queue.come()
        if random.random() < 0.01:
            await queue.writer.compact()
    for _ in range(2):
        await queue.come()
    await queue.noise(random.choice([5, 300]))


@pytest.mark.etcd
@pytest.mark.parametrize("seed", range(4))
def test_no_statement_is_false(etcd: EtcdServer, prefix: bytes, seed: int) -> None:
    """Each bound holds for every earlier hold, also for those that no read met."""
    found, queue = run(told(etcd, prefix, seed, waiters=0))

    if isinstance(found, PastUnread):
        return
    seen_from = queue.revision - found.this_at_least - found.writes
    earlier = [each for each in queue.holds if each.ended > seen_from]
    assert found.met <= len(earlier)
    assert found.this_at_least <= queue.revision - queue.began
    assert found.longest_at_most >= max((each.ended - each.began for each in earlier), default=0)


@pytest.mark.slow
@pytest.mark.etcd
def test_thousands_of_waiters_are_no_burden(
    etcd: EtcdServer, prefix: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each read returns one key, whatever the queue. The speed of the machine is not tested."""
    monkeypatch.setattr("lockdoctor.scan.previous_holds.MAX_S", 60.0)
    monkeypatch.setattr("lockdoctor.scan.previous_holds.MAX_READ_S", 60.0)

    async def oldest() -> int:
        async with connected(etcd.endpoint) as cluster:
            read = await cluster.oldest_key(prefix, queue.revision)
            return len(read.keys) if read else 0

    found, queue = run(told(etcd, prefix, 1, waiters=3000))

    assert run(oldest()) == 1
    assert isinstance(found, EarlierHolds)
    assert found.this_at_least <= queue.revision - queue.began


async def told(
    etcd: EtcdServer, prefix: bytes, seed: int, waiters: int
) -> tuple[EarlierHolds | PastUnread, Queue]:
    """Return what is read of a lock's past, and what it was."""
    name = prefix + b"orders"
    async with writing(etcd.address) as writer, connected(etcd.endpoint) as cluster:
        queue = Queue(writer, name)
        await play(queue, Random(seed))  # noqa: S311 - a test needs no secrets
        for number in range(waiters):
            queue.revision = await writer.put(name + b"/%x" % (0x1000 + number))
        first = await cluster.keys(prefix)
        await queue.noise(5)
        facts = PrefixData(
            prefix=prefix,
            first=first,
            last=await cluster.keys(prefix),
            events=(),
            first_locks=locks(first.keys, prefix, Policy()),
        )
        found = await EarlierHoldsReader(cluster, SystemClock()).read([facts], [])
    evidence = found[LockId(name, Recipe.GO_MUTEX)]
    assert isinstance(evidence, EarlierHolds | PastUnread)
    return evidence, queue
