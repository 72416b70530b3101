"""Previous holds read from a real etcd's old revisions, checked against a random queue."""

from random import Random
from typing import NamedTuple

import pytest

from lockdoctor.core.analysis.scan_data import PrefixData
from lockdoctor.core.evidence.holds import EarlierHolds, PastUnread
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.past.previous_holds import PreviousHoldsReader
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run


class TrueHold(NamedTuple):
    """The revisions at which a hold actually began and ended."""

    began: int
    ended: int


class Queue:
    """A lock's queue, with a record of its actual holds."""

    def __init__(self, writer: Writer, name: bytes) -> None:
        """Start with an empty queue."""
        self.writer, self.name = writer, name
        self.keys: list[tuple[bytes, LeaseId]] = []
        self.revision = 0
        self.began = 0
        self.holds: list[TrueHold] = []

    async def noise(self, writes: int) -> None:
        """Advance the revision by writing an unrelated key."""
        for _ in range(writes):
            self.revision = await self.writer.put(b"/noise")

    async def join(self) -> None:
        """Join the queue with a new lease."""
        lease_id = await self.writer.grant(600)
        key = self.name + b"/%x" % lease_id
        self.revision = await self.writer.put(key, lease_id=lease_id)
        self.keys.append((key, lease_id))
        if len(self.keys) == 1:
            self.began = self.revision

    async def leave(self, place: int, *, with_lease: bool) -> None:
        """Leave the queue by deleting the key or revoking its lease."""
        key, lease_id = self.keys.pop(place)
        await (self.writer.revoke(lease_id) if with_lease else self.writer.delete(key))
        self.revision += 1
        if place == 0:
            self.holds.append(TrueHold(self.began, self.revision))
            self.began = self.revision if self.keys else 0


async def simulate(queue: Queue, random: Random) -> None:
    """Simulate clients that queue, release and give up, ending with the lock held."""
    for _ in range(80):
        await queue.noise(random.choice([1, 1, 3, random.randrange(60)]))
        if queue.keys and random.random() < 0.5:
            place = 0 if random.random() < 0.8 else len(queue.keys) - 1
            await queue.leave(place, with_lease=random.random() < 0.3)
        else:
            await queue.join()
        if random.random() < 0.01:
            await queue.writer.compact()
    for _ in range(2):
        await queue.join()
    await queue.noise(random.choice([5, 300]))


@pytest.mark.etcd
@pytest.mark.parametrize("seed", range(4))
def test_reported_bounds_hold_for_every_previous_hold(
    etcd: EtcdServer, prefix: bytes, seed: int
) -> None:
    """This includes holds that no read landed on."""
    evidence, queue = run(simulate_and_read(etcd, prefix, seed, waiters=0))

    if isinstance(evidence, PastUnread):
        return
    seen_from = queue.revision - evidence.this_at_least - evidence.writes
    earlier = [hold for hold in queue.holds if hold.ended > seen_from]
    assert evidence.met <= len(earlier)
    assert evidence.this_at_least <= queue.revision - queue.began
    assert evidence.longest_at_most >= max((hold.ended - hold.began for hold in earlier), default=0)


@pytest.mark.slow
@pytest.mark.etcd
def test_oldest_key_read_returns_one_key_despite_thousands_of_waiters(
    etcd: EtcdServer, prefix: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lockdoctor.scan.past.previous_holds.MAX_SEARCH_S", 60.0)
    monkeypatch.setattr("lockdoctor.scan.past.previous_holds.MAX_EXTRA_READ_S", 60.0)

    async def oldest() -> int:
        async with connected(etcd.endpoint) as cluster:
            read = await cluster.oldest_keys(prefix, queue.revision)
            return len(read.keys) if read else 0

    evidence, queue = run(simulate_and_read(etcd, prefix, 1, waiters=3000))

    assert run(oldest()) == 1
    assert isinstance(evidence, EarlierHolds)
    assert evidence.this_at_least <= queue.revision - queue.began


async def simulate_and_read(
    etcd: EtcdServer, prefix: bytes, seed: int, waiters: int
) -> tuple[EarlierHolds | PastUnread, Queue]:
    """Simulate a queue, and return the evidence read from etcd along with the actual holds."""
    name = prefix + b"orders"
    async with writing(etcd.address) as writer, connected(etcd.endpoint) as cluster:
        queue = Queue(writer, name)
        await simulate(queue, Random(seed))  # noqa: S311 - a test needs no secrets
        for number in range(waiters):
            queue.revision = await writer.put(name + b"/%x" % (0x1000 + number))
        first = await cluster.keys(prefix)
        await queue.noise(5)
        prefix_data = PrefixData(
            prefix=prefix,
            first=first,
            last=await cluster.keys(prefix),
            events=(),
            first_locks=group_into_locks(first.keys, prefix, Policy()),
        )
        evidence_by_lock = await PreviousHoldsReader(cluster, SystemClock()).read([prefix_data], [])
    evidence = evidence_by_lock[LockId(name, Recipe.GO_MUTEX)]
    assert isinstance(evidence, EarlierHolds | PastUnread)
    return evidence, queue
