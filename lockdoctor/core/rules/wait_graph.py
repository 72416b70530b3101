"""
The wait-for graph of sessions: find deadlock cycles, and locks blocked behind other locks.

The nodes are sessions (leases). A session is not a thread: a whole process often shares one. Two
healthy replicas can therefore appear to wait for each other for a moment, when different goroutines
hold and wait. To rule that out, the graph contains only waits that have lasted: the hold ahead was
unchanged for long enough, and the waiter kept its key.

A cycle consists only of waits for holders. In Go's recipe, a waiter also waits for the waiters
ahead of it. But a cycle through such a wait requires a session that waits in two queues at once,
which a single thread cannot do. Counting those cycles would report healthy standbys that queue for
two leader locks.

Time and memory are proportional to the number of keys.

Source: waitDeletes in etcd's client/v3/concurrency/key.go.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import count
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey, Recipe
from lockdoctor.core.report.strong_components import find_strong_components


class WaitEdge(NamedTuple):
    """An edge of the wait-for graph: in the queue of `lock`, `waiter` waits for another session."""

    waiter: LeaseId
    lock: Lock
    waits_for: LeaseId
    """The session that holds the lock."""


class Cycle(Struct, frozen=True, kw_only=True):
    """A deadlock: sessions that each wait for another of them."""

    edges: tuple[WaitEdge, ...]
    """One short cycle, in order: each edge's waiter waits for the next edge's waiter."""
    sessions: frozenset[LeaseId]
    """All deadlocked sessions. If several cycles overlap, there are more than `edges` shows."""


def _trace_cycle(start: LeaseId, reached_by: Mapping[LeaseId, WaitEdge]) -> list[WaitEdge]:
    """Return the cycle through `start`, given the edge by which a search reached each session."""
    edges = [reached_by[start]]
    while edges[-1].waiter != start:
        edges.append(reached_by[edges[-1].waiter])
    return edges[::-1]


def _rotate_to_lowest_name(cycle: list[WaitEdge]) -> list[WaitEdge]:
    """Rotate a cycle to begin at its lowest lock name, so that it is always listed the same way."""
    first = min(range(len(cycle)), key=lambda index: (cycle[index].lock.name, cycle[index].waiter))
    return cycle[first:] + cycle[:first]


def _list_waits(edges: Sequence[WaitEdge]) -> list[tuple[bytes, LeaseId]]:
    """Return (lock name, waiter) for each edge, which serves as a cycle's sort key."""
    return [(edge.lock.name, edge.waiter) for edge in edges]


MAX_SEARCH_STARTS = 16
"""The maximum number of sessions from which to start the search for a short cycle."""

FIFO_RECIPES = frozenset({Recipe.GO_MUTEX, Recipe.VITESS})
"""The recipes in which each waiter waits for every key ahead of it."""

HasLasted = Callable[[Lock, LockKey], bool]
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


class WaitGraph:
    """
    The graph of which session waits for which.

    Internally a lock is identified by its index in `_locks`. Position 0 in its queue is the holder.
    """

    def __init__(
        self,
        locks: Iterable[Lock],
        has_lasted: HasLasted = lambda _lock, _key: True,
    ) -> None:
        """
        Build the graph of the locks that have waiters.

        Args:
            has_lasted: Selects the holders and waiters that have lasted long enough to count. The
                others are dropped before the search, because a short-lived cycle of busy locks
                could otherwise hide a real deadlock between the same sessions.
        """
        held = (lock for lock in locks if can_deadlock(lock) and has_lasted(lock, lock.keys[0]))
        contended = (lock for lock in held if lock.waiters)
        self._locks = sorted(contended, key=lambda lock: lock.name)
        # Give each key without a lease its own node. Real lease IDs have 64 bits, so these fake IDs
        # cannot collide with them.
        fake_ids = count(2**64)
        # Each lock's queue as lease IDs, holder first, in the same order as `_locks`.
        self._queues = [
            [
                key.lease_id if key.has_lease else LeaseId(next(fake_ids))
                for key in lock.keys
                if has_lasted(lock, key)
            ]
            for lock in self._locks
        ]
        # For each session, (index of the lock, position in its queue) for all of its keys.
        self._positions: dict[LeaseId, list[tuple[int, int]]] = {}
        for index, queue in enumerate(self._queues):
            for position, lease in enumerate(queue):
                self._positions.setdefault(lease, []).append((index, position))

    def find_cycles(self) -> list[Cycle]:
        """Return the deadlocks, sorted by lock name. Cycles that share sessions count as one."""
        # Every cycle needs a session that has more than one queue position.
        if not any(map(self._is_in_several_queues, self._positions)):
            return []
        components = map(frozenset, find_strong_components(_link_to_holders(self._queues)))
        cycles = (Cycle(edges=self._find_short_cycle(it), sessions=it) for it in components)
        return sorted(cycles, key=lambda cycle: _list_waits(cycle.edges))

    def find_involved_locks(self, cycle: Cycle) -> frozenset[LockId]:
        """
        Return the locks whose holder and at least one waiter are sessions of the deadlock.

        If several cycles overlap, this includes locks that are not in `cycle.edges`.
        """
        held = {index for session in cycle.sessions for index in self._find_held_locks(session)}
        return frozenset(
            self._locks[index].id
            for index in held
            if not cycle.sessions.isdisjoint(self._queues[index][1:])
        )

    def _find_held_locks(self, lease: LeaseId) -> list[int]:
        """Return the indexes of the locks that a session holds."""
        return [index for index, position in self._positions[lease] if not position]

    def _is_in_several_queues(self, lease: LeaseId) -> bool:
        """Return whether a session has more than one queue position. Every cycle needs one."""
        return len(self._positions[lease]) > 1

    def _find_short_cycle(self, sessions: frozenset[LeaseId]) -> tuple[WaitEdge, ...]:
        """
        Return a short cycle among `sessions`, beginning at its lowest lock name.

        The search starts from the MAX_SEARCH_STARTS sessions that are in the most queues.
        """
        starts = sorted(sessions, key=lambda lease: (-len(self._positions[lease]), lease))
        paths = (self._search_cycle(start, sessions) for start in starts[:MAX_SEARCH_STARTS])
        cycles = (_rotate_to_lowest_name(path) for path in paths if path)
        shortest = min(cycles, key=lambda edges: (len(edges), _list_waits(edges)))
        return tuple(shortest)

    def _search_cycle(self, start: LeaseId, inside: frozenset[LeaseId]) -> list[WaitEdge] | None:
        """Return the shortest cycle from `start` within `inside`, by breadth-first search."""
        reached_by: dict[LeaseId, WaitEdge] = {}  # the edge that first led to each session
        pending = deque([start])
        while pending:
            session = pending.popleft()
            for index, position in self._positions[session]:
                # A waiter waits for the holder, at position 0, and not for the waiters ahead of it.
                holder = self._queues[index][0]
                if not position or holder not in inside or holder in reached_by:
                    continue
                reached_by[holder] = WaitEdge(session, self._locks[index], holder)
                if holder == start:
                    return _trace_cycle(start, reached_by)
                pending.append(holder)
        return None


def _link_to_holders(queues: Iterable[Sequence[LeaseId]]) -> dict[LeaseId, list[LeaseId]]:
    """Return an edge from each waiter to the holder of its lock."""
    edges: dict[LeaseId, list[LeaseId]] = {}
    for queue in queues:
        for waiter in queue[1:]:
            edges.setdefault(waiter, []).append(queue[0])
    return edges
