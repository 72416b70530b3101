"""
Choose when to sample a lease next.

Each sample costs etcd a request, so a lease is sampled only when the result could be informative.
The first such time is when a client that renews every third of the TTL must have renewed. If it has
not, the next times are just before the lease's deadline, and just after it.
"""

import math
from collections.abc import Sequence

from lockdoctor.core.inference.deadlines import (
    CONFIRM_AFTER_S,
    Interval,
    expired_for_s,
    is_expired_unrevoked,
)
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import RenewalTrace, TraceBuilder, build_trace
from lockdoctor.core.locks.leases import LeaseNotFound, LeaseSample, Sample

ROUND_TRIP_S = 0.25
"""The allowance for a slow response."""

BATCH_WINDOW_S = 0.05
"""
Samples that are due within this time of each other are sent in one batch.

Some of them are therefore sent slightly early. The schedule has enough slack for that.
"""

KEEP_ALIVE_LOOP_S = 0.5
"""
Go's client checks its leases this often, so it renews up to this much later than TTL/3.

Source: sendKeepAliveLoop in etcd's client/v3/lease.go (retryConnWait is 500 ms).
"""

EXPIRY_PROOF_DELAY_S = 1.1
"""
This long after a deadline, a remaining TTL of 0 can only mean that the lease was renewed.

etcd truncates the TTL toward zero, so it reports 0 until one second after the deadline.
"""

LATE_RENEWAL_FRACTION = 1 / 6
"""
A renewal is late if less than this fraction of the TTL remains.

A client that renews every TTL/3 normally has two thirds of the TTL left. If only a sixth is left,
the client has missed two keepalives, and half of the time between the second one and the expiry has
passed.
"""

USUAL_REVOKE_DELAY_S = 2
"""etcd rarely revokes an expired lease later than this."""

ASSUME_STEADY_LEADER = Leadership({}, (), {}, assumes_confirmed=True)
"""The leadership used for scheduling: a TTL increase counts before its raft term is confirmed."""


def keep_alive_period_s(granted_ttl_s: int) -> float:
    """Return the longest time between two renewals by a healthy Go client."""
    return granted_ttl_s / 3 + KEEP_ALIVE_LOOP_S


def overdue_after_s(granted_ttl_s: int, renewed_after_s: float = 0.0) -> float:
    """
    Return how long a client may go without a renewal before it counts as overdue.

    Most clients renew after a third of the TTL, some after a half or two thirds, and a few just
    before the lease expires. So a client that has been seen to renew late is allowed more time.

    Args:
        renewed_after_s: The longest gap after which this client was seen to renew.
    """
    # A Go client's period, about a third of the TTL, plus one second of slack.
    usual_s = keep_alive_period_s(granted_ttl_s) + 1
    if renewed_after_s <= usual_s:
        return usual_s
    slow_s = usual_s + granted_ttl_s / 3
    # A client that has renewed later than about two thirds of the TTL is never overdue.
    return slow_s if renewed_after_s <= slow_s else math.inf


def is_overdue(renewal_trace: RenewalTrace) -> bool:
    """Return whether a lease's renewal is overdue, given how late its client usually renews."""
    # The process has exited, so there is no point in waiting until its keepalive is due.
    if renewal_trace.has_client_exited:
        return True
    granted_s = renewal_trace.granted_ttl_s
    # A check takes too few samples to distinguish a stopped client from one that renews late.
    if granted_s is None or not renewal_trace.is_densely_sampled:
        return False
    if renewal_trace.unrenewed_for_s <= overdue_after_s(granted_s):
        return False
    lowest_ttl_s = renewal_trace.lowest_ttl_before_renewal_s()
    # The lower the TTL fell before a renewal, the longer this client is known to wait.
    renewed_after_s = 0.0 if lowest_ttl_s is None else granted_s - lowest_ttl_s
    return renewal_trace.unrenewed_for_s > overdue_after_s(granted_s, renewed_after_s)


def next_sample_at(
    samples: Sequence[Sample], needed: int, builder: TraceBuilder | None = None
) -> float | None:
    """
    Return the next time at which sampling a lease could give new evidence.

    Args:
        samples: The lease's samples so far, in order; at least one.
        needed: How many renewals must be proven before sampling can stop.
        builder: A builder that has already processed these samples, to avoid replaying them.

    Returns:
        A time on the samples' clock. None if no more samples are needed: the lease was renewed
            often enough, is gone, or is confirmed to be expired without being revoked.
    """
    last = samples[-1]
    if isinstance(last, LeaseNotFound):
        return None
    if is_expired_unrevoked(last):
        return _next_sample_if_expired(samples, last)
    proven = builder or TraceBuilder(ASSUME_STEADY_LEADER, samples)
    return None if proven.renewals >= needed else _next_sample_if_live(proven.last_refresh, last)


def _next_sample_if_expired(samples: Sequence[Sample], last: LeaseSample) -> float | None:
    """Return when to resample an expired, unrevoked lease: soon at first, then once to confirm."""
    # Two samples already confirm that etcd has not revoked the lease, so no more are needed.
    if expired_for_s(samples) is not None:
        return None
    # The TTL is negative here. Just after the deadline, etcd is probably about to revoke the lease.
    pause_s = (
        1.0 if last.remaining_ttl_s > -USUAL_REVOKE_DELAY_S else CONFIRM_AFTER_S + ROUND_TRIP_S
    )
    return last.answered_at + pause_s


def _next_sample_if_live(refreshed: Interval | None, last: LeaseSample) -> float:
    """
    Return the next time at which a sample would show a renewal, or the lack of one.

    Args:
        refreshed: When the lease's current deadline was set.
    """
    if refreshed is None:  # no usable sample yet: a deposed leader responded
        return last.answered_at + 1.0
    granted_s = last.granted_ttl_s
    expires_at = refreshed.latest + granted_s
    renewal_visible_at = refreshed.latest + _renewal_proof_delay_s(granted_s)
    nearly_expired_at = expires_at - granted_s * LATE_RENEWAL_FRACTION + ROUND_TRIP_S
    expired_at = expires_at + EXPIRY_PROOF_DELAY_S + ROUND_TRIP_S
    candidates = [renewal_visible_at, expired_at]
    # A sample shortly before the deadline shows whether the client renews late. Take it only if the
    # lease is certain not to have expired by then.
    if renewal_visible_at < nearly_expired_at < refreshed.earliest + granted_s:
        candidates.insert(1, nearly_expired_at)
    # Batching can send a sample slightly early. Count it as taken at its scheduled time.
    covered_until = max(last.answered_at, last.asked_at + BATCH_WINDOW_S)
    return next((at for at in candidates if at > covered_until), last.answered_at + 1.0)


def estimate_decided_at(samples: Sequence[Sample], needed: int) -> float:
    """
    Estimate when sampling of a lease can stop, assuming that a Go client keeps it alive.

    A lease that is already overdue is expected to expire.
    """
    last = samples[-1]
    sample_at = next_sample_at(samples, needed)
    if sample_at is None or isinstance(last, LeaseNotFound):
        return last.answered_at
    renewal_trace = build_trace(last.lease_id, samples, ASSUME_STEADY_LEADER)
    # Without a usable sample, or after the deadline, there are no renewals to predict.
    if renewal_trace.last_refresh is None or is_expired_unrevoked(last):
        return sample_at
    granted_s = last.granted_ttl_s
    if is_overdue(renewal_trace):
        return renewal_trace.last_refresh.latest + granted_s + EXPIRY_PROOF_DELAY_S + ROUND_TRIP_S
    period_s = keep_alive_period_s(granted_s)
    renewed_at = renewal_trace.last_refresh.latest
    # Simulate the remaining renewals: each sample proves one, and the next is timed from it.
    for _ in range(needed - renewal_trace.renewals - 1):
        # Advance to the client's last renewal before that sample, by at least one period.
        renewed_at += max(1, (sample_at - renewed_at) // period_s) * period_s
        sample_at = renewed_at + _renewal_proof_delay_s(granted_s)
    return sample_at


def needed_window_s(sample: LeaseSample, needed: int) -> float:
    """
    Return how long a window must be to prove `needed` renewals by a Go client.

    At worst, the lease was renewed just before each sample, and the first sample comes one round
    trip after the window opens.
    """
    took_s = sample.answered_at - sample.asked_at
    return needed * (_renewal_proof_delay_s(sample.granted_ttl_s) + took_s) + ROUND_TRIP_S


def renewal_visible_within_s(last: LeaseSample, renewed: Interval) -> float:
    """
    Return how soon after the last sample a Go client's next renewal must be visible.

    Args:
        renewed: When the deadline at that sample was set.
    """
    return max(0.0, renewed.latest + _renewal_proof_delay_s(last.granted_ttl_s) - last.answered_at)


def _renewal_proof_delay_s(granted_ttl_s: int) -> float:
    """
    Return how long after one renewal by a Go client a sample is sure to show the next.

    etcd truncates the remaining TTL, which hides up to one second. A reported 0 covers -1s to 1s,
    so allow two seconds if the lease might get that close to its deadline.
    """
    period_s = keep_alive_period_s(granted_ttl_s)
    rounding_s = 1 if granted_ttl_s - period_s >= 1 else 2
    return period_s + rounding_s + ROUND_TRIP_S
