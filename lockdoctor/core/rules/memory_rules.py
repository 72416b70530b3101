"""
The findings that only a Go process's memory supports, with --local or --pid.

They need no keepalive, so they apply to a finished report. They are for a person: a script's scan
does not get them, and the history never stores them.
"""

from collections.abc import Iterable, Mapping, Sized

from msgspec.structs import replace

from lockdoctor.core.evidence.holder_activity import HolderActivity, StartedGoroutines
from lockdoctor.core.evidence.holder_state import HolderFact
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.evidence.processes import SessionDropped
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import (
    SESSION_LEAKS,
    Advice,
    Confidence,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import LockReport, rank_lock
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.session_rules import build_leases_verdict

_LACKS_ONLY_KEEPALIVES = frozenset(
    {
        UndeterminedReason.NO_RENEWAL_SEEN,
        UndeterminedReason.FEW_RENEWALS,
        UndeterminedReason.NEW_LEADER,
        UndeterminedReason.TERM_UNCONFIRMED,
    }
)
"""With any other reason, the key may not be the holder, or its hold may just have ended."""


def add_memory_findings(report: Report, policy: Policy) -> Report:
    """Return a report with the facts of its holders as evidence, and the findings from memory."""
    locks = [_flag_holder(_add_activity(lock), policy) for lock in report.lock_groups]
    verdicts = _flag_dropped_sessions(report)
    # A new finding replaces one that has ended. Those on keyless leases have no lock.
    flagged = {lock.lock.id for lock in locks if lock.has_finding}
    flagged_subjects = {*flagged, *(verdict.lock for verdict in verdicts if verdict.is_finding)}
    return replace(
        report,
        lock_groups=tuple(sorted(locks, key=rank_lock)),
        session_verdicts=verdicts,
        resolved=tuple(ended for ended in report.resolved if ended.lock not in flagged_subjects),
    )


def list_droppers(report: Report, by_pid: Mapping[int, Sized]) -> list[SessionDropped]:
    """Return evidence for each process that has dropped sessions."""
    names = {process.pid: process.name for process in report.local_processes or ()}
    return [SessionDropped(names[pid], pid, len(leases)) for pid, leases in by_pid.items()]


def _flag_dropped_sessions(report: Report) -> tuple[Verdict, ...]:
    """Return the verdicts on keyless leases, with a session leak if a process has dropped three."""
    by_pid, verdicts = report.leaked_sessions, report.session_verdicts
    leases = {*own for own in by_pid.values()}
    if not leases:
        return verdicts
    if any(verdict.kind in SESSION_LEAKS for verdict in verdicts):
        return tuple(_rule_out_pool(verdict, leases) for verdict in verdicts)
    total, is_partial = len(report.sessions), report.lease_count is None
    size = SessionLeak(total, before=total, over_s=0.0, rate_per_s=0.0, is_partial=is_partial)
    evidence = [size, *list_droppers(report, by_pid)]
    leak = build_leases_verdict(
        VerdictKind.LEAKED_SESSION, leases, evidence, Advice.CLOSE_SESSIONS, Confidence.LIKELY
    )
    return (leak, *verdicts)


def _rule_out_pool(verdict: Verdict, dropped: set[LeaseId]) -> Verdict:
    """Turn a session leak that etcd alone shows as possible into a likely one."""
    if verdict.kind not in SESSION_LEAKS or verdict.confidence is not Confidence.POSSIBLE:
        return verdict
    leases = tuple(sorted(dropped.union(verdict.leases)))
    return replace(
        verdict, confidence=Confidence.LIKELY, leases=leases, remedy=Advice.CLOSE_SESSIONS
    )


def _add_activity(lock: LockReport) -> LockReport:
    """Add the holder's fact to the verdict on its hold. A dropped Session has its own evidence."""
    state = lock.holder_state
    if state is None or state.fact is None or state.fact is HolderFact.SESSION_DROPPED:
        return lock
    started = tuple(
        StartedGoroutines(number, wait, _join(stack), has_run)
        for number, wait, stack, has_run in state.started
    )
    activity = HolderActivity(
        state.fact,
        state.waited_s,
        _join(state.stack),
        state.wait,
        state.timer_s,
        started,
        state.age_s,
    )
    # All locks of a cycle share its verdict, in which "the holder" could be any of theirs.
    verdicts = (
        verdict if verdict.kind is VerdictKind.DEADLOCK else verdict.with_evidence(activity)
        for verdict in lock.verdicts
    )
    return replace(lock, verdicts=tuple(verdicts))


def _join(stack: Iterable[Frame]) -> str:
    return " < ".join(frame.text for frame in stack)


def _flag_holder(lock: LockReport, policy: Policy) -> LockReport:
    """Suspect an unknown lock whose holder has probably leaked it, or may be hung."""
    state = lock.holder_state
    if not (state and state.fact and state.may_be_stuck):
        return lock
    if lock.lock.kind is not Kind.LOCK or lock.cycle or lock.max_hold_s is not None:
        return lock
    waiting = (v for v in lock.verdicts if v.undetermined_reason in _LACKS_ONLY_KEEPALIVES)
    unknown = next(waiting, None)
    if unknown is None or policy.settings_for(lock.lock.name).declaring_tables:
        return lock
    others = [verdict for verdict in lock.verdicts if verdict is not unknown]
    # A blocked queue already reports this hold, so do not warn twice.
    is_reported = any(verdict.kind is VerdictKind.BLOCKED_QUEUE for verdict in others)
    reason = first_evidence([unknown], HolderActivity) or first_evidence([unknown], SessionDropped)
    suspect = replace(
        unknown,
        kind=VerdictKind.SUSPECTED_LEAK,
        severity=Severity.OK if is_reported else Severity.WARNING,
        confidence=Confidence.POSSIBLE,
        reason=reason or HolderActivity(state.fact),
        remedy=Advice.STATE_LIMIT,
        has_blocked=lock.is_blocking,
        has_few_keepalives=True,  # so that --verdict does not select it, even at a prompt
    )
    verdicts = sorted((suspect, *others), key=lambda verdict: -verdict.severity)
    flagged = replace(lock, verdicts=tuple(verdicts))
    return lock if flagged.is_presumed_leader else flagged
