"""The blocking tree: which locks are stuck because their holders wait for other locks."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct

from lockdoctor.core.evidence.queue import Blocks
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockId
from lockdoctor.core.report.strong_components import find_strong_components

MAX_COUNT_STEPS = 1_000_000
"""How many edges may be followed to count blocked waiters, for all roots together."""


class BlockedLock(Struct, frozen=True, kw_only=True):
    """One row of the blocking tree."""

    lock: LockId
    level: int
    """The depth in the tree. 0 is a root, whose holder waits for no lock or is in a deadlock."""
    behind: LockId | None
    """The lock that this lock's holder waits for; None for a root."""
    session: LeaseId | None
    """The holder's lease."""
    waiters: int
    """The number of waiters in this lock's own queue."""
    total_waiters: int | None
    """
    For a root, the waiters in its queue and in all queues behind it. None for other locks, or if
    there were too many to count.
    """


class BlockingTree:
    """Arranges locks into trees: a lock's children are the locks whose holders wait for it."""

    def __init__(self, locks: Sequence[Lock], waits: Mapping[LockId, Sequence[LockId]]) -> None:
        """
        Build the tree.

        Args:
            waits: For each lock, the locks that its holder waits for.
        """
        self.locks = {lock.id: lock for lock in locks}
        self.waits = waits
        self.children: dict[LockId, list[LockId]] = {}
        for child, parents in waits.items():
            for parent in parents:
                self.children.setdefault(parent, []).append(child)
        self.steps = 0  # edges followed so far by all counts, limited by MAX_COUNT_STEPS
        self.shown: set[LockId] = set()  # the locks that already have a row

    def list_rows(self) -> Iterator[BlockedLock]:
        """
        Yield the rows depth first, starting with the root that blocks the most waiters.

        Each lock appears once. A lock that neither blocks another lock nor is blocked is omitted.
        """
        # A root blocks the holders of other locks, while its own holder waits for none.
        roots = [lock_id for lock_id in self.children if lock_id not in self.waits]
        waiter_counts = {lock_id: self._count_waiters(lock_id) for lock_id in roots}
        for lock_id in sorted(
            roots, key=lambda lock_id: (-(waiter_counts[lock_id] or 0), lock_id.name)
        ):
            yield from self._walk(lock_id, waiter_counts[lock_id])
        # The remaining locks are in or behind a deadlock, which has no natural root. The components
        # are sorted sinks first, so reverse them to start with the cycles that block the others.
        for cycle in reversed(find_strong_components(self.children)):
            if self.shown.isdisjoint(cycle):
                first = min(cycle, key=lambda lock_id: lock_id.name)
                yield from self._walk(first, self._count_waiters(first))

    def _walk(self, root: LockId, blocks: int | None) -> Iterator[BlockedLock]:
        """
        Yield the rows of a root and its descendants, skipping those already yielded.

        Args:
            blocks: How many waiters the root blocks in total; None if too many to count.
        """
        pending: list[tuple[LockId, LockId | None, int]] = [(root, None, 0)]
        while pending:
            lock_id, parent, level = pending.pop()
            if lock_id in self.shown:
                continue
            self.shown.add(lock_id)
            lock = self.locks[lock_id]
            yield BlockedLock(
                lock=lock_id,
                level=level,
                behind=parent,
                session=lock.holder.lease_id if lock.holder and lock.holder.has_lease else None,
                waiters=len(lock.waiters),
                total_waiters=None if parent else blocks,
            )
            children = self.children.get(lock_id, ())
            pending += [(child, lock_id, level + 1) for child in reversed(children)]

    def count_blocked(self, lock_ids: Collection[LockId]) -> Blocks | None:
        """Count the waiters and locks behind some locks; None if that takes too many steps."""
        reached, pending = set(lock_ids), list(lock_ids)
        while pending:
            for child in self.children.get(pending.pop(), ()):
                self.steps += 1
                if self.steps > MAX_COUNT_STEPS:
                    return None
                if child not in reached:
                    reached.add(child)
                    pending.append(child)
        waiters = sum(len(self.locks[lock_id].waiters) for lock_id in reached)
        return Blocks(waiters, locks=len(reached) - len(lock_ids))  # exclude `lock_ids`

    def _count_waiters(self, lock_id: LockId) -> int | None:
        blocked = self.count_blocked([lock_id])
        return blocked.waiters if blocked else None
