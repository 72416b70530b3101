"""Detect etcd leader changes, which reset every lease's TTL and so look like renewals."""

import math
from bisect import bisect_left
from collections.abc import Iterable

from msgspec import Struct

from lockdoctor.core.locks.leases import LeadershipProbe, LeaseSample, Sample

TERM_CONFIRM_DELAY_S = 1.0
"""
A response confirms a sample's raft term only if it was requested at least this much later.

A member can return a TTL that a new leader has already reset while its header still carries the old
term, until it has applied the new leader's first entry. Seen on 3.4.23 and 3.5.1.
"""

PROMOTION_VISIBLE_S = 5.0
"""
How long after a leader's promotion a sample can still reveal it (see `shows_promotion`).

This allows for the election timeout, and for etcd spreading out the expiry times of many leases.
Detecting a promotion from TTLs is only a backup: leader changes are mainly detected from the raft
term.
"""


class Leadership(Struct, frozen=True):
    """
    The raft terms and leaders that a run saw, used to distinguish renewals from leader changes.

    A new etcd leader resets the TTL of every lease, which looks like a renewal.
    """

    last_asked_by_term: dict[int, float]
    """For each raft term, the send time of the last request that was answered in that term."""
    promotion_times: tuple[float, ...]
    """The sorted response times of the samples whose TTL only a new leader can have set."""
    leaders_by_term: dict[int, set[int]]
    """The leader IDs reported for each raft term. Two IDs mean that a response had a stale term."""
    assumes_confirmed: bool = False
    """Whether to treat every term as confirmed. The scheduler cannot wait for confirmations."""

    @classmethod
    def from_samples(
        cls, samples: Iterable[Sample], probes: Iterable[LeadershipProbe] = ()
    ) -> Leadership:
        """Build the leadership from a run's samples and its other responses with a raft term."""
        seen = LeadershipBuilder()
        for sample in samples:
            seen.add(sample)
        return seen.with_probes(probes)

    def merge(self, other: Leadership) -> Leadership:
        """Return the leadership that combines the observations of this one and another."""
        last_asked, leaders = dict(self.last_asked_by_term), dict(self.leaders_by_term)
        for term, asked_at in other.last_asked_by_term.items():
            last_asked[term] = max(asked_at, last_asked.get(term, -math.inf))
        for term, leader_ids in other.leaders_by_term.items():
            leaders[term] = leader_ids | leaders.get(term, set())
        return Leadership(
            last_asked, tuple(sorted({*self.promotion_times, *other.promotion_times})), leaders
        )

    def is_steady(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        """
        Return whether etcd kept the same leader from before one sample until after another.

        Only then does an increase in the remaining TTL prove that a client renewed the lease.
        """
        return earlier.raft_term == later.raft_term and (
            self.assumes_confirmed or self._is_confirmed(earlier, later)
        )

    @property
    def confirmed_until(self) -> float:
        """
        The time up to which every TTL increase is known to be a renewal.

        If there is any sign of a leader change, this is minus infinity, and the caller must check
        each lease's samples with `is_steady`.
        """
        max_leaders_per_term = max(map(len, self.leaders_by_term.values()), default=1)
        # The signs: a second raft term, a TTL that only a new leader can have set
        # (`promotion_times`), or two leaders reported for one term.
        if len(self.last_asked_by_term) != 1 or self.promotion_times or max_leaders_per_term > 1:
            return -math.inf
        # A new leader can reset TTLs just before responses show its term, so the last
        # TERM_CONFIRM_DELAY_S is not confirmed yet.
        return max(self.last_asked_by_term.values()) - TERM_CONFIRM_DELAY_S

    def changed_after(self, raft_term: int) -> bool:
        """Return whether any response showed a higher term, or a second leader in this term."""
        highest = max(self.last_asked_by_term, default=raft_term)
        return highest > raft_term or len(self.leaders_by_term.get(raft_term, ())) > 1

    def _is_confirmed(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        """
        Return whether a later response confirms the term, and nothing shows a new leader.

        A member can still report the old term just after a new leader has reset the TTLs. So the
        confirming request must be sent at least TERM_CONFIRM_DELAY_S after the later sample.

        There must also be no promotion between the samples, meaning a leader change that shows only
        in a TTL (see `shows_promotion`).
        """
        return (
            self.last_asked_by_term.get(later.raft_term, -math.inf)
            >= later.answered_at + TERM_CONFIRM_DELAY_S
            and not (
                self.promotion_times
                and self._has_promotion_between(earlier.asked_at, later.answered_at)
            )
            and len(self.leaders_by_term.get(later.raft_term, ())) <= 1
        )

    def _has_promotion_between(self, since: float, until: float) -> bool:
        """
        Return whether a sample's TTL reveals a leader change that may fall between two times.

        `promotion_times` lists the times of such samples. A leader change stays visible in the TTLs
        for PROMOTION_VISIBLE_S, so samples up to that long after `until` count too.
        """
        index = bisect_left(self.promotion_times, since)
        return (
            index < len(self.promotion_times)
            and self.promotion_times[index] <= until + PROMOTION_VISIBLE_S
        )


class LeadershipBuilder:
    """Accumulates raft terms sample by sample, so that building a Leadership stays cheap."""

    def __init__(self) -> None:
        self._last_asked: dict[int, float] = {}
        self._promotion_times: set[float] = set()

    def add(self, sample: Sample) -> None:
        """Record a sample's raft term, and whether its TTL reveals a new leader."""
        if sample.asked_at > self._last_asked.get(sample.raft_term, -math.inf):
            self._last_asked[sample.raft_term] = sample.asked_at
        if isinstance(sample, LeaseSample) and shows_promotion(sample):
            self._promotion_times.add(sample.answered_at)

    def with_probes(self, probes: Iterable[LeadershipProbe]) -> Leadership:
        """Return the leadership from the samples so far, plus other responses with a raft term."""
        last_asked = dict(self._last_asked)
        leaders: dict[int, set[int]] = {}
        for probe in probes:
            term = probe.raft_term
            last_asked[term] = max(probe.asked_at, last_asked.get(term, -math.inf))
            # None if the response does not name the leader, and 0 if the cluster has none.
            if probe.leader_id:
                leaders.setdefault(term, set()).add(probe.leader_id)
        return Leadership(last_asked, tuple(sorted(self._promotion_times)), leaders)


def shows_promotion(sample: LeaseSample) -> bool:
    """
    Return whether only a newly elected leader can have caused this sample's TTL.

    After a grant or a renewal, a sample shows at most the granted TTL - 1, because the time is
    rounded down. A new leader adds the election timeout to every lease.
    """
    return sample.remaining_ttl_s >= sample.granted_ttl_s
