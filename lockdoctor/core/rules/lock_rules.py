"""
The rules for a single lock, except for leaks: eternal, stalled, blocked, healthy or undetermined.

Each rule returns its verdict, or None if it does not apply. `diagnose` sets their order.
"""

from collections.abc import Iterable

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import (
    PageFailed,
    PageUnchanged,
    ProgressStopped,
    WithinLimit,
)
from lockdoctor.core.evidence.keys import ByDesign, NoLease
from lockdoctor.core.evidence.queue import (
    EndingDetail,
    HoldEnded,
    OnlyWaits,
    SameCandidate,
)
from lockdoctor.core.evidence.renewals import LeaseEnded, NotRenewed
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Lock, LockKey
from lockdoctor.core.locks.recipes.process_names import identifies_process
from lockdoctor.core.model.hold_lengths import MUCH_LONGER_AFTER_S
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.report.duplicate_candidates import find_duplicates, is_value_shared_by_all
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.outlier_rules import (
    detect_expiry_driven_queue,
    detect_long_blocking,
    match_family_holds,
    match_released_holds,
)
from lockdoctor.core.rules.renewal_evidence import (
    SLOW_EXPIRY_S,
    describe_missing_renewal,
    describe_renewals,
    explain_unconfirmed_increases,
)
from lockdoctor.core.rules.undetermined_rules import explain_undetermined

HELD_BY_DESIGN = (Kind.ELECTION, Kind.REGISTRATION)
"""The kinds that are held for as long as their process lives, so age alone proves no leak."""


def detect_eternal_lock(context: LockContext) -> Verdict | None:
    """Report a lock or an election that is held by a key without a lease, which never expires."""
    lock = context.lock
    leaseless = _find_key_without_lease(lock, lock.owners)
    if leaseless is None or context.hold.is_released:
        return None
    may_be_data = lock.may_be_data(leaseless)
    # In some elections, candidates write no keys. An empty queue therefore proves nothing, so
    # assume that an election always blocks someone.
    is_blocking = leaseless is lock.holder and (lock.waiters or lock.kind is Kind.ELECTION)
    return context.build_verdict(
        VerdictKind.ETERNAL_LOCK,
        Severity.CRITICAL if is_blocking else Severity.WARNING,
        [
            NoLease(in_lock_shape=not may_be_data),
            *context.hold_evidence(),
            *context.queue_evidence(),
        ],
        Advice.FIND_PURPOSE_OF_KEY if may_be_data else Advice.DELETE_KEY,
        key=leaseless,
    )


def detect_eternal_waiter(context: LockContext, _: Verdict) -> Verdict | None:
    """Report a waiter without a lease: once it acquires the lock, the hold will never expire."""
    lock = context.lock
    leaseless = _find_key_without_lease(lock, lock.waiters)
    if leaseless is None:
        return None
    waited_s = context.queue.waited_s[lock.waiters.index(leaseless)]
    return context.build_verdict(
        VerdictKind.ETERNAL_LOCK,
        Severity.WARNING,
        [NoLease(in_lock_shape=True), OnlyWaits(at_least_s=waited_s)],
        Advice.DELETE_KEY,
        key=leaseless,
    )


def _find_key_without_lease(lock: Lock, keys: Iterable[LockKey]) -> LockKey | None:
    """Return the first of `keys` without a lease, if this is a fully scanned lock or election."""
    if lock.kind not in CONTENDED_KINDS or not lock.queue_is_whole:
        return None
    return next((key for key in keys if not key.has_lease), None)


def detect_eternal_registration(context: LockContext) -> Verdict | None:
    """Report a registration without a lease, which will outlive its process."""
    lock = context.lock
    # The kind must be configured or proven by the key's layout, not just likely.
    if lock.kind is not Kind.REGISTRATION or not lock.basis.is_certain:
        return None
    if lock.holder is None or lock.holder.has_lease or context.hold.is_released:
        return None
    return context.build_verdict(
        VerdictKind.ETERNAL_REGISTRATION,
        Severity.WARNING,
        [NoLease(in_lock_shape=True)],
        Advice.DELETE_REGISTRATION,
    )


def detect_stalled_holder(context: LockContext, _: Verdict) -> Verdict | None:
    """
    Report a holder that is kept alive but has made no progress for `max_stall_s`.

    Progress is a change of the page at the lock's `progress_url`, or else a write under its
    `progress` key prefix. Both are configured by the operator.
    """
    limits = context.thresholds
    if limits.max_stall_s is None or context.lock.foreign_holder:
        return None
    if context.lock.kind not in CONTENDED_KINDS or not (context.is_renewed and context.hold.age):
        return None
    # Cap the stall at the age of the hold: a new holder needs time to get started.
    stalled_s = min(context.progress.stalled_s, context.hold.age.at_least_s)
    if stalled_s < limits.max_stall_s:
        return None
    page = context.progress.page
    stall: Evidence
    if not page:
        stall = ProgressStopped(limits.progress or b"", stalled_s, limits.max_stall_s)
    elif page.error_status is not None:
        stall = PageFailed(page.url, page.error_status, page.answered_at)
    else:
        stall = PageUnchanged(page.url, stalled_s, limits.max_stall_s)
    critical_s = limits.critical_hold_s
    is_past_critical = critical_s is not None and context.hold.age.at_least_s >= critical_s
    return context.build_verdict(
        VerdictKind.STALLED_HOLDER,
        Severity.CRITICAL if is_past_critical else Severity.WARNING,
        [
            stall,
            *context.hold_evidence(),
            *context.renewal_evidence(),
            *context.queue_evidence(),
        ],
        Advice.FIND_STALLED_WORK,
        # No proof: a page is another program's data, and a key can be written and deleted unseen.
        confidence=Confidence.LIKELY,
    )


def detect_duplicate_candidate(context: LockContext, _: Verdict) -> Verdict | None:
    """
    Report an election in which the leader has likely campaigned again, and waits for itself.

    The sign is a waiter with the same value as the leader. That is not reported in three cases:

    - The value does not identify a process. All workers of a service may write the same value.
    - There are three or more candidates, and they all share the value.
    - The leader is not kept alive. Its key may be left over from a restart, and will expire.
    """
    duplicates = find_duplicates(context.lock)
    if not (duplicates and context.is_renewed) or is_value_shared_by_all(context.lock):
        return None
    if not identifies_process(duplicates[0].value):
        return None
    return context.build_verdict(
        VerdictKind.SELF_DEADLOCK,
        Severity.WARNING,
        [SameCandidate(), *context.renewal_evidence(), *context.queue_evidence()],
        Advice.RESIGN,
        confidence=Confidence.LIKELY,
        key=duplicates[0],
    )


def detect_expiring(context: LockContext) -> Verdict | None:
    """
    Report a hold whose lease is running out or has expired, so that etcd releases the lock.

    This does not apply to a client that keeps its hold by rewriting the key on fresh leases. Such a
    client never renews a lease, but its hold is not expiring.
    """
    # If the lock is free now, classify it by its last hold. That may be a later hold than the one
    # in the snapshot.
    last_end = context.queue.ended[-1] if context.hold.is_released and context.queue.ended else None
    trace = last_end.trace if last_end else context.lease.trace
    if trace is None or trace.last is None or context.is_changing_hands:
        return None
    # By default the lease is only overdue, and a late keepalive could still save it.
    confidence, remedy = Confidence.LIKELY, Advice.NOTHING_TO_DO_UNLESS_RENEWED
    reason: Evidence | None = None
    if last_end and last_end.how is EndingDetail.EXPIRED:
        confidence, remedy = Confidence.PROVEN, Advice.NOTHING_TO_DO_LOCK_FREED
        reason = LeaseEnded()
        evidence = [reason, *([describe_renewals(trace)] if trace.renewals else [])]
    elif (
        trace.is_gone
        or context.hold.is_released  # the hold ended, but not provably by expiry
        or (context.hold.rewrites and not context.is_rewrite_overdue)
        or not is_overdue(trace)  # no keepalive is known to be missing
        or _is_kept_alive_by_rewrites(context)  # a leader or a registration
    ):
        return None
    else:
        evidence = [*context.renewal_evidence(), *context.queue_evidence()]
    # Use `trace` here too: the first holder's lease may have seen an election, and this one not.
    if change := explain_unconfirmed_increases(trace):
        evidence.append(change)
    return context.build_verdict(
        VerdictKind.EXPIRING,
        Severity.OK,
        [describe_missing_renewal(trace, trace.last.granted_ttl_s), *evidence],
        remedy,
        confidence=confidence,
        key=last_end.key if last_end else None,
        reason=reason,
    )


def _is_kept_alive_by_rewrites(context: LockContext) -> bool:
    """
    Return whether a leader or a registration is kept alive by rewrites instead of keepalives.

    Such a client uses a new lease for each write, and is expected to write again within two thirds
    of the TTL.
    """
    trace = context.lease.trace
    if not context.hold.is_written_again or trace is None or trace.last is None or trace.renewals:
        return False
    return not context.is_rewrite_overdue


def clear_if_released(context: LockContext) -> Verdict | None:
    """Return healthy if the lock is free now, or its holder acquired it after a recent release."""
    if not (context.hold.is_released or context.is_changing_hands):
        return None
    # The watch may have missed the end of the hold, but the snapshots still show that it ended.
    evidence = [*context.release_evidence()] or [HoldEnded(EndingDetail.UNKNOWN)]
    return _build_healthy_verdict(context, [*evidence, *context.leader_change_evidence()])


def clear_if_held_by_design(context: LockContext) -> Verdict | None:
    """Return healthy for an election or a registration whose client is alive."""
    # These kinds are held for as long as their process lives, so their age does not matter.
    if context.lock.kind not in HELD_BY_DESIGN:
        return None
    by_design = ByDesign(context.lock.kind.value)
    if context.is_kept_alive:
        keepalives = list(context.renewal_evidence())
        details = [*keepalives, *context.leader_change_evidence(), *context.queue_evidence()]
        return _build_healthy_verdict(context, [by_design, *details], reason=keepalives[0])
    # A client that has just written its key is alive, although no keepalive is due yet.
    if (context.hold.is_new and context.lock.queue_is_whole) or _is_kept_alive_by_rewrites(context):
        return _build_healthy_verdict(
            context, [by_design, *context.hold_evidence(), *context.queue_evidence()]
        )
    return None


def clear_if_within_limit(context: LockContext) -> Verdict | None:
    """Return healthy if the hold is proven to be younger than the configured limit."""
    limit_s = context.thresholds.configured_limit_s
    if limit_s is None or not (context.can_leak_by_age and context.is_within_limit):
        return None
    details = [*context.hold_evidence(), *context.renewal_evidence(), *context.queue_evidence()]
    return _build_healthy_verdict(context, [WithinLimit(limit_s), *details])


def clear_if_usual_length(context: LockContext) -> Verdict | None:
    """Return healthy if no limit is configured, and similarly long holds were released before."""
    if context.thresholds.configured_limit_s is not None or not context.can_leak_by_age:
        return None
    # Compare with the released holds on record, or else with this run's releases in its family.
    comparison = match_released_holds(context) or match_family_holds(context)
    if comparison is None:
        return None
    details = [*context.renewal_evidence(), *context.queue_evidence(), *context.hold_evidence()]
    return _build_healthy_verdict(context, [comparison, *details], Confidence.LIKELY)


def _build_healthy_verdict(
    context: LockContext,
    evidence: list[Evidence],
    confidence: Confidence = Confidence.PROVEN,
    reason: Evidence | None = None,
) -> Verdict:
    return context.build_verdict(
        VerdictKind.HEALTHY,
        Severity.OK,
        evidence,
        Advice.NOTHING,
        confidence=confidence,
        reason=reason,
    )


def report_undetermined(context: LockContext) -> Verdict:
    """Return the fallback verdict, with the reason why no other rule applied, and a remedy."""
    reason, evidence, remedy = explain_undetermined(context)
    return context.build_verdict(
        VerdictKind.UNDETERMINED,
        Severity.OK,
        [
            *evidence,
            *context.renewal_evidence(),
            *context.queue_evidence(),
            *context.hold_evidence(),
        ],
        remedy,
        confidence=Confidence.UNDETERMINED,
        reason=reason,
    )


def find_countdown(state: Verdict) -> NotRenewed | None:
    """Return the evidence that the holder is not kept alive, if that is the reason for `state`."""
    return state.reason if isinstance(state.reason, NotRenewed) else None


def _find_slow_expiry(context: LockContext, state: Verdict) -> Evidence | None:
    """Return the evidence that a holder without keepalives will block waiters for a long time."""
    if countdown := find_countdown(state):
        # Add back the TTL that elapsed while the scan waited for a keepalive, so that the result
        # does not depend on how long the scan took.
        sampled_s = min(context.queue.activity.watched_s, countdown.unrenewed_for_s)
        left_s = min(countdown.remaining_s + sampled_s, countdown.granted_s)
        return countdown if left_s > SLOW_EXPIRY_S else None
    # With a long TTL, the next keepalive may not be due for minutes. The waiters are blocked
    # whether or not it comes, so report them without waiting for it.
    is_open = isinstance(state.remedy, WatchLonger) and context.can_leak_by_age
    return (
        context.slow_expiry if is_open and context.held_at_least_s > MUCH_LONGER_AFTER_S else None
    )


def detect_blocked_queue(context: LockContext, state: Verdict) -> Verdict | None:
    """
    Report a lock that blocks waiters, unless its state is already a finding.

    The lock is reported if any of these is true:

    - One hold has blocked others for too long.
    - A waiter has exceeded `max_wait_s`.
    - The queue advances only because leases expire.
    - In a scan only: the holder is not kept alive, but its lease will not expire for a long time.
    """
    if context.lock.kind is not Kind.LOCK or state.is_finding or not context.has_blocked:
        return None
    limit_s = context.thresholds.max_wait_s
    is_waiting_long = limit_s is not None and any(
        wait_s >= limit_s for wait_s in context.queue.waited_s
    )
    expiries = detect_expiry_driven_queue(context)
    causes = [cause for cause in (detect_long_blocking(context), expiries) if cause is not None]
    countdown = None if expiries else find_countdown(state)
    expiry = _find_slow_expiry(context, state)
    # For `check` and `serve`, a slow expiry is not enough: they warn after the usual 10 minutes. An
    # ordinary restart also leaves a holder without keepalives, and must not trigger an alert.
    if not (causes or is_waiting_long or (expiry and context.warns_early)):
        return None
    remedy = Advice.WAIT_OR_REVOKE if countdown or expiry else Advice.ASK_HOLDER
    return context.build_verdict(
        VerdictKind.BLOCKED_QUEUE,
        Severity.WARNING,
        [
            *causes,
            *filter(None, [None if expiries else countdown or expiry]),
            *context.queue_evidence(),
            *context.release_evidence(),
            *context.hold_evidence(),
        ],
        Advice.UNLOCK_OWN_KEY if expiries else remedy,
        key=context.lock.waiters[0] if context.lock.waiters else None,
        reason=expiries or countdown,
    )
