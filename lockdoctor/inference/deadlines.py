"""
Bound a lease's deadline from one sample, and detect leases that etcd failed to revoke.

A sample that was requested at t0 and answered at t1, with r whole seconds remaining, places the
deadline in an interval. Two intervals that cannot overlap prove a renewal.

Source: Renew and Remaining in etcd's server/lease/lessor.go, and LeaseTimeToLive in v3_server.go,
which truncates the remaining time toward zero. Verified on 3.4.23 and 3.5.1.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile

from msgspec import Struct

from lockdoctor.locks.leases import FOREVER_S, LeadershipProbe, LeaseNotFound, LeaseSample, Sample

CLOCK_DRIFT = 200e-6
"""
How much faster one clock can run than another, as a fraction.

NTP slews by up to 500 us/s for short periods, and a free-running quartz stays below 100 ppm. The
allowance keeps a long TTL from proving a renewal that never happened.
"""


class Interval(Struct, frozen=True, gc=False):
    """The bounds on the time of an event that is not known exactly."""

    earliest: float
    latest: float

    def before(self, seconds: float) -> Interval:
        """Return this interval shifted earlier by `seconds`."""
        return Interval(self.earliest - seconds, self.latest - seconds)


def deadline(sample: LeaseSample) -> Interval:
    """
    Return the interval in which the lease will expire unless it is renewed.

    etcd truncates the remaining TTL toward zero, so 0 means any value between -1 and 1.
    """
    remaining = sample.remaining_ttl_s
    min_s = remaining if remaining >= 1 else remaining - 1
    max_s = remaining + 1 if remaining >= 0 else remaining
    return Interval(sample.asked_at + min_s, sample.answered_at + max_s)


def last_refresh(sample: LeaseSample) -> Interval:
    """Return when the lease was last granted or renewed, assuming no leader change reset it."""
    return deadline(sample).before(sample.granted_ttl_s)


def is_usable(sample: LeaseSample) -> bool:
    """Return whether a sample has a real TTL. A deposed leader reports a TTL of "forever"."""
    return sample.remaining_ttl_s < FOREVER_S


def fewest_renewals(from_deadline: Interval, to_deadline: Interval, granted_ttl_s: int) -> int:
    """
    Return the minimum number of renewals that can move a deadline between two intervals.

    A client renews before the deadline, so one renewal moves it by at most the granted TTL. The
    result is 0 if the intervals do not prove that it moved at all.
    """
    gained_s = to_deadline.earliest - from_deadline.latest
    # Allow for clock drift since the first sample, at most one granted TTL before its deadline.
    max_elapsed_s = granted_ttl_s + max(0.0, to_deadline.latest - from_deadline.earliest)
    gained_s -= CLOCK_DRIFT * max_elapsed_s
    if gained_s <= 0:
        return 0
    return max(1, math.ceil(gained_s / granted_ttl_s))


TERM_CONFIRM_DELAY_S = 1.0
"""
A response confirms a sample's raft term only if it was requested at least this much later.

A member can return a TTL that a new leader has already reset while its header still carries the old
term, until it has applied the new leader's first entry. Seen on 3.4.23 and 3.5.1.
"""


PROMOTION_VISIBLE_S = 5.0
"""
How long after a leader's promotion a sample can still reveal it (see `shows_promotion`).

It covers the election timeout and etcd's spreading of expiries. This is only a second check; the
raft term is the first.
"""


class Leadership(Struct, frozen=True):
    """
    The raft terms and leaders that a run saw, used to tell renewals from leader changes.

    A new etcd leader resets the TTL of every lease, which looks like a renewal.
    """

    last_asked_under: dict[int, float]
    """For each raft term, when the last request was sent whose response still carried it."""
    marks: tuple[float, ...]
    """The response times of the samples that reveal a new leader by their TTL alone, sorted."""
    leaders_under: dict[int, set[int]]
    """The leader IDs reported for each raft term. Two of them mean that a header's term lagged."""
    confirmed: bool = False
    """Treat every term as confirmed. Used for scheduling, before the confirmation can arrive."""

    @classmethod
    def of(cls, samples: Iterable[Sample], probes: Iterable[LeadershipProbe] = ()) -> Leadership:
        """Build the leadership from a run's samples and its other responses with a raft term."""
        seen = SeenLeadership()
        for sample in samples:
            seen.add(sample)
        return seen.with_probes(probes)

    def joined(self, other: Leadership) -> Leadership:
        """Return the leadership that combines the observations of this one and another."""
        last_asked, leaders = dict(self.last_asked_under), dict(self.leaders_under)
        for term, asked_at in other.last_asked_under.items():
            last_asked[term] = max(asked_at, last_asked.get(term, -math.inf))
        for term, leader_ids in other.leaders_under.items():
            leaders[term] = leader_ids | leaders.get(term, set())
        return Leadership(last_asked, tuple(sorted({*self.marks, *other.marks})), leaders)

    def is_steady(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        """
        Return whether the same leader led from before the earlier sample until after the later.

        Only then is an increase in the remaining TTL the work of a client.
        """
        return earlier.raft_term == later.raft_term and (
            self.confirmed or self._is_confirmed(earlier, later)
        )

    @property
    def confirmed_until(self) -> float:
        """
        The time up to which every TTL increase is known to be a renewal.

        After any sign of a leader change it is minus infinity, and each lease needs its own check.
        """
        max_leaders_per_term = max(map(len, self.leaders_under.values()), default=1)
        if len(self.last_asked_under) != 1 or self.marks or max_leaders_per_term > 1:
            return -math.inf
        return max(self.last_asked_under.values()) - TERM_CONFIRM_DELAY_S

    def rose_after(self, raft_term: int) -> bool:
        """Return whether any response showed a higher term, or a second leader in this term."""
        highest = max(self.last_asked_under, default=raft_term)
        return highest > raft_term or len(self.leaders_under.get(raft_term, ())) > 1

    def _is_confirmed(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        """Return whether a later response confirms the term, and nothing shows a new leader."""
        return (
            self.last_asked_under.get(later.raft_term, -math.inf)
            >= later.answered_at + TERM_CONFIRM_DELAY_S
            and not self._has_promotion_between(earlier.asked_at, later.answered_at)
            and len(self.leaders_under.get(later.raft_term, ())) <= 1
        )

    def _has_promotion_between(self, since: float, until: float) -> bool:
        """Return whether a sample reveals a promotion that may fall between two times."""
        index = bisect_left(self.marks, since)
        return index < len(self.marks) and self.marks[index] <= until + PROMOTION_VISIBLE_S


class SeenLeadership:
    """Accumulates raft terms sample by sample, so that building a Leadership stays cheap."""

    def __init__(self) -> None:
        self._last_asked: dict[int, float] = {}
        self._promotion_times: set[float] = set()

    def add(self, sample: Sample) -> None:
        """Record a sample's raft term, and whether its TTL reveals a new leader."""
        term = sample.raft_term
        self._last_asked[term] = max(sample.asked_at, self._last_asked.get(term, -math.inf))
        if isinstance(sample, LeaseSample) and shows_promotion(sample):
            self._promotion_times.add(sample.answered_at)

    def with_probes(self, probes: Iterable[LeadershipProbe]) -> Leadership:
        """Return the leadership from the samples so far, plus other responses with a raft term."""
        last_asked = dict(self._last_asked)
        leaders: dict[int, set[int]] = {}
        for probe in probes:
            term = probe.raft_term
            last_asked[term] = max(probe.asked_at, last_asked.get(term, -math.inf))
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


CONFIRM_AFTER_S = 5.0
"""
The minimum time between two samples that confirm an unrevoked or a missing lease.

One sample is not enough. Under churn a lease and its keys can vanish between any two responses, a
member can lag for a moment, and a mass expiry is revoked with a delay: when 4,800 leases expired at
once, etcd 3.4 and 3.5 revoked the last of them three seconds late.
"""


def expired_for_s(samples: Sequence[Sample]) -> float | None:
    """
    Return how long, at least, a lease has been expired without etcd revoking it.

    Returns:
        None unless two samples at least CONFIRM_AFTER_S apart show that.
    """
    if _confirmed_since(samples, is_late) is None:
        return None
    last = samples[-1]
    return float(-last.remaining_ttl_s) if isinstance(last, LeaseSample) else None


def gone_since(samples: Sequence[Sample]) -> float | None:
    """
    Return when a lease was first found missing.

    Returns:
        None unless two samples at least CONFIRM_AFTER_S apart show that it is gone.
    """
    return _confirmed_since(samples, _is_gone)


def is_late(sample: Sample) -> bool:
    """Return whether a sample shows a lease that has expired, but that etcd has not revoked."""
    return isinstance(sample, LeaseSample) and is_usable(sample) and sample.remaining_ttl_s < 0


def _is_gone(sample: Sample) -> bool:
    return isinstance(sample, LeaseNotFound)


def _confirmed_since(
    samples: Sequence[Sample], condition: Callable[[Sample], bool]
) -> float | None:
    """
    Return when the final streak of samples that meet a condition began.

    Returns None if there is no such streak, or it spans less than CONFIRM_AFTER_S.
    """
    streak = list(takewhile(condition, reversed(samples)))
    if not streak:
        return None
    last, first = streak[0], streak[-1]
    return first.answered_at if last.asked_at - first.answered_at >= CONFIRM_AFTER_S else None
