"""The rules about leases: overdue, dangling, ghost, lost, late, long and shared ones."""

import math
from collections.abc import Iterable, Iterator, Mapping

from lockdoctor.core.evidence.keys import ByDesign
from lockdoctor.core.evidence.queue import EndingDetail, HoldExpired
from lockdoctor.core.evidence.renewals import (
    Expired,
    KeyWithoutLease,
    LateRenewal,
    ListedNotFound,
    LongTtl,
    Quarantined,
    ResetByLeaders,
    SlowByDesign,
)
from lockdoctor.core.evidence.short_holds import SlowExpiry
from lockdoctor.core.inference.deadlines import (
    CONFIRM_AFTER_S,
    expired_for_s,
    gone_since,
    is_usable,
)
from lockdoctor.core.inference.sample_schedule import (
    LATE_RENEWAL_FRACTION,
    is_overdue,
    overdue_after_s,
)
from lockdoctor.core.inference.sample_spans import unrenewed_s
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, is_quarantine_lease
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Renewal
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.lock_rules import find_countdown, report_undetermined
from lockdoctor.core.rules.outlier_rules import detect_expiry_driven_queue
from lockdoctor.core.rules.renewal_evidence import describe_renewals
from lockdoctor.core.rules.session_rules import build_leases_verdict

MIN_LEASES_LEFT_BEHIND = 100
"""How many old leases a client must leave to expire before that becomes a finding."""

LATE_REPORTED_FOR_S = 3600.0
"""How long a late keepalive stays in reports. A lost lock stays in reports for the same time."""


def analyze_expiry(
    traces: Mapping[LeaseId, RenewalTrace],
    keyless: Iterable[LeaseId],
    still_listed: Mapping[LeaseId, float],
) -> Iterator[Verdict]:
    """
    Report keyless leases that etcd fails to revoke after expiry, and ghost leases.

    A ghost lease is one that etcd still lists although TimeToLive says that it does not exist.

    Args:
        still_listed: For leases that a sample found gone, the request time of the last list that
            contained them.
    """
    overdue_s = {
        lease: expired_s
        for lease in keyless
        if lease in traces and (expired_s := expired_for_s(traces[lease].samples)) is not None
    }
    ghost_s = {
        lease: listed_at - gone_at
        for lease, listed_at in still_listed.items()
        if lease in traces and (gone_at := gone_since(traces[lease].samples)) is not None
        # Ignore a list that was requested too soon after the sample to confirm the mismatch.
        if listed_at - gone_at >= CONFIRM_AFTER_S
    }
    if overdue_s:
        expired = Expired(leases=len(overdue_s), for_s=max(overdue_s.values()))
        yield build_leases_verdict(
            VerdictKind.OVERDUE, overdue_s, [expired], Advice.FIND_FAILING_REVOKES
        )
    if ghost_s:
        listed = ListedNotFound(leases=len(ghost_s), for_s=max(ghost_s.values()))
        yield build_leases_verdict(
            VerdictKind.GHOST_LEASE, ghost_s, [listed], Advice.COMPARE_LEASE_LISTS
        )


def detect_dangling_holder(context: LockContext) -> Verdict | None:
    """Report a holder whose key outlived its lease, so that the hold will never expire."""
    return _detect_dangling_key(context, for_holder=True)


def detect_dangling_waiter(context: LockContext, _: Verdict) -> Verdict | None:
    """Report a waiter whose key outlived its lease, so that its hold would never expire."""
    return _detect_dangling_key(context, for_holder=False)


def _detect_dangling_key(context: LockContext, *, for_holder: bool) -> Verdict | None:
    dangling = context.hold.dangling
    if dangling is None or (dangling.key is context.lock.holder) != for_holder:
        return None
    evidence = KeyWithoutLease(for_s=dangling.for_s)
    return context.build_verdict(
        VerdictKind.DANGLING,
        Severity.CRITICAL if for_holder and context.lock.waiters else Severity.WARNING,
        [evidence, *context.hold_evidence(), *context.queue_evidence()],
        Advice.COMPARE_MEMBERS,
        key=dangling.key,
    )


def detect_overdue_lease(context: LockContext) -> Verdict | None:
    """Report a holder whose lease has expired, but which etcd has not revoked."""
    for_s = expired_for_s(context.lease.trace.samples) if context.lease.trace else None
    if for_s is None or context.hold.is_released:
        return None
    return context.build_verdict(
        VerdictKind.OVERDUE,
        Severity.CRITICAL if context.lock.waiters else Severity.WARNING,
        [Expired(leases=1, for_s=for_s), *context.queue_evidence(), *context.hold_evidence()],
        Advice.FIND_FAILING_REVOKES_AND_REVOKE,
    )


def classify_quarantined(context: LockContext) -> Verdict | None:
    """Classify a quarantined hold as expiring. The move to a new lease is not a keepalive."""
    trace = context.lease.trace
    if trace is None or not is_quarantine_lease(trace.lease_id):
        return None
    if context.hold.is_released or trace.is_gone:
        return None
    evidence = [Quarantined(trace.remaining_s), *context.queue_evidence()]
    return context.build_verdict(
        VerdictKind.EXPIRING, Severity.OK, evidence, Advice.NOTHING_TO_DO_EXPIRES
    )


def classify_finished_task(context: LockContext) -> Verdict | None:
    """
    Classify a ShedLock key as expiring once its task has finished, however old the key is.

    When a task finishes before lockAtLeastFor, ShedLock rewrites the key on a new lease and lets it
    expire. ShedLock never writes a key twice for any other reason. This rule is limited to
    ShedLock, because other clients rewrite their key in order to keep holding the lock.

    Source: unlock in ShedLock's EtcdLockProvider.java.
    """
    holder = context.lock.holder
    if context.lock.layout != "shedlock" or holder is None or holder.version == 1:
        return None
    if context.hold.is_released:
        return None
    # If the task finished during this run, its new lease may have no sample.
    return classify_slow_lease(context) or report_undetermined(context)


def detect_reset_by_elections(context: LockContext) -> Verdict | None:
    """
    Report a hold that may have outlasted its limit only because etcd keeps electing leaders.

    A new etcd leader resets every lease to its full TTL. The verdict's confidence is LIKELY if a
    sample shows that a keepalive, expected every third of the TTL, was overdue. Otherwise it is
    POSSIBLE, because the resets may hide a keepalive.
    """
    trace, limit_s = context.lease.trace, context.thresholds.configured_limit_s
    if trace is None or trace.last is None or not trace.unconfirmed:
        return None
    if not context.can_leak_by_age or context.hold.is_released or trace.is_gone or trace.renewals:
        return None
    if limit_s is None or context.hold.age is None or context.hold.age.at_least_s < limit_s:
        return None
    granted_s = trace.last.granted_ttl_s
    resets = _summarize_resets(trace, granted_s)
    # `over_s` is the time that the samples span. If that is within one TTL, the lease would have
    # survived even without a reset.
    if resets.over_s <= granted_s or not resets.leader_changes:
        return None
    is_overdue = resets.unrenewed_for_s > overdue_after_s(granted_s)
    return context.build_verdict(
        VerdictKind.RESET_BY_ELECTIONS,
        Severity.CRITICAL if context.lock.waiters else Severity.WARNING,
        [resets, *context.hold_evidence(), *context.queue_evidence()],
        Advice.FIND_ELECTIONS,
        confidence=Confidence.LIKELY if is_overdue else Confidence.POSSIBLE,
    )


def _summarize_resets(trace: RenewalTrace, granted_s: int) -> ResetByLeaders:
    """Summarize a lease's samples: leader changes, and the longest time without a TTL reset."""
    samples = [sample for sample in trace.samples if isinstance(sample, LeaseSample)]
    # A deposed etcd leader reports a TTL of "forever", which is unusable.
    usable = [sample for sample in samples if is_usable(sample)]
    return ResetByLeaders(
        # A lower bound: the samples may have missed some raft terms.
        leader_changes=len({sample.raft_term for sample in samples}) - 1,
        over_s=samples[-1].answered_at - samples[0].asked_at,
        unrenewed_for_s=max(map(unrenewed_s, usable)),
        granted_s=granted_s,
    )


def detect_lost_lock(context: LockContext, _: Verdict) -> Verdict | None:
    """
    Report a holder that lost the lock when its lease expired.

    The lock was never released, so the old holder may still act as if it held it. There are two
    exceptions:

    - A holder that was never seen to renew may have wanted the lock for only one TTL. It is
      reported only if it blocked waiters.
    - If a hold that was already flagged expires, its process was presumably restarted. That is a
      recovery, so it is not reported.
    """
    if not context.queue.ended or context.lock.kind not in CONTENDED_KINDS:
        return None
    flagged_ends = (
        end.seen_at for end in context.queue.ended if end.key.hold in context.history.flagged
    )
    recovered_at = max(flagged_ends, default=-math.inf)
    # If the whole queue consists of holders that never renew, `detect_blocked_queue` reports that
    # as one finding, so do not also report each holder as a loss.
    counts_unrenewed = context.lock.renewal is Renewal.USUAL and not (
        context.is_recovering or detect_expiry_driven_queue(context)
    )
    lost = [
        (end, end.trace, end.trace.last)
        for end in context.queue.ended
        if end.how is EndingDetail.EXPIRED and end.trace and end.trace.last
        if end.key.hold not in context.history.flagged
        # When a flagged hold's process is stopped, its waiters become holders in turn and expire
        # too. They are part of the recovery, so require a keepalive since `recovered_at`.
        if end.trace.renewals_since(recovered_at) or (counts_unrenewed and end.blocked_s)
    ]
    if not lost:
        return None
    ended, trace, last_sample = max(lost, key=lambda loss: loss[0].seen_at)
    # etcd reports a negative TTL for a lease that has expired but is not yet revoked.
    is_certain = last_sample.remaining_ttl_s < 0
    expired = HoldExpired(
        seen_at=ended.seen_at,
        unrenewed_for_s=trace.unrenewed_for_s,
        granted_s=last_sample.granted_ttl_s,
        is_certain=is_certain,
        lease=trace.lease_id,
        blocked_s=ended.blocked_s,
    )
    return context.build_verdict(
        VerdictKind.LOST_LOCK,
        # A single loss is usually a restart, so `check` and `serve` alert only on repeated losses
        # (see `repeated_losses`).
        Severity.OK if context.thresholds.is_alerting else Severity.WARNING,
        [
            expired,
            *([describe_renewals(trace)] if trace.renewals else []),
            *context.queue_evidence(),
        ],
        Advice.NOTHING_TO_DO_LOCK_FREED if trace.has_client_exited else Advice.STOP_OLD_HOLDER,
        confidence=Confidence.PROVEN if is_certain else Confidence.LIKELY,
        key=ended.key,
    )


def detect_expiring_waiters(context: LockContext, state: Verdict) -> Verdict | None:
    """
    Report a queue in which no waiter is seen kept alive, and at least one is overdue.

    Such a waiter cannot safely take over. Go's client does not notice that its key has expired, and
    acts as the holder once the older keys are gone.

    A restart looks the same, so `check` and `serve` warn only if they have seen the problem before:
    in the previous run, or in a waiter that expired before all the current ones queued.
    """
    lock, queue, runs = context.lock, context.queue, context.history.expiring_waiter_runs
    # Skip this if the holder has a finding, which already mentions the waiters. Also skip it if the
    # holder is expiring too, because the whole service was probably restarted.
    if state.is_finding or state.kind is VerdictKind.EXPIRING or context.is_recovering:
        return None
    is_alerting = context.thresholds.is_alerting
    has_expired = queue.activity.expired_waiters > 0 and not is_alerting
    if lock.kind not in CONTENDED_KINDS or queue.has_live_waiter:
        return None
    # If waiters keep expiring and queuing again, a run may find them all too young to be overdue,
    # or between two attempts. Keep an ongoing alert active in that case, so that it does not flap.
    is_ongoing = is_alerting and runs > 1 and bool(lock.waiters or queue.activity.expired_waiters)
    is_seen_now = queue.unrenewed_waiters or has_expired
    if not (is_seen_now or is_ongoing):
        return None
    if not (is_alerting or context.is_kept_alive):
        return None
    # A check cannot see how holds end. If the holder has no keepalive either, the queue may move
    # only because its keys expire.
    may_never_unlock = lock.kind is Kind.LOCK and not context.is_kept_alive
    queued_at = queue.activity.joined_at.get(lock.waiters[0].hold, 0.0) if lock.waiters else 0.0
    was_seen_before = runs or queued_at >= queue.activity.unrenewed_left_at
    return context.build_verdict(
        VerdictKind.EXPIRING_WAITERS,
        Severity.OK if is_alerting and not was_seen_before else Severity.WARNING,
        [*context.queue_evidence()],
        Advice.UNLOCK_THEN_KEEP_ALIVE if may_never_unlock else Advice.KEEP_WAITERS_ALIVE,
        confidence=Confidence.LIKELY if is_seen_now else Confidence.POSSIBLE,
        key=lock.waiters[0] if lock.waiters else None,
    )


def classify_slow_lease(context: LockContext) -> Verdict | None:
    """
    Classify a hold whose lease is, by design, renewed only after hours or never.

    - If the lease is never renewed, the hold is expiring.
    - If it is renewed rarely, a registration or an uncontended election is possibly healthy.

    An ordinary lock is never classified as healthy by this rule. Its holder may be gone, and no
    scan is long enough to find out.
    """
    trace, lock = context.lease.trace, context.lock
    if (
        lock.renewal is Renewal.USUAL
        or trace is None
        or trace.last is None
        or context.hold.is_released
    ):
        return None
    # Leave a lease that is gone, was seen renewed or has expired to the ordinary rules.
    if trace.is_gone or trace.renewals or trace.last.remaining_ttl_s < 0:
        return None
    granted_s = trace.last.granted_ttl_s
    if lock.renewal is Renewal.NEVER:
        # The latest time at which the lease can expire.
        ends_at = trace.last.answered_at + trace.remaining_s
        return context.build_verdict(
            VerdictKind.EXPIRING,
            Severity.OK,
            [SlowByDesign(granted_s, ends_at), *context.hold_evidence()],
            Advice.NOTHING_TO_DO_EXPIRES,
        )
    if lock.kind not in {Kind.ELECTION, Kind.REGISTRATION}:
        return None
    if lock.kind is Kind.ELECTION and (context.is_blocking or is_overdue(trace)):
        return None
    slow = SlowByDesign(granted_s, None)
    return context.build_verdict(
        VerdictKind.HEALTHY,
        Severity.OK,
        [ByDesign(lock.kind.value), slow, *context.hold_evidence()],
        Advice.NOTHING,
        confidence=Confidence.POSSIBLE,
        reason=slow,
    )


def detect_late_renewal(context: LockContext, _: Verdict) -> Verdict | None:
    """Report a holder whose keepalives come so late that it risks losing the lock."""
    late = find_late_renewal(context.lease.trace) if context.lease.trace else None
    # A key of unknown kind may not be a lock at all.
    if late is None or context.lock.kind is Kind.UNKNOWN:
        return None
    evidence = [late, *context.renewal_evidence()]
    return context.build_verdict(
        VerdictKind.LATE_RENEWAL, Severity.WARNING, evidence, Advice.RENEW_EARLIER
    )


def find_late_renewal(trace: RenewalTrace) -> LateRenewal | None:
    """Return the evidence that a recent keepalive came when little of the TTL was left."""
    last = trace.last
    # A check samples a lease at most once per run, which is too sparse to show late keepalives.
    if last is None or not trace.is_densely_sampled:
        return None
    granted_s = last.granted_ttl_s
    recent_since = last.asked_at - LATE_REPORTED_FOR_S
    ttl_left_s = trace.lowest_ttl_before_renewal_s(recent_since)
    if ttl_left_s is None or ttl_left_s > granted_s * LATE_RENEWAL_FRACTION:
        return None
    return LateRenewal(ttl_left_s, granted_s)


def detect_long_ttl(context: LockContext, state: Verdict) -> Verdict | None:
    """Report a TTL above `max_ttl_s`: if the holder crashed, the lock would stay held that long."""
    granted_s = context.lease.trace.granted_ttl_s if context.lease.trace else None
    limit_s = context.thresholds.max_ttl_s
    if context.lock.kind is not Kind.LOCK or granted_s is None or granted_s <= limit_s:
        return None
    evidence = [LongTtl(granted_s, limit_s), *filter(None, [find_countdown(state)])]
    # If the hold is stuck and has no keepalives, do not advise a short TTL with keepalives. With
    # keepalives, a lock that this client forgets to release would never expire.
    is_stuck = first_evidence([state], SlowExpiry) is not None
    remedy = Advice.FIT_TTL_TO_JOB if is_stuck else Advice.SHORTEN_TTL
    return context.build_verdict(VerdictKind.LONG_TTL, Severity.WARNING, evidence, remedy)


def detect_leases_left_behind(context: LockContext, _: Verdict) -> Verdict | None:
    """Report a client that grants a new lease for each write and leaves the old ones to expire."""
    left_behind = context.lease.left_behind
    if left_behind is None or left_behind.leases < MIN_LEASES_LEFT_BEHIND:
        return None
    # This uses the long-ttl verdict, because the old leases pile up until their TTL runs out.
    return context.build_verdict(
        VerdictKind.LONG_TTL, Severity.WARNING, [left_behind], Advice.KEEP_ONE_LEASE
    )


def detect_shared_lease(context: LockContext, _: Verdict) -> Verdict | None:
    """Note that revoking the holder's lease would also delete keys outside the lock."""
    evidence = list(context.other_keys_evidence())
    if not evidence or context.hold.is_released or context.lock.kind not in CONTENDED_KINDS:
        return None
    return context.build_verdict(
        VerdictKind.SHARED_LEASE, Severity.OK, evidence, Advice.KEYS_GO_WITH_LEASE
    )
