"""The priority queue of scheduled lease samples."""

import heapq

from lockdoctor.core.locks.leases import LeaseId

MAX_BATCH_SIZE = 2_000
"""The maximum number of samples taken together, so that other leases are not delayed for long."""


class SampleQueue:
    """At most one scheduled sample per lease, and the set of leases that the scan waits for."""

    def __init__(self) -> None:
        self.awaited: set[LeaseId] = set()
        self._due_at: dict[LeaseId, float] = {}
        self._heap: list[float] = []
        """The distinct due times."""
        self._leases_by_time: dict[float, list[LeaseId]] = {}
        """
        The leases for each due time. All first samples share one time, which keeps the heap small.
        """

    def __len__(self) -> int:
        return len(self._due_at)

    def __contains__(self, lease_id: LeaseId) -> bool:
        return lease_id in self._due_at

    def due_at(self, lease_id: LeaseId) -> float:
        """Return when a lease's next sample is due; 0 if none is scheduled."""
        return self._due_at.get(lease_id, 0.0)

    @property
    def next_at(self) -> float:
        """The earliest due time, or infinity. It can be too early: canceled entries stay queued."""
        return self._heap[0] if self._heap else float("inf")

    def add(self, lease_id: LeaseId, at: float, *, wait: bool) -> None:
        """Schedule a lease's next sample, replacing any other. With `wait`, the scan awaits it."""
        self._due_at[lease_id] = at
        if at not in self._leases_by_time:
            self._leases_by_time[at] = []
            heapq.heappush(self._heap, at)
        self._leases_by_time[at].append(lease_id)
        if wait:
            self.awaited.add(lease_id)

    def drop(self, lease_id: LeaseId) -> None:
        """Cancel a lease's scheduled sample, and stop waiting for it."""
        self._due_at.pop(lease_id, None)
        self.awaited.discard(lease_id)

    def take_due(self, until: float) -> list[LeaseId]:
        """Remove and return up to MAX_BATCH_SIZE leases that are due by `until`, earliest first."""
        due: list[LeaseId] = []
        while len(due) < MAX_BATCH_SIZE and self.next_at <= until:
            # The heap holds the distinct due times, and each time has a list of leases.
            at, room = self._heap[0], MAX_BATCH_SIZE - len(due)
            leases = self._leases_by_time[at]
            for lease_id in leases[:room]:
                if self._due_at.get(lease_id) == at:  # else it was rescheduled or dropped
                    del self._due_at[lease_id]
                    due.append(lease_id)
            del leases[:room]
            if not leases:
                del self._leases_by_time[heapq.heappop(self._heap)]
        return due
