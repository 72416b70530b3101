"""What single readings show: the deadline of a lease, a new leader, a late end."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile

from msgspec import Struct

from lockdoctor.locks.leases import FOREVER_S, LeadershipProbe, LeaseNotFound, LeaseSample, Sample

# Find the interval in which a lease's deadline lies, from one reading of it.
#
# A reading that was asked at t0 and answered at t1, with r whole seconds remaining, places the
# deadline. Deadlines that cannot agree prove renewals.
#
# Source: Renew and Remaining in etcd's server/lease/lessor.go, LeaseTimeToLive in v3_server.go (the
# remaining time is cut to whole seconds toward zero); tried on 3.4.23 and 3.5.1.


CLOCK_DRIFT = 200e-6
"""
How much faster one clock can run than another, as a share: NTP slews by up to 500 us/s for short
times, a free quartz stays below 100 ppm. This keeps a long TTL from proving a false renewal.
"""


class Interval(Struct, frozen=True, gc=False):
    """A stretch of time that contains a moment."""

    earliest: float
    latest: float

    def before(self, seconds: float) -> Interval:
        """Return the interval of a moment that many seconds earlier."""
        return Interval(self.earliest - seconds, self.latest - seconds)


def deadline(sample: LeaseSample) -> Interval:
    """
    Return the interval in which the lease will end, unless it is renewed before.

    The remaining time is cut toward zero, so 0 means any value between -1 and 1.
    """
    remaining = sample.remaining_ttl_s
    min_s = remaining if remaining >= 1 else remaining - 1
    max_s = remaining + 1 if remaining >= 0 else remaining
    return Interval(sample.asked_at + min_s, sample.answered_at + max_s)


def last_refresh(sample: LeaseSample) -> Interval:
    """Return the interval of the last grant or renewal, where no leader interfered."""
    return deadline(sample).before(sample.granted_ttl_s)


def is_usable(sample: LeaseSample) -> bool:
    """Return whether the reading is usable; a former leader reports no end."""
    return sample.remaining_ttl_s < FOREVER_S


def fewest_renewals(from_deadline: Interval, to_deadline: Interval, granted_ttl_s: int) -> int:
    """
    Return the fewest renewals that moved a deadline from one interval to another.

    A client renews before the deadline, so one renewal moves it by the granted TTL at most. The
    result is 0 where the intervals do not prove that it moved at all.
    """
    gained_s = to_deadline.earliest - from_deadline.latest
    # The clocks have drifted since the first reading, at most a granted TTL before its deadline.
    read_within_s = granted_ttl_s + max(0.0, to_deadline.latest - from_deadline.earliest)
    gained_s -= CLOCK_DRIFT * read_within_s
    if gained_s <= 0:
        return 0
    return max(1, math.ceil(gained_s / granted_ttl_s))


# Find when a new leader might have reset every lease: that rise is no renewal.


TERM_CONFIRM_DELAY_S = 1.0
"""
An answer confirms a raft term only if it was asked this many seconds after the reading in question.

A member can answer with a TTL that a new leader has already reset while its header still carries
the old term (seen on 3.4.23 and 3.5.1), until it has applied the new leader's first entry.
"""


PROMOTION_SHOWS_S = 5.0
"""
The maximum time by which the promotion precedes a reading that shows it: election time-out and the
leases' spread. Only a second check: the raft term is the first.
"""


class Leadership(Struct, frozen=True):
    """The raft leadership by all answers of a run: under which term a rise counts."""

    last_asked_under: dict[int, float]
    """Of each raft term, when the last answer was asked that still carried it."""
    marks: tuple[float, ...]
    """When readings were answered that show a promotion by themselves, in order."""
    leaders_under: dict[int, set[int]]
    """Of each raft term, the leaders that answers named: a second one shows a term that lags."""
    confirmed: bool = False
    """Take each term as confirmed: for planning, before the answers that confirm it arrive."""

    @classmethod
    def of(cls, samples: Iterable[Sample], probes: Iterable[LeadershipProbe] = ()) -> Leadership:
        """Return the leadership by every reading and every other answer of the run."""
        seen = SeenLeadership()
        for sample in samples:
            seen.add(sample)
        return seen.with_probes(probes)

    def joined(self, other: Leadership) -> Leadership:
        """Return the leadership by the answers of both."""
        last_asked, leaders = dict(self.last_asked_under), dict(self.leaders_under)
        for term, asked_at in other.last_asked_under.items():
            last_asked[term] = max(asked_at, last_asked.get(term, -math.inf))
        for term, known in other.leaders_under.items():
            leaders[term] = known | leaders.get(term, set())
        return Leadership(last_asked, tuple(sorted({*self.marks, *other.marks})), leaders)

    def is_steady(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        """
        Return whether one leader led from before the first reading to after the other.

        Only then is a rise of the remaining TTL the work of a client.
        """
        return earlier.raft_term == later.raft_term and (
            self.confirmed or self._is_confirmed(earlier, later)
        )

    @property
    def confirmed_until(self) -> float:
        """
        Return the time up to which every TTL increase is known to be a renewal.

        After any sign of a leader change it is minus infinity, and each lease needs its own check.
        """
        leaders = max(map(len, self.leaders_under.values()), default=1)
        if len(self.last_asked_under) != 1 or self.marks or leaders > 1:
            return -math.inf
        return max(self.last_asked_under.values()) - TERM_CONFIRM_DELAY_S

    def rose_after(self, raft_term: int) -> bool:
        """Return whether an answer had a higher term or another leader."""
        highest = max(self.last_asked_under, default=raft_term)
        return highest > raft_term or len(self.leaders_under.get(raft_term, ())) > 1

    def _is_confirmed(self, earlier: LeaseSample, later: LeaseSample) -> bool:
        return (
            self.last_asked_under.get(later.raft_term, -math.inf)
            >= later.answered_at + TERM_CONFIRM_DELAY_S
            and not self._marked(earlier.asked_at, later.answered_at)
            and len(self.leaders_under.get(later.raft_term, ())) <= 1
        )

    def _marked(self, since: float, until: float) -> bool:
        at = bisect_left(self.marks, since)
        return at < len(self.marks) and self.marks[at] <= until + PROMOTION_SHOWS_S


class SeenLeadership:
    """The leadership by all readings so far, which are not read again."""

    def __init__(self) -> None:
        self._last_asked: dict[int, float] = {}
        self._marks: set[float] = set()

    def add(self, sample: Sample) -> None:
        """Take one more reading."""
        term = sample.raft_term
        self._last_asked[term] = max(sample.asked_at, self._last_asked.get(term, -math.inf))
        if isinstance(sample, LeaseSample) and shows_promotion(sample):
            self._marks.add(sample.answered_at)

    def with_probes(self, probes: Iterable[LeadershipProbe]) -> Leadership:
        """Return the leadership by the readings and some other answers."""
        last_asked = dict(self._last_asked)
        leaders: dict[int, set[int]] = {}
        for probe in probes:
            term = probe.raft_term
            last_asked[term] = max(probe.asked_at, last_asked.get(term, -math.inf))
            if probe.leader_id:
                leaders.setdefault(term, set()).add(probe.leader_id)
        return Leadership(last_asked, tuple(sorted(self._marks)), leaders)


def shows_promotion(sample: LeaseSample) -> bool:
    """
    Return whether only a new leader can have caused this reading.

    After a grant or a renewal, a reading shows at most the granted TTL - 1, since the time is
    rounded down.
    """
    return sample.remaining_ttl_s >= sample.granted_ttl_s


# Find leases that etcd failed to end, lost, or lists though they are gone.
#
# Under churn a lease and its keys can end between any two answers, a member can lag behind another
# for a moment, and many leases that expire at once are ended with a delay of seconds. So each
# conclusion here needs two readings of the same, with time in between.


CONFIRM_AFTER_S = 5.0
"""
The minimum time between the two readings, in seconds.

When 4,800 leases expired at once, etcd 3.4 and 3.5 were three seconds late with the last of them.
"""


def expired_for_s(samples: Sequence[Sample]) -> float | None:
    """
    Return the minimum time by which etcd is late to end a lease, in seconds.

    Returns:
        None where etcd is not late, or where it was not seen twice.
    """
    is_confirmed = _confirmed_since(samples, is_late) is not None
    last = samples[-1] if is_confirmed else None
    return float(-last.remaining_ttl_s) if isinstance(last, LeaseSample) else None


def gone_since(samples: Sequence[Sample]) -> float | None:
    """
    Return since when a lease is gone, if two readings apart in time found it gone.

    Returns:
        When the first of them was answered.
    """
    return _confirmed_since(samples, _is_gone)


def is_late(sample: Sample) -> bool:
    """Return whether the lease's TTL had expired, though etcd had it still."""
    return isinstance(sample, LeaseSample) and is_usable(sample) and sample.remaining_ttl_s < 0


def _is_gone(sample: Sample) -> bool:
    return isinstance(sample, LeaseNotFound)


def _confirmed_since(samples: Sequence[Sample], shows: Callable[[Sample], bool]) -> float | None:
    """Return when the first of the last successive readings that show it was answered."""
    successive = list(takewhile(shows, reversed(samples)))
    if not successive:
        return None
    last, first = successive[0], successive[-1]
    return first.answered_at if last.asked_at - first.answered_at >= CONFIRM_AFTER_S else None
