"""Track how the cluster's lease list changes during a scan."""

import math
from collections.abc import Collection, Iterable, Mapping

from lockdoctor.core.analysis.scan_data import SessionData
from lockdoctor.core.interfaces import LeaseList
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import KeylessCount

MAX_LISTED_PER_S = 10_000
"""
The maximum number of listed leases to read per second.

A list of 30,000 leases is reread every 3s. No list is reread more than once a second.
"""

QUIET_SLOWDOWN = 5
"""
A long list is read up to this many times less often while it shows no new or keyless lease.

Listing 10,000 leases every second takes about 8% of a scan's time under the profiler.
"""


class LeaseLists:
    """The first lease list of a run, and the changes that later lists show."""

    def __init__(self) -> None:
        self.has_first_list = self.has_second_list = False
        self.at_start: frozenset[LeaseId] = frozenset()
        self.first_listed_at: dict[LeaseId, float] = {}
        """When each lease that was granted during the run first appeared in a list."""
        self.latest_new: frozenset[LeaseId] = frozenset()
        """The leases granted during the run that are still in the latest list."""
        self.still_listed: dict[LeaseId, float] = {}
        """
        The leases that are still listed but unknown to TimeToLive, each with the time of the list.
        """
        self.first_missing_at: dict[LeaseId, float] = {}
        """When TimeToLive first failed to find each lease."""
        self.is_awaited = False
        """
        Whether the run waits for the next list.

        That list shows whether a missing lease is still listed, and whether keyless leases keep
        appearing.
        """
        self.denied: str | None = None
        """Why the leases could not be listed."""
        self.interval_s = 1.0
        self._first_count: KeylessCount | None = None
        self._first_list_at = self._listed_at = math.inf
        self._quiet_interval_s = 1.0
        self._has_keyless = False
        self._unlisted: frozenset[LeaseId] = frozenset()
        """The leases that were in the first list but are not in the latest."""

    @property
    def next_at(self) -> float:
        """When to read the list again; infinity before the first list, and after a denial."""
        is_urgent = self.is_awaited or self._has_keyless
        return self._listed_at + (self.interval_s if is_urgent else self._quiet_interval_s)

    @property
    def span_s(self) -> float:
        """The time from the first list to the latest; infinity if no more lists will be read."""
        return math.inf if math.isinf(self._listed_at) else self._listed_at - self._first_list_at

    def note_denied(self, reason: str) -> None:
        """Record why the leases cannot be listed, and stop trying."""
        self.denied = reason
        self._listed_at = math.inf

    def add(self, listed: LeaseList) -> frozenset[LeaseId]:
        """Record a list, schedule the next one, and return the newly listed leases."""
        since_start = listed.lease_ids - self.at_start
        new = since_start - self.first_listed_at.keys()
        # A longer list costs more to read, so it is read less often.
        by_size_s = len(listed.lease_ids) / MAX_LISTED_PER_S
        self.interval_s = max(1.0, by_size_s)
        # The quiet interval applies while no lease is keyless and the run is not waiting for a
        # list. A new lease cancels the slowdown.
        slowed_s = 0.0 if new else QUIET_SLOWDOWN * min(1.0, by_size_s)
        self._quiet_interval_s = max(self.interval_s, slowed_s)
        self._listed_at = listed.answered_at
        if self.has_first_list:
            self.latest_new, self._unlisted = since_start, self.at_start - listed.lease_ids
            self.first_listed_at.update(dict.fromkeys(new, listed.answered_at))
        else:
            self.at_start, self._first_list_at = listed.lease_ids, listed.answered_at
            # If the cluster has no leases, no sample will trigger the first count, so set it now.
            self._first_count = None if new else KeylessCount(listed.answered_at, 0)
        self.has_first_list, self.has_second_list = True, self.has_first_list
        return new

    def note_keyless(self) -> None:
        """Record that a keyless lease exists, so that the run waits for a second list."""
        self._has_keyless = True
        self.is_awaited = self.is_awaited or not self.has_second_list

    def note_all_sampled(self, keyless: set[LeaseId]) -> None:
        """Record how many leases of the first list are keyless, once all have been sampled."""
        if self._first_count is None and self.has_first_list:
            self._first_count = KeylessCount(self._first_list_at, len(keyless & self.at_start))

    def note_gone(self, lease_id: LeaseId, at: float) -> float:
        """Record that TimeToLive did not find a lease, and return when that first happened."""
        # If every list so far contained this lease, wait for the next list to see whether it is
        # still there. Do not wait for any other lease. On a cluster where leases expire all the
        # time, the run would always need one more list.
        self.is_awaited |= lease_id in self.at_start and lease_id not in self._unlisted
        return self.first_missing_at.setdefault(lease_id, at)

    def find_still_listed(self, listed: LeaseList) -> Mapping[LeaseId, float]:
        """
        Record which missing leases a list still contains.

        Returns:
            The leases that are newly found to be missing but listed, each with the time when
            TimeToLive first failed to find it.
        """
        self.is_awaited = False  # this is the list that the run was waiting for
        # Ignore a lease that went missing after this list was requested, since the list may rightly
        # contain it.
        missing = {lease for lease, at in self.first_missing_at.items() if at < listed.asked_at}
        missing_but_listed = missing & listed.lease_ids
        new = missing_but_listed - self.still_listed.keys()
        self.still_listed.update(dict.fromkeys(missing_but_listed, listed.asked_at))
        return {lease_id: self.first_missing_at[lease_id] for lease_id in new}

    def pop_unlisted(self, listed: LeaseList) -> Collection[LeaseId]:
        """Remove and return the missing leases that are now gone from the list as well."""
        ended = self.still_listed.keys() - listed.lease_ids
        for lease_id in ended:
            del self.still_listed[lease_id]
        return ended

    def build_data(
        self, keyless: set[LeaseId], in_use: Iterable[LeaseId], requested: Iterable[LeaseId]
    ) -> SessionData:
        """Return the session data. Leases that the user named count as listed from the start."""
        return SessionData(
            first_listed_at=self.first_listed_at,
            at_start=(self.at_start & keyless).union(requested),
            was_listed=self.has_first_list,
            listed=tuple(self.at_start),
            keyless=frozenset(keyless),
            still_listed=self.still_listed,
            in_use=frozenset(in_use),
            first_count=self._first_count,
            last_listed_at=None if math.isinf(self._listed_at) else self._listed_at,
        )
