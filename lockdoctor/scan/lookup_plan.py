"""Plan which leases to look up, and when."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable, Mapping

from lockdoctor.locks.leases import LeaseId
from lockdoctor.ports import LeaseList
from lockdoctor.verdicts.scan_facts import SessionFacts

BATCH = 2_000
"""
The maximum number of look-ups sent together: few enough that other leases' look-ups are not late
for long.
"""


class LookupPlan:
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


# Collect what the cluster's lists of leases show during a scan.


LISTED_PER_S = 10_000
"""The number of leases in the list per second of waiting before it is read again."""


class LeaseLists:
    """The first list of leases, and the changes that later lists show."""

    def __init__(self) -> None:
        self.has_any = self.has_two = False
        self.at_start: frozenset[LeaseId] = frozenset()
        self.first_listed_at: dict[LeaseId, float] = {}
        """When a list first had a lease that was granted during the run."""
        self.still_listed: dict[LeaseId, float] = {}
        """Of leases that a look-up found gone: when the last list was requested that had them."""
        self.gone: dict[LeaseId, float] = {}
        """When a look-up first found a lease gone."""
        self.is_awaited = False
        """
        Whether the next list matters: it shows if a lease that was not found is still listed, and
        if leases without keys come one after the other.
        """
        self.denied: str | None = None
        """Why the leases could not be listed."""
        self.next_at = float("inf")
        self.interval_s = 1.0

    def deny(self, why: str) -> None:
        """Store why the leases cannot be listed; list them no more."""
        self.denied = why
        self.next_at = float("inf")

    def add(self, listed: LeaseList) -> frozenset[LeaseId]:
        """Store a list, and return the leases that no earlier one had."""
        self.interval_s = max(1.0, len(listed.lease_ids) / LISTED_PER_S)
        self.next_at = listed.answered_at + self.interval_s
        new = listed.lease_ids - self.at_start - self.first_listed_at.keys()
        if self.has_any:
            self.first_listed_at.update(dict.fromkeys(new, listed.answered_at))
        else:
            self.at_start = listed.lease_ids
        self.has_any, self.has_two = True, self.has_any
        return new

    def note_keyless(self) -> None:
        """Store that a lease has no keys: the second list shows if others come."""
        self.is_awaited = self.is_awaited or not self.has_two

    def note_gone(self, lease_id: LeaseId, at: float) -> float:
        """Store that a look-up found a lease gone; return when the first one did."""
        self.is_awaited = self.is_awaited or lease_id in self.at_start
        return self.gone.setdefault(lease_id, at)

    def found_again(self, listed: LeaseList) -> Mapping[LeaseId, float]:
        """Return leases that are listed although gone, each once, and since when."""
        self.is_awaited = False
        before = {lease for lease, at in self.gone.items() if at < listed.asked_at}
        found = before & listed.lease_ids
        new = found - self.still_listed.keys()
        self.still_listed.update(dict.fromkeys(found, listed.asked_at))
        return {lease_id: self.gone[lease_id] for lease_id in new}

    def ended(self, listed: LeaseList) -> Collection[LeaseId]:
        """Return the leases that were still listed, and are no more."""
        ended = self.still_listed.keys() - listed.lease_ids
        for lease_id in ended:
            del self.still_listed[lease_id]
        return ended

    def facts(
        self, keyless: set[LeaseId], in_use: Iterable[LeaseId], requested: Iterable[LeaseId]
    ) -> SessionFacts:
        """Return what the lists show; the requested leases count as listed."""
        return SessionFacts(
            first_listed_at=self.first_listed_at,
            at_start=(self.at_start & keyless).union(requested),
            is_counted=self.has_any,
            listed=tuple(self.at_start),
            keyless=frozenset(keyless),
            still_listed=self.still_listed,
            in_use=frozenset(in_use),
        )
