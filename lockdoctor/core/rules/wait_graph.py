"""
The wait-for graph of sessions: find cycles, and locks blocked behind other locks.

`find_cycles` is the one search for cycles. Its callers differ only in which waits they count: those
that have lasted, for a deadlock; attempts too, for a cycle of retries or before a write.

The nodes are sessions (leases). A session is not a thread: a whole process often shares one. Two
healthy replicas can therefore appear to wait for each other for a moment, when different goroutines
hold and wait. To rule that out, a deadlock needs waits that have lasted: the hold ahead was
unchanged for long enough, and the waiter kept its key.

A cycle consists only of waits for holders. In Go's recipe, a waiter also waits for the waiters
ahead of it. But a cycle through such a wait requires a session that waits in two queues at once,
which a single thread cannot do. Counting those cycles would report healthy standbys that queue for
two leader locks.

Time and memory are proportional to the number of keys.

Source: waitDeletes in etcd's client/v3/concurrency/key.go.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey, Recipe
from lockdoctor.core.report.strong_components import find_strong_components


class WaitEdge(NamedTuple):
    """An edge of the wait-for graph: in the queue of `lock`, `waiter` waits for another session."""

    waiter: LeaseId
    lock: Lock
    waits_for: LeaseId
    """The session that holds the lock."""


class Queue(NamedTuple):
    """A held lock, and the sessions that count as waiting for it."""

    lock: Lock
    sessions: Collection[LeaseId]


class Cycle(Struct, frozen=True, dict=True):
    """Sessions that each wait for another of them. Cycles that share a session count as one."""

    waits: Sequence[WaitEdge]
    """Every wait of one of the sessions for another, sorted by lock name."""

    @cached_property
    def sessions(self) -> frozenset[LeaseId]:
        return frozenset(wait.waiter for wait in self.waits)

    @cached_property
    def locks(self) -> frozenset[LockId]:
        """The locks that one of the sessions holds, and one waits for."""
        return frozenset(wait.lock.id for wait in self.waits)

    @cached_property
    def edges(self) -> tuple[WaitEdge, ...]:
        """
        One short ring of the waits, in order: each edge's waiter waits for the next edge's waiter.

        The search starts from the MAX_SEARCH_STARTS sessions that are part of the most waits.
        """
        by_waiter = defaultdict(list)
        for wait in self.waits:
            by_waiter[wait.waiter].append(wait)
        counts = Counter(
            session for edge in self.waits for session in (edge.waiter, edge.waits_for)
        )
        starts = sorted(counts, key=lambda session: (-counts[session], session))
        rings = (_find_ring(start, by_waiter) for start in starts[:MAX_SEARCH_STARTS])
        return min(rings, key=lambda ring: (len(ring), _list_waits(ring)))


MAX_SEARCH_STARTS = 16
"""The maximum number of sessions from which to start the search for a short cycle."""

FIFO_RECIPES = frozenset({Recipe.GO_MUTEX, Recipe.VITESS})
"""The recipes in which each waiter waits for every key ahead of it."""

type HasLasted = Callable[[Lock, LockKey], bool]
"""A function that returns whether a key has held a lock, or waited for it, for long enough."""


def can_deadlock(lock: Lock) -> bool:
    """
    Return whether the waits for a lock can be part of a deadlock.

    Three kinds of lock are excluded:

    - Elections. Candidates wait indefinitely by design, and often do other work meanwhile.
    - Locks with several holders at once, where a waiter does not wait for every key ahead of it.
    - Queues that may extend beyond the scanned prefix, whose real holder may not have been read.
    """
    is_held = lock.holder is not None and lock.kind is Kind.LOCK
    return is_held and lock.queue_is_whole and lock.recipe in FIFO_RECIPES


class Link(NamedTuple):
    """
    A session that holds a contended lock and also waits for a lock.

    Deadlock cycles and blocking trees are chains of such links. A link lasts for as long as the
    session has at least one hold and one wait.
    """

    holds: list[LockKey]
    """The session's holds that have waiters."""
    waits: list[tuple[LockKey, LockKey]]
    """For each lock that the session waits for: its own key, and the holder's key."""


def list_links(locks: Iterable[Lock]) -> list[Link]:
    """Return the links among the given locks, regardless of how long they have existed."""
    queues = [lock.keys for lock in locks if lock.waiters and can_deadlock(lock)]
    links: dict[LeaseId, Link] = {}
    for queue in queues:
        if queue[0].has_lease:
            links.setdefault(queue[0].lease_id, Link([], [])).holds.append(queue[0])
    for holder, *waiters in queues:
        for waiter in waiters:
            if link := links.get(waiter.lease_id):
                link.waits.append((waiter, holder))
    return [link for link in links.values() if link.waits]


def map_awaited_locks(locks: Sequence[Lock], has_lasted: HasLasted) -> dict[LockId, list[LockId]]:
    """Map each lock whose holder itself waits to the other locks that it waits for, in order."""
    # Only holders get an entry, because one queue can have 100,000 waiters that hold nothing.
    waits: dict[LeaseId, dict[LockId, None]] = {lock.keys[0].lease_id: {} for lock in locks}
    for lock in locks:
        for key in lock.waiters:
            if key.has_lease and key.lease_id in waits and has_lasted(lock, key):
                waits[key.lease_id][lock.id] = None
    return {
        lock.id: awaited
        for lock in locks
        if (awaited := [other for other in waits[lock.keys[0].lease_id] if other != lock.id])
    }


def find_cycles(queues: Iterable[Queue]) -> list[Cycle]:
    """Return the cycles of waits in some queues. The caller decides which waits count."""
    by_name = sorted(queues, key=lambda queue: queue.lock.name)
    holders = [queue.lock.keys[0].lease_id for queue in by_name]
    # Only a session that holds a lock can be in a cycle, and most waiters hold none. Keys without
    # a lease are no session, although they share an ID.
    candidates = set(holders) - {NO_LEASE}
    waits = [
        WaitEdge(session, queue.lock, holder)
        for queue, holder in zip(by_name, holders, strict=True)
        for session in sorted(candidates.intersection(queue.sessions))
    ]
    ahead = defaultdict(list)
    for wait in waits:
        ahead[wait.waiter].append(wait.waits_for)
    components = find_strong_components(ahead)
    index_of = {session: index for index, members in enumerate(components) for session in members}
    inside: list[list[WaitEdge]] = [[] for _ in components]
    for wait in waits:
        if wait.waiter in index_of and index_of[wait.waiter] == index_of.get(wait.waits_for):
            inside[index_of[wait.waiter]].append(wait)
    return list(map(Cycle, inside))


def find_standing_cycles(
    locks: Iterable[Lock], has_lasted: HasLasted = lambda _lock, _key: True
) -> list[Cycle]:
    """
    Return the cycles among the keys that are queued now, sorted by lock name.

    Args:
        has_lasted: Selects the holders and waiters that have lasted long enough to count. The
            others are dropped before the search, because a short-lived cycle of busy locks could
            otherwise hide a real deadlock between the same sessions.
    """
    queues = (
        Queue(lock, [key.lease_id for key in lock.waiters if has_lasted(lock, key)])
        for lock in locks
        if lock.waiters and can_deadlock(lock) and has_lasted(lock, lock.keys[0])
    )
    return sorted(find_cycles(queues), key=lambda cycle: _list_waits(cycle.edges))


def _find_ring(start: LeaseId, waits: Mapping[LeaseId, list[WaitEdge]]) -> tuple[WaitEdge, ...]:
    """Return the shortest ring through a session of a cycle, by breadth-first search."""
    reached_by: dict[LeaseId, WaitEdge] = {}  # the edge that first led to each session
    pending = deque([start])
    while start not in reached_by:
        for wait in waits[pending.popleft()]:
            if wait.waits_for not in reached_by:
                reached_by[wait.waits_for] = wait
                pending.append(wait.waits_for)
    ring = deque([reached_by[start]])
    while ring[0].waiter != start:
        ring.appendleft(reached_by[ring[0].waiter])
    # Begin at the lowest lock name, so that a ring is always listed the same way.
    names = _list_waits(ring)
    ring.rotate(-names.index(min(names)))
    return tuple(ring)


def _list_waits(edges: Iterable[WaitEdge]) -> list[tuple[bytes, LeaseId]]:
    """Return (lock name, waiter) for each edge, which serves as a ring's sort key."""
    return [(edge.lock.name, edge.waiter) for edge in edges]
