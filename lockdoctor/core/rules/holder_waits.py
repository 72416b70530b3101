"""
Decide which holders wait for another lock, and behind what.

The rules are the same for a scanned lock and for a queue that was fetched from outside the
prefixes, so that a script spares the same workers whichever prefixes it reads.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S, HolderWaits
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockId, LockKey
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.wait_graph import Cycle, Queue, find_cycles, map_awaited_locks


class TimedQueue(NamedTuple):
    """A held lock for which sessions have queued, with lower bounds on the ages of its keys."""

    lock: Lock
    held_s: float
    waited_s: Mapping[bytes, float]
    """How long each waiter has waited, by its key."""
    sessions: Collection[LeaseId]
    """The sessions that have queued behind this hold, including those that gave up."""
    limit_s: float | None
    """The lock's hold limit; None if it has none, or is known to be over it."""
    looks_leaked: bool = False
    """Whether the hold is leaked or suspect. Only a scanned lock has a verdict."""

    @classmethod
    def of(cls, report: LockReport, sessions: Collection[LeaseId]) -> TimedQueue:
        """Return the queue of a scanned lock."""
        waiters = (key.key for key in report.lock.waiters)
        waited_s = dict(zip(waiters, report.waited_s, strict=True))
        is_leaked = report.leak is not None and report.leak.kind is VerdictKind.LEAKED_LOCK
        limit_s = None if is_leaked else report.max_hold_s
        return cls(report.lock, report.held_s, waited_s, sessions, limit_s, report.leak is not None)


class Blockers(NamedTuple):
    """The waits that can earn a grace period."""

    stuck_holds: Mapping[LeaseId, list[int]]
    """For each session, the create revisions of the stuck holds that it has queued behind."""
    long_waiters: Collection[LeaseId]
    """The sessions that have waited for long, even if their queue keeps moving."""


class Waits:
    """The waits in some queues, given how long a hold or a wait must last to count."""

    def __init__(self, queues: Iterable[TimedQueue], min_age_s: float) -> None:
        # Sorted, so that the order of the prefixes does not decide which of two waits is named.
        self.queues = {queue.lock.id: queue for queue in sorted(queues, key=lambda q: q.lock.name)}
        self.min_age_s = min_age_s

    def has_lasted(self, lock: Lock, key: LockKey) -> bool:
        """Return whether a key has held a lock, or waited for it, for at least `min_age_s`."""
        queue = self.queues[lock.id]
        return (queue.held_s if key is lock.holder else queue.waited_s[key.key]) >= self.min_age_s

    def describe(self, lock_id: LockId, *, is_attempt: bool = False) -> HolderWaits:
        """Return the evidence that a session waits for this lock, or has tried to acquire it."""
        return HolderWaits(lock_id.name, is_attempt, self.queues[lock_id].limit_s)

    def map_lasting_waits(self) -> dict[LockId, HolderWaits]:
        """Map each blocking lock whose holder has long been in another queue to that wait."""
        locks = [queue.lock for queue in self.queues.values()]
        # No single hold blocks a wait in a queue that keeps moving. But such a wait can still
        # explain why the waiting session has held another lock for so long.
        awaited = map_awaited_locks([lock for lock in locks if lock.waiters], self.has_lasted)
        # Waiters that time out come and go. A wait behind a stuck hold counts in their absence too.
        stuck = [lock for lock in locks if self.has_lasted(lock, lock.keys[0])]
        awaited = map_awaited_locks(stuck, self.has_lasted) | awaited
        return {lock_id: self.describe(others[0]) for lock_id, others in awaited.items()}

    def map_tried_locks(self) -> dict[LeaseId, HolderWaits]:
        """Map each session that has queued behind a stuck hold, or for long, to that wait."""
        tried: dict[LeaseId, HolderWaits] = {}
        for lock, sessions in self._list_waits():
            attempt = self.describe(lock.id, is_attempt=True)
            for session in sessions:
                if session not in tried or not tried[session].is_likely_cause:
                    tried[session] = attempt
        return tried

    def map_queued_sessions(self) -> dict[bytes, set[LeaseId]]:
        """Map each lock name to the sessions that queued behind its stuck hold, or for long."""
        queued: dict[bytes, set[LeaseId]] = {}
        for lock, sessions in self._list_waits():
            if sessions:
                queued.setdefault(lock.name, set()).update(sessions)
        return queued

    def find_mutual_waits(self) -> list[Cycle]:
        """Return the cycles that waits and attempts form, even if none of the waits has lasted."""
        return find_cycles(self._list_waits())

    def find_blockers(self) -> Blockers:
        """Return the sessions that are behind a stuck hold, or have waited for long."""
        long_waiters = {session for _, sessions in self._list_long_waits() for session in sessions}
        stuck_holds: dict[LeaseId, list[int]] = {}
        for lock, sessions in self._list_stuck_locks():
            revision = lock.keys[0].create_revision
            for session in sessions:
                stuck_holds.setdefault(session, []).append(revision)
        return Blockers(stuck_holds, long_waiters)

    def _list_waits(self) -> Iterator[Queue]:
        yield from self._list_stuck_locks()
        yield from self._list_long_waits()

    def _list_long_waits(self) -> Iterator[Queue]:
        """Yield each lock with the sessions that have long waited, even in a busy queue."""
        for queue in self.queues.values():
            # Not `min_age_s`: any wait for a busy lock can last for the whole of a short run.
            keys = (key for key in queue.lock.waiters if queue.waited_s[key.key] >= MIN_WAIT_AGE_S)
            sessions = {key.lease_id for key in keys}.intersection(queue.sessions)
            yield _drop_owners(queue.lock, sessions)

    def _list_stuck_locks(self) -> Iterator[Queue]:
        """
        Yield each lock whose hold is stuck, with the sessions that have queued behind it.

        A single attempt is enough. A hold counts as stuck if it is leaked or suspect, or if it has
        lasted at least `min_age_s`.
        """
        for queue in self.queues.values():
            if queue.looks_leaked or queue.held_s >= self.min_age_s:
                yield _drop_owners(queue.lock, queue.sessions)


def _drop_owners(lock: Lock, sessions: Iterable[LeaseId]) -> Queue:
    """Return a queue without the lock's own holders, which queued before they acquired it."""
    # A session that holds /a/b and queues for /a is a real waiter, behind its own key.
    owners = () if lock.foreign_holder else lock.owners
    return Queue(lock, set(sessions).difference(key.lease_id for key in owners))
