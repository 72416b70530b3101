"""Plan which leases to look up, and when."""

from __future__ import annotations

import heapq

from lockdoctor.locks.leases import LeaseId

BATCH = 2_000
"""
The maximum number of look-ups sent together: few enough that other leases' look-ups are not late
for long.
"""


class SampleQueue:
    """At most one planned look-up for each lease, and the leases to wait for."""

    def __init__(self) -> None:
        self.awaited: set[LeaseId] = set()
        self._at: dict[LeaseId, float] = {}
        self._heap: list[float] = []
        self._due: dict[float, list[LeaseId]] = {}
        """The leases of each moment in the heap: all first look-ups have the same."""

    def __len__(self) -> int:
        return len(self._at)

    def __contains__(self, lease_id: LeaseId) -> bool:
        return lease_id in self._at

    def at(self, lease_id: LeaseId) -> float:
        """Return when the planned look-up of a lease is due; 0 without one."""
        return self._at.get(lease_id, 0.0)

    @property
    def next_at(self) -> float:
        """Return a time not after the next look-up; infinity if there is none."""
        return self._heap[0] if self._heap else float("inf")

    def add(self, lease_id: LeaseId, at: float, *, wait: bool) -> None:
        """Plan the next look-up of a lease; an earlier plan for it no longer counts."""
        self._at[lease_id] = at
        if at not in self._due:
            self._due[at] = []
            heapq.heappush(self._heap, at)
        self._due[at].append(lease_id)
        if wait:
            self.awaited.add(lease_id)

    def drop(self, lease_id: LeaseId) -> None:
        """Plan no look-up of a lease, and do not wait for it."""
        self._at.pop(lease_id, None)
        self.awaited.discard(lease_id)

    def take_due(self, until: float) -> list[LeaseId]:
        """Remove and return up to BATCH leases whose look-up is due by then, in order."""
        due: list[LeaseId] = []
        while len(due) < BATCH and self.next_at <= until:
            at, room = self._heap[0], BATCH - len(due)
            leases = self._due[at]
            for lease_id in leases[:room]:
                if self._at.get(lease_id) == at:  # else planned anew, or dropped
                    del self._at[lease_id]
                    due.append(lease_id)
            del leases[:room]
            if not leases:
                del self._due[heapq.heappop(self._heap)]
        return due
