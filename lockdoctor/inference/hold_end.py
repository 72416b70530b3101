"""Work out how a hold ended: by an unlock, a revoke or the expiry of its lease."""

from __future__ import annotations

from lockdoctor.evidence.queue import EndOfHold
from lockdoctor.inference.queue_activity import EndedHold
from lockdoctor.inference.renewals import RenewalTrace
from lockdoctor.inference.sample_schedule import is_overdue
from lockdoctor.locks.leases import LeaseNotFound, LeaseSample

MAX_REVOKE_DELAY_S = 3.0
"""
How long after its deadline a deleted key is still attributed to the lease's expiry.

When 4,800 leases expired at once, etcd 3.4 and 3.5 revoked the last of them three seconds late.
"""

MAX_EVENT_DELAY_S = 1.0
"""How long a watch usually takes, at most, to deliver a deletion."""


def classify_hold_end(ended: EndedHold, trace: RenewalTrace | None) -> EndOfHold:
    """
    Return how a hold ended, given its key's deletion and the samples of its lease.

    To a watch, a key that a client deleted looks the same as one that etcd deleted with its lease.
    The lease shows the difference: whether it still exists afterwards, or when it vanished.

    Source: LeaseRevoke in etcd's server/lease/lessor.go deletes a lease and its keys in one
    revision.
    """
    # The same write deleted keys of other leases, which a revoke or an expiry never does.
    if ended.with_others:
        return EndOfHold.DELETED_WITH_OTHERS
    if trace is None or trace.last is None:
        return EndOfHold.UNKNOWN
    # `trace.last` is the last sample that found the lease. It came after the deletion, so a client
    # deleted only the key.
    if trace.last.asked_at > ended.seen_at:
        return EndOfHold.DELETED
    # Nothing is proven if no sample found the lease gone, or if it was gone well before its key was
    # deleted, which means corrupt data.
    if not trace.is_gone or _outlived_lease(ended, trace):
        return EndOfHold.UNKNOWN
    # The lease was gone before its deadline.
    if trace.was_revoked:
        return EndOfHold.REVOKED
    return EndOfHold.EXPIRED if _ended_at_deadline(ended, trace, trace.last) else EndOfHold.UNKNOWN


def was_released(ended: EndedHold, trace: RenewalTrace | None) -> bool | None:
    """
    Return True if a client ended the hold, False if its lease expired, and None if unknown.

    If the samples do not show how the hold ended, compare the time of the deletion with the lease's
    deadline. `trace.last_refresh` bounds when the lease was last granted or renewed.
    """
    how = classify_hold_end(ended, trace)
    if how is not EndOfHold.UNKNOWN:
        return how is not EndOfHold.EXPIRED
    if trace is None or trace.last is None or trace.last_refresh is None:
        return None
    # A key that is deleted well after its lease was gone means corrupt data, and proves nothing.
    if _outlived_lease(ended, trace):
        return None
    # The key was deleted before the lease could have expired.
    if ended.seen_at < trace.last_refresh.earliest + trace.last.granted_ttl_s:
        return True
    # No sample found the lease gone, but an overdue client's key vanished at the deadline.
    has_expired = not trace.is_gone and _ended_at_deadline(ended, trace, trace.last)
    return False if has_expired else None


def _outlived_lease(ended: EndedHold, trace: RenewalTrace) -> bool:
    """Return whether the key outlived its lease, which happens only if etcd's data is corrupt."""
    missing_at = (
        sample.answered_at for sample in trace.samples if isinstance(sample, LeaseNotFound)
    )
    return any(ended.seen_at - answered_at > MAX_EVENT_DELAY_S for answered_at in missing_at)


def _ended_at_deadline(ended: EndedHold, trace: RenewalTrace, last: LeaseSample) -> bool:
    """
    Return whether the key was deleted when its lease's last known TTL ran out.

    The client must also have been overdue. One that renewed on time might have renewed again after
    the last sample, and then released the lock just when the earlier TTL would have run out.
    """
    if trace.last_refresh is None:
        return False
    # The negative shift moves forward: the deadline is the last grant or renewal plus the TTL.
    deadline = trace.last_refresh.shifted_back(-last.granted_ttl_s)
    was_overdue = last.remaining_ttl_s < 0 or is_overdue(trace)
    return (
        was_overdue and deadline.earliest <= ended.seen_at <= deadline.latest + MAX_REVOKE_DELAY_S
    )
