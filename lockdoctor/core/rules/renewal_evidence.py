"""Turn a lease's renewal trace into evidence, for the lock rules and the session rules."""

import math
from collections.abc import Mapping
from typing import NamedTuple

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import WaitersNotRenewed
from lockdoctor.core.evidence.renewals import (
    LeaderChanged,
    NotRenewed,
    ReadFailed,
    Renewed,
    TermUnconfirmed,
    Unobservable,
)
from lockdoctor.core.formatting import round_duration
from lockdoctor.core.inference.sample_schedule import (
    is_overdue,
    overdue_after_s,
    renewal_visible_within_s,
)
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, NoSampleReason, Sample
from lockdoctor.core.locks.locks import Lock, Renewal
from lockdoctor.core.model.verdict import Advice, Remedy, UndeterminedReason, WatchLonger

SLOW_EXPIRY_S = 60.0
"""
A lease with more than this much time left counts as slow to expire.

This is the default TTL of a Go session. Waiting up to this long for an expiry is normal after any
restart, so it is not reported.
"""


class UndeterminedCause(NamedTuple):
    """Why a verdict is undetermined: the reason, the evidence for it, and how to get an answer."""

    reason: UndeterminedReason
    evidence: tuple[Evidence, ...]
    remedy: Remedy


def explain_unproven_renewals(trace: RenewalTrace, needed_window_s: float) -> UndeterminedCause:
    """Explain why too few keepalives are proven for a lease that was sampled and still exists."""
    scan_longer = WatchLonger(math.ceil(needed_window_s))
    last, refreshed = trace.last, trace.last_refresh
    if last is None or refreshed is None:
        return UndeterminedCause(
            UndeterminedReason.NO_TTL, (ReadFailed(NoSampleReason.NO_TTL),), Advice.SCAN_AGAIN
        )
    change = explain_unconfirmed_increases(trace)
    if isinstance(change, LeaderChanged):
        return UndeterminedCause(
            UndeterminedReason.NEW_LEADER, (change,), Advice.SCAN_AGAIN_STEADY_LEADER
        )
    if isinstance(change, TermUnconfirmed):
        return UndeterminedCause(UndeterminedReason.TERM_UNCONFIRMED, (change,), Advice.LET_RUN_END)
    if trace.renewals:  # some are proven, but fewer than the verdict needs
        return UndeterminedCause(UndeterminedReason.FEW_RENEWALS, (), scan_longer)
    # No keepalive was seen, but the client's next one may simply not be due yet.
    not_due_yet = Unobservable(
        needed_s=float(scan_longer.window_s),
        granted_s=last.granted_ttl_s,
        unrenewed_for_s=round_duration(trace.unrenewed_for_s, math.floor),
        shows_within_s=round_duration(renewal_visible_within_s(last, refreshed), math.ceil),
    )
    return UndeterminedCause(UndeterminedReason.NO_RENEWAL_SEEN, (not_due_yet,), scan_longer)


def explain_unconfirmed_increases(trace: RenewalTrace) -> LeaderChanged | TermUnconfirmed | None:
    """Return why some TTL increases were not counted as keepalives; None if all of them were."""
    if not trace.unconfirmed:
        return None
    return (LeaderChanged if trace.term_changed else TermUnconfirmed)(trace.unconfirmed)


def is_renewed(trace: RenewalTrace) -> bool:
    """Return whether a lease has a proven keepalive, and is not gone, expired or overdue."""
    # An expired lease remains until etcd manages to revoke it.
    has_expired = trace.last is not None and trace.last.remaining_ttl_s < 0
    return trace.renewals > 0 and not (trace.is_gone or has_expired or is_overdue(trace))


def expires_slowly(sample: Sample) -> bool:
    """Return whether a sampled lease has more than SLOW_EXPIRY_S left before it expires."""
    if not isinstance(sample, LeaseSample):
        return False
    # Cap at the granted TTL, because a new etcd leader adds its election timeout to every lease.
    return min(sample.remaining_ttl_s, sample.granted_ttl_s) > SLOW_EXPIRY_S


class WaiterKeepalives(NamedTuple):
    """What the samples show about the leases of a lock's waiters."""

    is_any_alive: bool = False
    unrenewed: WaitersNotRenewed | None = None
    """The waiters that are overdue for a keepalive; None if none is, or if any waiter is alive."""


def assess_waiters(
    lock: Lock, traces: Mapping[LeaseId, RenewalTrace], *, is_alerting: bool
) -> WaiterKeepalives:
    """
    Find out whether a lock's waiters are kept alive.

    Args:
        is_alerting: Ignore overdue waiters that had keepalives earlier, because their process was
            most likely restarted.
    """
    if not lock.waiters or lock.renewal is not Renewal.USUAL:
        return WaiterKeepalives()
    # Waiters usually run the same code as the holder. If the holder was seen to renew late in its
    # TTL, allow the waiters the same delay.
    holder = traces.get(lock.holder.lease_id) if lock.holder else None
    lowest_ttl_s = holder.lowest_ttl_before_renewal_s() if holder else None
    holder_ttl_s = holder.granted_ttl_s if holder else None
    share = 1 - lowest_ttl_s / holder_ttl_s if lowest_ttl_s and holder_ttl_s else 0.0
    unrenewed_s = []
    for trace in filter(None, (traces.get(waiter.lease_id) for waiter in lock.waiters)):
        if is_renewed(trace):
            return WaiterKeepalives(is_any_alive=True)
        ttl_s = trace.granted_ttl_s
        # Count unconfirmed increases too. If the waiter renews late, a new etcd leader can hide its
        # keepalives.
        may_have_renewed = trace.renewals or trace.unconfirmed
        if ttl_s is None or trace.is_gone or (is_alerting and may_have_renewed):
            continue
        if trace.unrenewed_for_s > overdue_after_s(ttl_s, share * ttl_s):
            unrenewed_s.append(trace.unrenewed_for_s)
    overdue = WaitersNotRenewed(min(unrenewed_s), len(unrenewed_s)) if unrenewed_s else None
    return WaiterKeepalives(unrenewed=overdue)


def describe_renewals(trace: RenewalTrace) -> Renewed:
    """Return the evidence of a lease's proven keepalives: how many, and how often."""
    every_s = trace.at_most_every_s  # bounds the mean interval; None without two TTL increases
    return Renewed(
        trace.renewals,
        round_duration(trace.watched_s, math.ceil),
        every_s and round_duration(every_s, math.ceil),
        has_stopped=not is_renewed(trace),
    )


def describe_missing_renewal(trace: RenewalTrace, granted_s: int) -> NotRenewed:
    """Return the evidence that a lease is running out: time since its last reset, and TTL left."""
    ends_at = trace.last.answered_at + trace.remaining_s if trace.last else 0.0
    return NotRenewed(trace.unrenewed_for_s, trace.remaining_s, granted_s, ends_at)
