"""Explain why a lock is undetermined, and what the user can do to get a verdict."""

from collections.abc import Mapping

from lockdoctor.core.evidence.keys import NoLease, QueueCut, UnknownRecipe
from lockdoctor.core.evidence.renewals import LeaseEnded, ReadFailed, SlowByDesign
from lockdoctor.core.locks.leases import NoSampleReason
from lockdoctor.core.locks.locks import Kind, Renewal
from lockdoctor.core.model.verdict import Advice, UndeterminedReason, WatchLonger
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.renewal_evidence import UndeterminedCause, explain_unproven_renewals

_READ_FAILURES: Mapping[NoSampleReason | str, tuple[UndeterminedReason, Advice]] = {
    NoSampleReason.DENIED: (UndeterminedReason.READ_DENIED, Advice.ALLOW_READING),
    NoSampleReason.TIMED_OUT: (UndeterminedReason.READ_TIMED_OUT, Advice.SCAN_AGAIN),
}


def explain_undetermined(context: LockContext) -> UndeterminedCause:
    """Return why no rule could classify a lock, with the evidence and the remedy."""
    lock = context.lock
    lacks_lease = lock.holder is not None and not lock.holder.has_lease
    if lock.kind is Kind.UNKNOWN:
        evidence = NoLease(in_lock_shape=False) if lacks_lease else UnknownRecipe()
        return UndeterminedCause(UndeterminedReason.KIND_UNKNOWN, (evidence,), Advice.STATE_KIND)
    if not lock.queue_is_whole:
        return UndeterminedCause(
            UndeterminedReason.QUEUE_CUT, (QueueCut(),), Advice.SCAN_WHOLE_LOCK
        )
    if lacks_lease:
        return UndeterminedCause(
            UndeterminedReason.NO_LEASE, (NoLease(in_lock_shape=True),), Advice.FIND_SERVICE
        )
    if context.lease.trace is None or context.lease.unread is not None:
        return _explain_unsampled(context)
    if context.lease.trace.is_gone:
        return UndeterminedCause(
            UndeterminedReason.LEASE_GONE, (LeaseEnded(),), Advice.SCAN_AGAIN_KEY_ENDS
        )
    explanation = _explain_kept_alive(context) or explain_unproven_renewals(
        context.lease.trace, context.lease.needed_window_s
    )
    # With a long TTL, a leader may have died minutes before its next keepalive is due. Show how
    # long its waiters could then be blocked.
    if lock.kind is Kind.ELECTION and lock.waiters and (expiry := context.slow_expiry):
        explanation = explanation._replace(evidence=(*explanation.evidence, expiry))
    if context.lock.renewal is Renewal.USUAL or not isinstance(explanation.remedy, WatchLonger):
        return explanation
    # This client renews after hours or never, so advising a longer scan would not help.
    slow = SlowByDesign(context.lease.trace.granted_ttl_s or 0, ends_at=None)
    return UndeterminedCause(UndeterminedReason.NO_RENEWAL_SEEN, (slow,), Advice.ASK_HOLDER)


def _explain_unsampled(context: LockContext) -> UndeterminedCause:
    """Explain an undetermined lock whose holder's lease could not be sampled, or never was."""
    if context.lease.unread is not None:
        failed = UndeterminedReason.READ_FAILED, Advice.SCAN_AGAIN
        reason, remedy = _READ_FAILURES.get(context.lease.unread, failed)
        return UndeterminedCause(reason, (ReadFailed(context.lease.unread),), remedy)
    # Rewriting a key on new leases keeps it alive, and that is visible even without samples.
    if context.hold.rewrites:
        return _explain_kept_alive(context) or UndeterminedCause(
            UndeterminedReason.NOT_FOLLOWED, (), Advice.SCAN_AGAIN
        )
    if context.lease.was_cut_short:  # the run was interrupted
        ended = ReadFailed(NoSampleReason.RUN_ENDED)
        return UndeterminedCause(UndeterminedReason.RUN_ENDED, (ended,), Advice.LET_RUN_END)
    # "Not followed": the key was attached to this lease during the scan, too recently to classify.
    return UndeterminedCause(
        UndeterminedReason.NOT_FOLLOWED,
        (ReadFailed(NoSampleReason.NOT_FOLLOWED),),
        Advice.SCAN_AGAIN,
    )


def _explain_kept_alive(context: LockContext) -> UndeterminedCause | None:
    """
    Explain why a lock is undetermined although it is kept alive.

    Returns None if the lock is not kept alive, or if more keepalives are all that a verdict needs.
    """
    if not context.is_kept_alive:
        return None
    # The key that holds the lock may not be a lock at all, so its age proves nothing.
    if not context.can_leak_by_age:
        remedy = Advice.FIND_PURPOSE_OF_BLOCKING_KEY
        return UndeterminedCause(UndeterminedReason.BLOCKED_BY_OTHER_KIND, (), remedy)
    # The hold is already past its limit (configured or default), so the only thing missing is more
    # keepalives.
    if context.hold.age and context.hold.age.at_least_s >= context.thresholds.limit_s:
        return None
    if context.thresholds.configured_limit_s is not None:
        return UndeterminedCause(
            UndeterminedReason.LIMIT_NOT_PASSED, (), Advice.SCAN_AGAIN_PAST_LIMIT
        )
    # In `check` and `serve`, later runs will know the age, so there is nothing to do yet.
    if context.thresholds.is_alerting:
        return UndeterminedCause(UndeterminedReason.NOT_OLD, (), Advice.NOTHING_TO_DO_YOUNG)
    return None
