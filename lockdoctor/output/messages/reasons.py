"""Explain why a lock or a keyless lease has its verdict, as a clause for use in a sentence."""

import re

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import (
    FarBeyondPast,
    KeptOut,
    LimitSource,
    MovesByExpiry,
    ReleasedAfter,
    WithinLimit,
)
from lockdoctor.core.evidence.keys import (
    ByDesign,
    NoLeader,
    NoLease,
    Rewritten,
    SessionsGrew,
    SessionsIdle,
)
from lockdoctor.core.evidence.queue import (
    Ending,
    EndingDetail,
    HandedOver,
    HoldEnded,
    WaitCycle,
)
from lockdoctor.core.evidence.renewals import LeaseEnded, LongTtl, NotRenewed, Renewed, SlowByDesign
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.formatting import (
    at_most,
    count,
    duration,
    format_future_time,
    format_hold_time,
    lower_bound,
    safe,
    times,
)
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import (
    LOCK_LEAKS,
    UndeterminedReason,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import LockReport, SessionReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.run_notes import describe_keepalive, is_keepalive_past
from lockdoctor.output.messages.undetermined import REASON_TEXTS
from lockdoctor.output.ttl_history import ttl_history

MIN_WATCHED_S = 3.0
"""A run shorter than this sees too few give-ups, so the text uses the total known from before."""

RESTART_LOOKS_THE_SAME = "A restart that ends a leak looks like a release too"
"""The caveat for a hold that is `ok` only because previous holds were as long."""

PROGRESS_HINT = "To check that a leader is also working, set `progress` in lockdoctor.toml."


def explain_verdict(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return why a lock has a verdict, as a clause that does not name the lock."""
    if verdict.kind is VerdictKind.HEALTHY:
        return _explain_healthy(verdict, lock, report)
    if verdict.kind in LOCK_LEAKS:
        return _explain_leak(verdict, lock, report)
    match verdict.reason:
        case UndeterminedReason() as reason:
            return _explain_undetermined(reason, lock)
        case NotRenewed() as countdown:
            return explain_countdown(countdown, lock)
        case MovesByExpiry(holds=holds):
            return (
                f"its last {count(holds, 'holder')} sent no keepalive, so the queue only moves"
                " when a lease expires"
            )
        case LongTtl() as long_ttl if lock.is_not_kept_alive:
            # The full sentence says "if the holder crashes", which is odd for a holder that has
            # already stopped renewing.
            return long_ttl.clause()
        case NoLease(in_lock_shape=is_lock_key):
            is_waiter = any(waiter.key == verdict.key for waiter in lock.lock.waiters)
            whose = "a waiter's" if is_waiter else "its"
            return f"{whose} key has no lease" + ("" if is_lock_key else " and may be data")
        case _ if verdict.kind is VerdictKind.BLOCKED_QUEUE:
            unseen = ". No keepalive was seen from its holder" if lock.slow_expiry else ""
            return explain_blocking(lock) + unseen
        case _ if verdict.kind is VerdictKind.EXPIRING_WAITERS:
            return "they expire in the queue, and cannot take over"
    return explain_reason(verdict.reason)


def explain_session(session: SessionReport) -> str:
    """Return the clause that explains the verdict of a keyless lease."""
    if isinstance(session.verdict.reason, Renewed):
        return "kept alive without keys: a session between two locks, or one that was never closed"
    return explain_reason(session.verdict.reason)


def explain_reason(reason: Evidence | UndeterminedReason) -> str:
    """Return the clause for a reason that needs no details of its lock."""
    match reason:
        case UndeterminedReason():
            return REASON_TEXTS[reason]
        case WaitCycle(ring=(_,)):
            return "a session waits behind its own key"
        case WaitCycle():
            return "their holders' sessions wait for each other"
        case LeaseEnded():
            return "its lease has ended"
        case NotRenewed():
            return (
                f"no keepalive for {lower_bound(reason.unrenewed_for_s)}, so its lease expires"
                f" within {at_most(reason.remaining_s)}"
            )
        case SessionLeak() | SessionsGrew() | SessionsIdle():
            return reason.clause()
        case NoLeader():
            candidates = count(reason.candidates, "candidate")
            # `loss` is the recipe's sentence on what having no leader means for the application.
            return f"its key is missing, with {candidates} alive. {safe(reason.loss)}".rstrip(". ")
    return _as_clause(reason.sentence())


def explain_countdown(countdown: NotRenewed, lock: LockReport) -> str:
    """Say when a holder without keepalives will expire, or that its process has exited."""
    if lock.holder_trace and lock.holder_trace.has_client_exited:
        return "its process has exited"  # the Holder line says when the lease expires
    if lock.holder_trace and lock.holder_trace.term_changed:
        return f"{explain_reason(countdown)}, unless another etcd leader election resets it"
    return explain_reason(countdown)


def _explain_undetermined(reason: UndeterminedReason, lock: LockReport) -> str:
    if reason is UndeterminedReason.LIMIT_NOT_PASSED:
        return compare_with_limit(lock)
    if reason is UndeterminedReason.NO_RENEWAL_SEEN and lock.slow_expiry:
        return f"{REASON_TEXTS[reason]}, and its lease {lock.slow_expiry.clause()}"
    return state_undetermined(reason, lock)


def state_undetermined(reason: UndeterminedReason, lock: LockReport) -> str:
    """Return the clause for why a lock has no verdict, and say if its previous holder expired."""
    if any(end.how is EndingDetail.EXPIRED for end in lock.activity.ended[-1:]):
        return f"{REASON_TEXTS[reason]}; the previous holder's lease expired"
    return REASON_TEXTS[reason]


def compare_with_limit(lock: LockReport) -> str:
    """
    Compare a hold with a limit that it is not yet proven to exceed: held 10m+ of its 45m.

    The start of the hold is unknown, so its age is a lower bound.
    """
    limit = duration(lock.max_hold_s or 0.0)
    if lock.held_s < 1:
        return f"held for an unknown part of its {limit}"
    return f"held {format_hold_time(lock.held_s)} of its {limit}"


def describe_limit(verdict: Verdict, lock: LockReport) -> str:
    """Return a hold's limit and its origin, after a space: " (max 2m, from --max-hold)"."""
    source = first_evidence([verdict], LimitSource)
    origin = f", from {source.setting}" if source else ""
    return "" if lock.max_hold_s is None else f" (max {duration(lock.max_hold_s)}{origin})"


def _explain_leak(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return the clause that explains why a lock is leaked, or suspected to be."""
    held = lower_bound(lock.held_s)
    if verdict.kind is VerdictKind.LEAKED_LOCK:
        limit = describe_limit(verdict, lock)
        alive = "" if lock.slow_expiry else f", and {_describe_keepalives(lock, report)}"
        return f"held for {held}{limit}{alive}"
    if isinstance(outlier := verdict.reason, FarBeyondPast):
        holds, longest = count(outlier.released, "previous hold"), at_most(outlier.longest_s)
        return f"held for {held}, after {holds} of {longest} at most"
    if verdict.has_blocked:
        return explain_blocking(lock)
    alive = "" if lock.slow_expiry else f", and {describe_kept_alive_lease(lock, report)}"
    return f"no release seen for {held}{alive}"


def _explain_healthy(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return the clause that explains why a lock is healthy."""
    match reason := verdict.reason:
        case HandedOver():
            within = f" in {duration(reason.watched_s)}" if reason.watched_s >= 1 else ""
            longest_s = lock.activity.longest_hold_s
            longest = "" if longest_s is None else f" (longest hold {duration(longest_s)})"
            return f"released {_gap_qualifier(lock)}{times(reason.releases)}{within}{longest}"
        case HoldEnded():
            return "no longer held, although no release was seen"
        case ReleasedAfter():
            lasted = f"3 previous holds lasted {lower_bound(reason.longest_s)}"
            return f"not unusually long: {lasted}. {RESTART_LOOKS_THE_SAME}"
        case WithinLimit() if lock.age and lock.age.at_most_s is not None:
            left_s = reason.limit_s - lock.age.at_most_s
            until = format_future_time(report.ended_at + left_s, report.ended_at)
            but = f", but {explain_blocking(lock)}" if lock.gave_up_count else ""
            return f"within its limit of {duration(reason.limit_s)} until {until}{but}"
        case Renewed():
            is_past = is_keepalive_past(lock, report)
            alive = describe_keepalive(lock, report) if is_past else "its lease is kept alive"
        case ByDesign() | Rewritten():
            alive = "its client is alive: it has just written its key"
        case SlowByDesign():
            alive = "its lease has not expired, and these clients renew it only every few hours"
        case _:
            return explain_reason(reason)
    if any(end.how.ending is Ending.EXPIRED for end in lock.activity.ended):
        alive += ". An earlier holder's lease expired during this run"
    # A live lease does not prove that a leader is doing its work.
    is_leader = lock.lock.kind is Kind.ELECTION
    return f"{alive}. {PROGRESS_HINT}".removesuffix(".") if is_leader else alive


def describe_kept_alive_lease(lock: LockReport, report: Report, *, with_resets: bool = True) -> str:
    """Say that the lease is kept alive. Add "so it will not expire" if that is up to date."""
    text = _describe_keepalives(lock, report) if with_resets else describe_keepalive(lock, report)
    return text if is_keepalive_past(lock, report) else f"{text}, so it will not expire"


def _describe_keepalives(lock: LockReport, report: Report) -> str:
    """Say that the holder's lease is kept alive, with the TTL resets that this run sampled."""
    history = ttl_history(lock.holder_trace, report.sampled_since)
    text = describe_keepalive(lock, report)
    if history is None or not history.resets:
        return text
    how_often = times(history.resets)
    if history.interval_s is not None:  # the time between resets, if it is known
        how_often = f"every {duration(history.interval_s)}"
    return f"{text} (TTL reset to {duration(history.granted_s)} {how_often})"


def explain_blocking(lock: LockReport) -> str:
    """Return a clause on how a lock blocks its waiters, using the most informative numbers."""
    activity, waiter_count = lock.activity, len(lock.lock.waiters)
    # `KeptOut`: how long this one hold has blocked others, whether they stayed or gave up.
    if kept_out := first_evidence(lock.verdicts, KeptOut):
        counts = [count(waiter_count, "waiter")] if waiter_count else []
        counts += [f"{lock.gave_up_count:,}+ gave up"] if lock.gave_up_count else []
        details = f" ({', '.join(counts)})" if counts else ""
        return f"one holder has kept waiters out for {lower_bound(kept_out.at_least_s)}{details}"
    # A follow-up run watches for only a moment, so the total from earlier runs is more informative
    # than its own count.
    if activity.gave_up and (activity.watched_s >= MIN_WATCHED_S or not lock.gave_up_earlier):
        none_acquired = "" if activity.ends else " and none acquired it"
        if lock.gave_up_earlier:  # match the total in the table
            recent = f"{activity.gave_up:,} in the last {duration(activity.watched_s)}"
            return f"{lock.gave_up_count:,}+ waiters gave up ({recent}){none_acquired}"
        # The count is prefixed with "at least" if the watch may have missed events.
        who = f"{_gap_qualifier(lock)}{count(activity.gave_up, 'waiter')}"
        return f"{who} gave up{none_acquired} in {duration(activity.watched_s)}"
    if gave_up := lock.gave_up_count:  # before this run, so there is no time span to report
        return f"at least {count(gave_up, 'waiter')} gave up behind its holder"
    if activity.expired_waiters and not waiter_count:
        return f"{count(activity.expired_waiters, 'waiter')} never acquired it"
    if not waiter_count:
        return "it has blocked waiters earlier in this hold"
    waited_s = max(lock.waited_s, default=0.0)  # the longest wait among the current waiters
    queued = f"{count(waiter_count, 'waiter')} {'is' if waiter_count == 1 else 'are'} queued"
    if waited_s >= 1:
        queued += f" ({'for' if waiter_count == 1 else 'the first for'} {lower_bound(waited_s)})"
    # Claim that none gave up only if the watch ran without a gap, and the holder stayed the same.
    saw_every_event = activity.watched_s and not (activity.ends or activity.has_gap)
    return (
        f"{queued}, and none gave up" if saw_every_event and not lock.lock.hides_waiters else queued
    )


def _gap_qualifier(lock: LockReport) -> str:
    """Return "at least " if the etcd watch had a gap and may have missed events; else ""."""
    return "at least " if lock.activity.has_gap else ""


def _as_clause(sentence: str) -> str:
    """Turn a sentence into a clause that can follow a colon."""
    # Lowercase the first word only if it is an ordinary one, so that "TTL" stays as it is.
    return re.sub(r"^[A-Z](?=[a-z']* )", lambda match: match[0].lower(), sentence).removesuffix(".")
