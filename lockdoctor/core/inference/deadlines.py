"""
Bound a lease's deadline from one sample, and detect leases that etcd failed to revoke.

A sample that was requested at t0 and answered at t1, with r whole seconds remaining, places the
deadline in an interval. Two intervals that cannot overlap prove a renewal.

Source: Renew and Remaining in etcd's server/lease/lessor.go, and LeaseTimeToLive in v3_server.go,
which truncates the remaining time toward zero. Verified on 3.4.23 and 3.5.1.
"""

import math
from collections.abc import Callable, Sequence
from itertools import takewhile

from msgspec import Struct

from lockdoctor.core.locks.leases import FOREVER_TTL_S, LeaseNotFound, LeaseSample, Sample

CLOCK_DRIFT = 200e-6
"""
How much faster one clock can run than another, as a fraction.

NTP slews a clock by up to 500 us/s for short periods, and an unsynchronized quartz clock drifts by
less than 100 ppm. Without this allowance, drift over a long TTL could look like a renewal.
"""


class Interval(Struct, frozen=True, gc=False):
    """The bounds on the time of an event that is not known exactly."""

    earliest: float
    latest: float

    def shifted_back(self, seconds: float) -> Interval:
        """Return this interval shifted earlier by `seconds`."""
        return Interval(self.earliest - seconds, self.latest - seconds)

    def intersect(self, other: Interval) -> Interval:
        """Return the overlap of two intervals. If there is none, `latest` is before `earliest`."""
        return Interval(max(self.earliest, other.earliest), min(self.latest, other.latest))


def infer_deadline(sample: LeaseSample) -> Interval:
    """
    Return the interval in which the lease will expire unless it is renewed.

    etcd truncates the remaining TTL toward zero, so 0 means any value between -1 and 1.
    """
    remaining = sample.remaining_ttl_s
    min_s = remaining if remaining >= 1 else remaining - 1
    max_s = remaining + 1 if remaining >= 0 else remaining
    return Interval(sample.asked_at + min_s, sample.answered_at + max_s)


def infer_last_refresh(sample: LeaseSample) -> Interval:
    """Return when the lease was last granted or renewed, assuming no leader change reset it."""
    return infer_deadline(sample).shifted_back(sample.granted_ttl_s)


def is_usable(sample: LeaseSample) -> bool:
    """Return whether a sample has a real TTL. A deposed leader reports a TTL of "forever"."""
    return sample.remaining_ttl_s < FOREVER_TTL_S


def count_min_renewals(from_deadline: Interval, to_deadline: Interval, granted_ttl_s: int) -> int:
    """
    Return the minimum number of renewals that can move a deadline between two intervals.

    A client renews before the deadline, so one renewal moves it by at most the granted TTL. The
    result is 0 if the intervals do not prove that it moved at all.
    """
    gained_s = to_deadline.earliest - from_deadline.latest
    # Allow for clock drift since the first sample. That sample was taken at most one granted TTL
    # before `from_deadline`.
    max_elapsed_s = granted_ttl_s + max(0.0, to_deadline.latest - from_deadline.earliest)
    gained_s -= CLOCK_DRIFT * max_elapsed_s
    if gained_s <= 0:
        return 0
    return max(1, math.ceil(gained_s / granted_ttl_s))


CONFIRM_AFTER_S = 5.0
"""
The minimum time between two samples that confirm an unrevoked or a missing lease.

One sample is not enough, for three reasons:

- Under churn, a lease and its keys can vanish between any two responses.
- A member can lag for a moment.
- etcd revokes leases late if many expire at once. When 4,800 did, etcd 3.4 and 3.5 revoked the last
  of them three seconds late.
"""


def expired_for_s(samples: Sequence[Sample]) -> float | None:
    """
    Return a lower bound on how long a lease has been expired without etcd revoking it.

    Returns:
        None unless two samples at least CONFIRM_AFTER_S apart both show the lease expired.
    """
    if _confirmed_since(samples, is_expired_unrevoked) is None:
        return None
    last = samples[-1]
    # The remaining TTL of an expired lease is negative: the seconds since its deadline.
    return float(-last.remaining_ttl_s) if isinstance(last, LeaseSample) else None


def gone_since(samples: Sequence[Sample]) -> float | None:
    """
    Return when a lease was first found missing.

    Returns:
        None unless two samples at least CONFIRM_AFTER_S apart show that it is gone.
    """
    return _confirmed_since(samples, lambda sample: isinstance(sample, LeaseNotFound))


def is_expired_unrevoked(sample: Sample) -> bool:
    """Return whether a sample shows a lease that has expired, but that etcd has not revoked."""
    return isinstance(sample, LeaseSample) and is_usable(sample) and sample.remaining_ttl_s < 0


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
