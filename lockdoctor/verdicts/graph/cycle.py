"""A cycle of sessions that wait for one another, and the order of its edges."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock


class WaitEdge(NamedTuple):
    """One session that waits for a lock which another session has before it."""

    waiter: LeaseId
    lock: Lock
    on: LeaseId
    """The session that holds the lock, or is before the waiter in its queue."""

    @property
    def on_holder(self) -> bool:
        """Return whether the other session holds the lock already."""
        return self.lock.holder is not None and self.lock.holder.lease_id == self.on


class Cycle(Struct, frozen=True, kw_only=True):
    """Sessions that each need another one to continue first."""

    edges: tuple[WaitEdge, ...]
    """A short cycle: each session waits for the next waiter."""
    sessions: frozenset[LeaseId]
    """All sessions in it; more than the edges have where several cycles share sessions."""
    breaker: LeaseId | None
    """The one session whose end breaks every cycle, with the least damage."""

    @property
    def is_of_holders(self) -> bool:
        """Return whether each session waits for one that holds the lock already."""
        return all(edge.on_holder for edge in self.edges)


def path_of(start: LeaseId, reached_by: Mapping[LeaseId, WaitEdge]) -> list[WaitEdge]:
    """Return the edges of the cycle that a search from a session closed."""
    edges = [reached_by[start]]
    while edges[-1].waiter != start:
        edges.append(reached_by[edges[-1].waiter])
    return edges[::-1]


def from_least_name(cycle: list[WaitEdge]) -> list[WaitEdge]:
    """Return the cycle from its edge with the least name: it is always the same."""
    first = min(range(len(cycle)), key=lambda n: (cycle[n].lock.name, cycle[n].waiter))
    return cycle[first:] + cycle[:first]


def length_and_names(edges: Sequence[WaitEdge]) -> tuple[int, list[tuple[bytes, LeaseId]]]:
    """Return what orders cycles: the shortest first, then by name."""
    return len(edges), names(edges)


def names(edges: Sequence[WaitEdge]) -> list[tuple[bytes, LeaseId]]:
    """Return the names of the locks, each with the session that waits."""
    return [(edge.lock.name, edge.waiter) for edge in edges]
