"""Collect what the cluster's lists of leases show during a scan."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from lockdoctor.analysis.scan_data import SessionData
from lockdoctor.interfaces import LeaseList
from lockdoctor.locks.leases import LeaseId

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

    def data(
        self, keyless: set[LeaseId], in_use: Iterable[LeaseId], requested: Iterable[LeaseId]
    ) -> SessionData:
        """Return what the lists show; the requested leases count as listed."""
        return SessionData(
            first_listed_at=self.first_listed_at,
            at_start=(self.at_start & keyless).union(requested),
            is_counted=self.has_any,
            listed=tuple(self.at_start),
            keyless=frozenset(keyless),
            still_listed=self.still_listed,
            in_use=frozenset(in_use),
        )
