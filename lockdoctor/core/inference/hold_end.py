"""Decide how a hold ended. Every report, event and stored record takes its answer from here."""

from __future__ import annotations

from typing import NamedTuple

from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseNotFound

MAX_REVOKE_DELAY_S = 3.0
"""
How long after its deadline a deleted key is still attributed to the lease's expiry.

When 4,800 leases expired at once, etcd 3.4 and 3.5 revoked the last of them three seconds late.
"""

MAX_EVENT_DELAY_S = 1.0
"""How long a watch usually takes, at most, to deliver a deletion."""

MAX_BRIEF_HOLD_S = 1.0
"""
A key that is deleted within this time of being written counts as released.

etcd grants at least two seconds, and clients renew after a third of the TTL. So a brief hold needs
no sample of its lease. Without one, this is wrong for a key that was written in the last second of
a lease that is not kept alive.
"""

POLLERS_FOLLOW_WITHIN_S = 5.0
"""
For this long after a longer hold, a brief hold of a lock without a queue proves no release.

Its client may have polled behind that hold on a lease without keepalives that is about to expire.
"""


class EndFacts(NamedTuple):
    """What is known about the deletion of a holder's key. Every default means "not known"."""

    gone_at: float
    """When the key was found gone."""
    was_forced: bool = False
    """lockdoctor force-released the hold."""
    lease_lived_on: bool = False
    """The lease still existed afterward, or the key had none."""
    with_others: bool = False
    """The same write deleted keys of other leases, which a revoke or an expiry never does."""
    no_lease_expired: bool = False
    """The leader's count of expired leases stood still from before the deletion until after it."""
    lived_s: float | None = None
    """How long the key existed, unless its lease may have been about to expire."""
    trace: RenewalTrace | None = None
    """The samples of the key's lease."""


def decide_ending(facts: EndFacts) -> EndingDetail:
    """
    Return how a hold ended.

    To a watch, a key that a client deleted looks the same as one that etcd deleted with its lease.
    The lease shows the difference: whether it still exists afterwards, or when it vanished.

    Source: LeaseRevoke in etcd's server/lease/lessor.go deletes a lease and its keys in one
    revision.
    """
    if facts.was_forced:  # comes first, because it deletes the key just as a client does
        return EndingDetail.FORCE_RELEASED
    if facts.with_others:
        return EndingDetail.DELETED_WITH_OTHERS
    if facts.lease_lived_on:
        return EndingDetail.DELETED
    if facts.trace and (how := _read_samples(facts.trace, facts.gone_at)):
        return how
    is_brief = facts.lived_s is not None and facts.lived_s <= MAX_BRIEF_HOLD_S
    return EndingDetail.RELEASED if is_brief or facts.no_lease_expired else EndingDetail.UNKNOWN


def has_expired(trace: RenewalTrace | None, gone_at: float) -> bool:
    """Return whether a lease's samples show that a key of it, even a waiter's, went by expiry."""
    return trace is not None and _read_samples(trace, gone_at) is EndingDetail.EXPIRED


def _read_samples(trace: RenewalTrace, gone_at: float) -> EndingDetail | None:
    """Return what a lease's samples show about the deletion of its key; None if nothing."""
    last, refresh = trace.last, trace.last_refresh
    if last is None or refresh is None:
        return None
    # `last` is the last sample that found the lease. One that has run out may be half revoked.
    if last.asked_at > gone_at and last.remaining_ttl_s >= 0:
        return EndingDetail.DELETED
    missing = (sample for sample in trace.samples if isinstance(sample, LeaseNotFound))
    if any(gone_at - sample.answered_at > MAX_EVENT_DELAY_S for sample in missing):
        return EndingDetail.UNKNOWN  # the key outlived its lease, so etcd's data is corrupt
    # The negative shift moves forward: the deadline is the last grant or renewal plus the TTL.
    deadline = refresh.shifted_back(-last.granted_ttl_s)
    if gone_at < deadline.earliest or trace.was_revoked:
        return EndingDetail.REVOKED if trace.was_revoked else EndingDetail.RELEASED
    # A client that renewed on time might have renewed again after the last sample, and then
    # released the lock just when the earlier TTL would have run out.
    was_overdue = last.remaining_ttl_s < 0 or is_overdue(trace)
    is_at_deadline = gone_at <= deadline.latest + MAX_REVOKE_DELAY_S
    return EndingDetail.EXPIRED if was_overdue and is_at_deadline else None
