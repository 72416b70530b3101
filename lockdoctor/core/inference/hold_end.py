"""Decide how a hold ended. Reports, events and the history all use this one decision."""

from typing import NamedTuple

from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.deadlines import infer_deadline
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseNotFound

MAX_REVOKE_DELAY_S = 3.0
"""
How long after its deadline a deleted key is still attributed to the lease's expiry.

When 4,800 leases expired at once, etcd 3.4 and 3.5 revoked the last of them three seconds late.
"""

MAX_EVENT_DELAY_S = 1.0
"""The longest that a watch normally takes to deliver a deletion."""

MAX_BRIEF_HOLD_S = 1.0
"""
A key that is deleted within this time of being written counts as released.

Such a key is very unlikely to have expired: etcd's minimum TTL is two seconds, and clients renew
after a third of the TTL. So the hold can be classified without sampling its lease. This is wrong
only if the key was written in the last second of a lease that is not kept alive.
"""

POLLERS_FOLLOW_WITHIN_S = 5.0
"""
For this long after a longer hold ends, a very brief hold is not assumed to have been released.

This applies to locks without a queue. A client may grant a lease, poll for the lock without sending
keepalives, and acquire it just before the lease expires. Its key then disappears quickly because
the lease expired, not because the client released the lock.
"""


class EndFacts(NamedTuple):
    """What is known about the deletion of a holder's key. Every default means "not known"."""

    gone_at: float
    """When the key was found gone."""
    was_forced: bool = False
    """Whether lockdoctor force-released the hold."""
    lease_lived_on: bool = False
    """Whether the lease still existed after the deletion, or the key had no lease."""
    with_others: bool = False
    """Whether the same write deleted keys of other leases. A revoke or expiry never does that."""
    no_lease_expired: bool = False
    """Whether the leader's count of expired leases was the same before and after the deletion."""
    lived_s: float | None = None
    """How long the key existed; None if unknown, or if its lease may have been about to expire."""
    trace: RenewalTrace | None = None
    """The samples of the key's lease."""


def decide_ending(facts: EndFacts) -> EndingDetail:
    """
    Return how a hold ended.

    To a watch, a key that a client deleted looks the same as a key that etcd deleted along with its
    lease. To distinguish them, we check whether the lease still exists afterward, and if not,
    whether it disappeared before its deadline.

    Source: LeaseRevoke in etcd's server/lease/lessor.go deletes a lease and its keys in one
    revision.
    """
    # Check this first, because a force-release looks just like a client's own delete.
    if facts.was_forced:
        return EndingDetail.FORCE_RELEASED
    if facts.with_others:
        return EndingDetail.DELETED_WITH_OTHERS
    if facts.lease_lived_on:
        return EndingDetail.DELETED
    if facts.trace and (how := _read_samples(facts.trace, facts.gone_at)):
        is_unproven = how is EndingDetail.EXPIRED and _may_still_exist(facts.trace, facts.gone_at)
        return EndingDetail.UNKNOWN if is_unproven else how
    is_brief = facts.lived_s is not None and facts.lived_s <= MAX_BRIEF_HOLD_S
    return EndingDetail.RELEASED if is_brief or facts.no_lease_expired else EndingDetail.UNKNOWN


def has_expired(trace: RenewalTrace | None, gone_at: float) -> bool:
    """Return whether a holder's or waiter's key was deleted because its lease expired."""
    return trace is not None and _read_samples(trace, gone_at) is EndingDetail.EXPIRED


def _may_still_exist(trace: RenewalTrace, at: float) -> bool:
    """
    Return whether a lease may not have reached its deadline yet, and no sample has found it gone.

    etcd rounds TTLs down, so an unlock in a lease's last second looks like its expiry.
    """
    return not trace.is_gone and trace.last is not None and at < infer_deadline(trace.last).latest


def _read_samples(trace: RenewalTrace, gone_at: float) -> EndingDetail | None:
    """Return how a key was deleted according to its lease's samples; None if that is unclear."""
    last, refresh = trace.last, trace.last_refresh
    if last is None or refresh is None:
        return None
    # If the lease still existed after the key was gone, a client deleted the key. A lease with a
    # negative TTL counts only later, because etcd may have been in the middle of revoking it.
    revoking_s = MAX_REVOKE_DELAY_S if last.remaining_ttl_s < 0 else 0.0
    if last.asked_at >= gone_at + revoking_s:
        return EndingDetail.DELETED
    missing = (sample for sample in trace.samples if isinstance(sample, LeaseNotFound))
    if any(gone_at - sample.answered_at > MAX_EVENT_DELAY_S for sample in missing):
        return EndingDetail.UNKNOWN  # the key outlived its lease, so etcd's data is corrupt
    # The deadline is the last grant or renewal plus the TTL. (A negative shift moves forward.)
    deadline = refresh.shifted_back(-last.granted_ttl_s)
    if gone_at < deadline.earliest or trace.was_revoked:
        return EndingDetail.REVOKED if trace.was_revoked else EndingDetail.RELEASED
    # Disappearing at the deadline is not enough: the keepalive must also have been overdue. A
    # healthy client might have renewed after the last sample, and then released the lock just when
    # the old TTL would have run out.
    was_overdue = last.remaining_ttl_s < 0 or is_overdue(trace)
    is_at_deadline = gone_at <= deadline.latest + MAX_REVOKE_DELAY_S
    return EndingDetail.EXPIRED if was_overdue and is_at_deadline else None
