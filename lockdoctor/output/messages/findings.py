"""The sentences that describe one finding or verdict: its headline, its reason and its context."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TypeVar

from lockdoctor.analysis.findings import Finding, LockReport, SessionReport
from lockdoctor.analysis.report import Report
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.code import LeakingCode
from lockdoctor.evidence.holds import (
    EarlierHolds,
    FarBeyondPast,
    FreedBefore,
    KeptOut,
    LimitSource,
    MovesByExpiry,
    ReleasedAfter,
    ReportedBefore,
    UsualLength,
)
from lockdoctor.evidence.keys import (
    ForeignHolder,
    NoLeader,
    NoLease,
    OtherLeaseNamed,
    ReplacedSessions,
)
from lockdoctor.evidence.queue import (
    Blocks,
    HandedOver,
    HolderWaits,
    OnlyWaits,
    WaitCycle,
    WaitersExpired,
    WaitersNotRenewed,
)
from lockdoctor.evidence.renewals import LeaseEnded, LongTtl, NotRenewed, Renewed
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    at_most,
    brief_name,
    count,
    duration,
    format_time,
    lock_title,
    lower_bound,
    safe,
    times,
)
from lockdoctor.locks.leases import hex_id
from lockdoctor.locks.locks import Kind
from lockdoctor.model.verdict import (
    LOCK_LEAKS,
    Confidence,
    Verdict,
    VerdictKind,
)
from lockdoctor.output import status
from lockdoctor.output.messages.run_notes import describe_keepalive, is_keepalive_remembered
from lockdoctor.output.messages.undetermined import REASON_TEXTS
from lockdoctor.output.ttl_history import ttl_history

E = TypeVar("E", bound=Evidence)


MAX_LISTED = 2
"""How many names, reasons or gaps one message lists before it counts the rest."""

MAX_CYCLE_SESSIONS = 4

MIN_TELLING_S = 3.0
"""A run that watched for less quotes all known give-ups, not just its own."""

SESSION_LEAKS = frozenset({VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP})

_HEADLINE_PREDICATES = {
    VerdictKind.SELF_DEADLOCK: "is deadlocked on itself",
    VerdictKind.STALLED_HOLDER: "has a stalled holder",
    VerdictKind.RESET_BY_ELECTIONS: "is kept alive only by etcd leader changes",
    VerdictKind.OVERDUE: "is held on an expired lease",
    VerdictKind.DANGLING: "has a dangling key",
    VerdictKind.NO_LEADER: "has no leader",
    VerdictKind.LOST_LOCK: "was lost by its holder",
    VerdictKind.EXPIRING_WAITERS: "has waiters that are not kept alive",
    VerdictKind.LATE_RENEWAL: "is close to expiring between keepalives",
    VerdictKind.LONG_TTL: "has a long TTL",
    VerdictKind.ETERNAL_LOCK: "never expires",
    VerdictKind.ETERNAL_REGISTRATION: "never expires",
}
"""What follows the lock's name in a headline. Verdicts not listed here use "is STATUS"."""

_REASONS = {VerdictKind.EXPIRING_WAITERS: "they expire in the queue, and cannot take over"}


_CAVEAT_EVIDENCE = (
    FreedBefore,
    ReportedBefore,
    UsualLength,
    HolderWaits,
    ForeignHolder,
    OtherLeaseNamed,
    WaitersExpired,
    WaitersNotRenewed,
)
"""Evidence that changes what the reader should do, so it is shown even without --details."""


def first_evidence(verdicts: Sequence[Verdict], kind: type[E]) -> E | None:
    """Return the first piece of evidence of the given type in any of the verdicts, or None."""
    facts = (fact for verdict in verdicts for fact in verdict.evidence)
    return next((fact for fact in facts if isinstance(fact, kind)), None)


def finding_status(finding: Finding) -> str:
    """Return the status word of a finding, such as "leaked" or "blocking"."""
    return status.verdict_status(finding.verdict)


def underlying_leak(finding: Finding) -> Finding:
    """
    Return the lock's suspected leak if the finding is its blocked queue; else the finding.

    A lock can have both verdicts. The blocked queue is the symptom, and the leak the possible
    cause.
    """
    verdict, lock = finding
    if lock is None or verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return finding
    suspected = (other for other in lock.verdicts if other.kind is VerdictKind.SUSPECTED_LEAK)
    return Finding(next(suspected, verdict), lock)


def group_findings(findings: Sequence[Finding]) -> list[list[Finding]]:
    """
    Group the findings on locks that one paragraph describes, in order of first appearance.

    A finding without a lock, such as a session leak, is always a group of its own.
    """
    groups: dict[object, list[Finding]] = {}
    for index, finding in enumerate(findings):
        verdict, lock = finding
        key = (finding_status(finding), verdict.confidence, lock.may_be_leader) if lock else index
        groups.setdefault(key, []).append(finding)
    return list(groups.values())


def finding_text(finding: Finding, report: Report, *, with_doubt: bool = True) -> str:
    """Describe a finding in one paragraph: its headline, followed by its context."""
    sentences = [
        finding_headline(finding, report, is_hedged=with_doubt),
        *finding_context(finding, report, with_doubt=with_doubt),
    ]
    leak = first_evidence([finding.verdict], SessionLeak)
    if leak and not leak.locks and not first_evidence([finding.verdict], ReplacedSessions):
        prefixes = [brief_name(prefix) for prefix in report.prefixes if prefix.strip(b"/")]
        where = join_names(prefixes) if prefixes else "a lock"
        sentences.append(f"Nothing ties them to {where}.")
    return " ".join(sentences)


def finding_headline(finding: Finding, report: Report, *, is_hedged: bool = True) -> str:
    """
    Say what is wrong in one sentence, naming the lock if the finding has one.

    Args:
        is_hedged: A sentence follows that a suspect may be a long job or a leader.
    """
    verdict, lock = finding
    if cycle := first_evidence([verdict], WaitCycle):  # a deadlock, which can span several locks
        return f"{_cycle_subject(cycle)} deadlocked: {_explain_cycle(cycle)}."
    if lock is None:
        return _group_headline(verdict)
    status_word, reason = finding_status(finding), explain_verdict(verdict, lock, report)
    if status_word == status.SUSPECT and verdict.confidence is Confidence.POSSIBLE and is_hedged:
        released = "was never released"
        if _has_previous_holds(lock):
            released = f"has not been released for {lower_bound(lock.held_s)}"
        return f"{brief_title(lock)} {released}, and {_describe_immortal_lease(lock, report)}."
    if _leads_with_countdown(finding):
        return f"{brief_title(lock)} is not kept alive: {_explain_expiring(verdict, lock)}."
    if verdict.kind in LOCK_LEAKS and verdict.confidence is Confidence.LIKELY:
        status_word = "likely leaked"
    # Some verdicts have their own wording, such as "has no leader".
    predicate = _HEADLINE_PREDICATES.get(verdict.kind, f"is {status_word}")
    return f"{brief_title(lock)} {predicate}: {reason}."


def _leads_with_countdown(finding: Finding) -> bool:
    """Return whether a warning about the TTL is the only finding on a holder without keepalives."""
    verdict, lock = finding
    is_only = lock is not None and sum(other.is_finding for other in lock.verdicts) == 1
    has_countdown = first_evidence([verdict], NotRenewed) is not None
    return verdict.kind is VerdictKind.LONG_TTL and has_countdown and is_only


def finding_context(finding: Finding, report: Report, *, with_doubt: bool = True) -> Iterator[str]:
    """
    Yield the sentences after a finding's headline: likely causes, impact and caveats.

    Args:
        with_doubt: Say that a suspect may be a long job or a leader. A screen does so only once.
    """
    # For a blocked queue, describe the suspected leak behind it, if there is one.
    verdict, lock = finding = underlying_leak(finding)
    if lock is None:
        if leak := first_evidence([verdict], SessionLeak):
            yield _session_leak_context(leak, verdict)
        return
    # A deadlock needs no further context: its headline names the cause.
    if first_evidence([verdict], WaitCycle):
        return
    if first_evidence([verdict], NotRenewed):
        yield from _describe_unrenewed_hold(finding, lock)
    else:
        yield from _describe_impact(finding, lock, report, with_doubt=with_doubt)
    # Caveats change what the reader should do, such as a foreign holder. `Blocks` is added only if
    # other locks are stuck behind this one.
    for fact in verdict.evidence:
        if (
            isinstance(fact, _CAVEAT_EVIDENCE)
            or (isinstance(fact, Blocks) and fact.locks)
            or (isinstance(fact, LimitSource) and fact.overridden)
        ):
            yield fact.sentence()


def _describe_impact(
    finding: Finding, lock: LockReport, report: Report, *, with_doubt: bool
) -> Iterator[str]:
    """Yield what a finding on a live holder could be, or else whom it blocks."""
    verdict = finding.verdict
    # Unless the hold is far longer than the lock's history, it could be a long job or a leader.
    is_outlier = first_evidence([verdict], FarBeyondPast) is not None
    is_ambiguous = verdict.kind is VerdictKind.SUSPECTED_LEAK and not is_outlier
    # A holder that itself waits for another lock has a likelier cause, shown as a caveat below.
    if is_ambiguous and with_doubt and not first_evidence([verdict], HolderWaits):
        yield from _describe_possible_causes(finding, lock, report)
    elif (
        not is_ambiguous
        and verdict.kind is not VerdictKind.BLOCKED_QUEUE
        and finding.blocked_waiters
    ):
        gave_up = f", and {lock.gave_up_count:,} gave up" if lock.gave_up_count else ""
        yield f"It blocks {count(finding.blocked_waiters, 'waiter')}{gave_up}."
    elif verdict.kind in LOCK_LEAKS and not is_ambiguous and lock.gave_up_count:
        yield f"At least {count(lock.gave_up_count, 'waiter')} gave up."
    if (
        verdict.kind is VerdictKind.LEAKED_LOCK
        and lock.may_be_leader
        and not has_own_proof(finding)
    ):
        yield "It may be a leader: no regular releases were seen."


def _describe_unrenewed_hold(finding: Finding, lock: LockReport) -> Iterator[str]:
    """Yield the context of a finding on a holder that is not kept alive: who it blocks, and why."""
    verdict = finding.verdict
    if lock.is_blocking and (
        verdict.kind is not VerdictKind.LONG_TTL or _leads_with_countdown(finding)
    ):
        yield _as_sentence(_explain_blocking(lock))
    if _leads_with_countdown(finding) and (long_ttl := first_evidence([verdict], LongTtl)):
        yield _as_sentence(long_ttl.clause())


def _session_leak_context(leak: SessionLeak, verdict: Verdict) -> str:
    """Return one sentence on the probable cause of a session leak."""
    if leak.locks:  # the locks on which some of the leaked sessions gave up waiting
        locks = join_names([brief_name(lock) for lock in leak.locks])
        return f"Waiters on {locks} give up without closing their sessions."
    if leak.rate_per_s:  # the number of keyless leases is growing
        return "This is typical of NewSession without Close in a request handler."
    if verdict.confidence is not Confidence.POSSIBLE:
        return "These sessions were never closed."
    if leak.is_not_growing:
        return f"Their number has not grown in {duration(leak.over_s)}, so they may be a pool."
    return "They may be a session pool, unless their number grows."


def has_own_proof(finding: Finding) -> bool:
    """Return whether the lock's own sessions or code show a leak, which ends the doubt."""
    verdict, lock = finding
    code = first_evidence([verdict], LeakingCode)
    return bool((lock and lock.leaks_sessions) or (code and code.ends_doubt))


def _describe_possible_causes(finding: Finding, lock: LockReport, report: Report) -> Iterator[str]:
    """Say what a suspected leak could be: an orphaned lease, a long job or a leader."""
    # The headline of a suspect says that its lease is kept alive; that of a blocking lock does not.
    is_blocking = finding_status(finding) == status.BLOCKING
    if lock.max_hold_s is not None:
        left = at_most(max(0.0, lock.max_hold_s - lock.held_s))
        yield f"It may be within its limit of {duration(lock.max_hold_s)} for up to {left} more."
    elif has_own_proof(finding):
        if is_blocking:
            yield _as_sentence(_describe_immortal_lease(lock, report, with_resets=False))
    elif is_blocking:
        others = "a long job or a leader" if lock.may_be_leader else "or a long job"
        yield _as_sentence(f"{describe_keepalive(lock, report)}: an orphaned lease, {others}")
    else:
        others = "a long job or a leader" if lock.may_be_leader else "a long job"
        yield f"This is an orphaned lease, unless the holder is {others}."


def explain_verdict(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return why a lock has a verdict, as a clause that does not name the lock."""
    if cycle := first_evidence([verdict], WaitCycle):
        return _explain_cycle(cycle)
    match verdict.kind:
        case VerdictKind.LEAKED_LOCK:
            source = first_evidence([verdict], LimitSource)
            origin = f", from {source.setting}" if source else ""
            limit = "" if lock.max_hold_s is None else f" (max {duration(lock.max_hold_s)}{origin})"
            return (
                f"held for {lower_bound(lock.held_s)}{limit}, and"
                f" {_describe_keepalives(lock, report)}"
            )
        case VerdictKind.SUSPECTED_LEAK:
            return _explain_suspect(verdict, lock, report)
        case VerdictKind.HEALTHY:
            return explain_healthy(verdict, lock, report)
        case VerdictKind.BLOCKED_QUEUE if not first_evidence([verdict], NotRenewed):
            return _explain_blocking(lock)
        case VerdictKind.EXPIRING | VerdictKind.BLOCKED_QUEUE:
            return _explain_expiring(verdict, lock)
    return _explain_other(verdict)


def _explain_other(verdict: Verdict) -> str:
    """Return the clause for a verdict that its own evidence explains."""
    # "If the holder crashes" would be an odd thing to say of one that has stopped renewing.
    if first_evidence([verdict], NotRenewed) and (long_ttl := first_evidence([verdict], LongTtl)):
        return long_ttl.clause()
    if verdict.undetermined_reason is not None:
        return REASON_TEXTS[verdict.undetermined_reason]
    if vacancy := first_evidence([verdict], NoLeader):
        candidates = count(vacancy.candidates, "candidate")
        # `loss` is the recipe's sentence on what having no leader means for the application.
        text = f"its key is missing, with {candidates} alive. {safe(vacancy.loss)}"
        return text.rstrip(". ")
    if no_lease := first_evidence([verdict], NoLease):
        # `OnlyWaits`: the key is still queued. `in_lock_shape`: it is known to be a lock's key.
        whose = "a waiter's" if first_evidence([verdict], OnlyWaits) else "its"
        return f"{whose} key has no lease" + ("" if no_lease.in_lock_shape else " and may be data")
    return _REASONS.get(verdict.kind) or _as_clause(verdict.evidence[0].sentence())


def _explain_suspect(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return the clause that explains why a lock is a suspected leak."""
    # `FarBeyondPast`: this hold has lasted many times longer than any previous one.
    if outlier := first_evidence([verdict], FarBeyondPast):
        holds, longest = count(outlier.released, "previous hold"), at_most(outlier.longest_s)
        return f"held for {lower_bound(lock.held_s)}, after {holds} of {longest} at most"
    if status.verdict_status(verdict) == status.BLOCKING:
        return _explain_blocking(lock)
    lease = _describe_immortal_lease(lock, report)
    return f"no release seen for {lower_bound(lock.held_s)}, and {lease}"


def _describe_immortal_lease(lock: LockReport, report: Report, *, with_resets: bool = True) -> str:
    """Say that the lease is kept alive. Only a keepalive that this run saw predicts anything."""
    text = _describe_keepalives(lock, report) if with_resets else describe_keepalive(lock, report)
    return text if is_keepalive_remembered(lock, report) else f"{text}, so it will not expire"


def _has_previous_holds(lock: LockReport) -> bool:
    """Return whether the lock had previous holds, so that "never released" would be wrong."""
    # Any source counts: the family's record in the history, holds that ended
    # during this run, or holds found in old revisions (`met` is their number).
    previous = first_evidence(lock.verdicts, EarlierHolds)
    return bool(lock.record or lock.activity.ends or (previous and previous.met))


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


def _explain_blocking(lock: LockReport) -> str:
    """Return the clause that explains how a lock blocks its waiters, from the best evidence."""
    activity, waiter_count = lock.activity, len(lock.lock.waiters)
    if expiries := first_evidence(lock.verdicts, MovesByExpiry):
        return (
            f"its last {count(expiries.holds, 'holder')} sent no keepalive, so the queue only moves"
            " when a lease expires"
        )
    # `KeptOut`: how long this one hold has blocked others, whether they stayed or gave up.
    if kept_out := first_evidence(lock.verdicts, KeptOut):
        counts = [count(waiter_count, "waiter")] if waiter_count else []
        counts += [f"{lock.gave_up_count:,}+ gave up"] if lock.gave_up_count else []
        details = f" ({', '.join(counts)})" if counts else ""
        return f"one holder has kept waiters out for {lower_bound(kept_out.at_least_s)}{details}"
    # A follow-up watches for only a moment, so what it repeats says more.
    if activity.gave_up and (activity.watched_s >= MIN_TELLING_S or not lock.gave_up_earlier):
        none_acquired = "" if activity.ends else " and none acquired it"
        if lock.gave_up_earlier:  # the table has the total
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
    waited = f" for {lower_bound(waited_s)}" if waited_s >= 1 else ""
    verb = "has" if waiter_count == 1 else "have"
    queued = f"{count(waiter_count, 'waiter')} {verb} been queued{waited}"
    # Claim that none gave up only if the watch ran without a gap, and the holder stayed the same.
    saw_every_event = activity.watched_s and not (activity.ends or activity.has_gap)
    return f"{queued}, and none gave up" if saw_every_event else queued


def _gap_qualifier(lock: LockReport) -> str:
    """Return "at least " if the etcd watch had a gap and may have missed events; else ""."""
    return "at least " if lock.activity.has_gap else ""


def explain_healthy(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return the clause that explains why a lock is healthy."""
    if released := first_evidence([verdict], HandedOver):  # released during this run
        within = f" in {duration(released.watched_s)}" if released.watched_s >= 1 else ""
        longest_s = lock.activity.longest_hold_s
        longest = "" if longest_s is None else f" (longest hold {duration(longest_s)})"
        return f"released {_gap_qualifier(lock)}{times(released.releases)}{within}{longest}"
    if lock.is_released:
        return "no longer held, although no release was seen"
    if lock.lock.kind in {Kind.ELECTION, Kind.REGISTRATION}:
        is_renewed = first_evidence([verdict], Renewed) is not None
        reason = "its client is alive: it has just written its key"
        if is_renewed:
            is_remembered = is_keepalive_remembered(lock, report)
            reason = (
                describe_keepalive(lock, report) if is_remembered else "its lease is kept alive"
            )
        if lock.lock.kind is Kind.REGISTRATION:
            return reason
        # The hint suggests a progress check, because a live lease does not show that a leader
        # works.
        return f"{reason}. {PROGRESS_HINT}".removesuffix(".")
    if previous := first_evidence([verdict], ReleasedAfter):
        return f"not unusually long: 3 previous holds lasted {lower_bound(previous.longest_s)}"
    if lock.max_hold_s is not None and lock.age and lock.age.at_most_s is not None:
        until = format_time(report.ended_at + lock.max_hold_s - lock.age.at_most_s)
        but = f", but {_explain_blocking(lock)}" if lock.gave_up_count else ""
        return f"within its limit of {duration(lock.max_hold_s)} until {until}{but}"
    return _as_clause(verdict.evidence[0].sentence())


PROGRESS_HINT = "To check that a leader is also working, set `progress` in lockdoctor.toml."


def _explain_expiring(verdict: Verdict, lock: LockReport | None = None) -> str:
    """Say when a lease without keepalives will expire, or that it has already ended."""
    countdown = first_evidence([verdict], NotRenewed)
    if first_evidence([verdict], LeaseEnded):
        return "its lease has ended"
    if countdown is None:  # no keepalive is expected, as in a quarantine
        return _as_clause(verdict.evidence[0].sentence())
    if lock and lock.holder_trace and lock.holder_trace.has_client_exited:
        return "its process has exited"  # the Holder line says when the lease expires
    return (
        f"no keepalive for {lower_bound(countdown.unrenewed_for_s)}, so its lease expires within"
        f" {at_most(countdown.remaining_s)}"
    )


def explain_session(session: SessionReport) -> str:
    """Return the clause that explains the verdict of a keyless lease."""
    verdict = session.verdict
    if verdict.undetermined_reason is not None:
        return REASON_TEXTS[verdict.undetermined_reason]
    if verdict.kind is VerdictKind.EXPIRING:
        return _explain_expiring(verdict)
    if first_evidence([verdict], Renewed):
        return "kept alive without keys: a session between two locks, or one that was never closed"
    return _as_clause(verdict.evidence[0].sentence())


def _group_headline(verdict: Verdict) -> str:
    """Return the headline of a finding that has no single lock, such as a session leak."""
    fact = first_evidence([verdict], SessionLeak) or verdict.evidence[0]
    if verdict.kind not in SESSION_LEAKS:
        return fact.sentence()
    # Not every kind of evidence has a short form for headlines.
    clause = fact.clause() or _as_clause(fact.sentence())
    openings = {Confidence.LIKELY: "Likely session", Confidence.POSSIBLE: "Possible session"}
    # Keyless leases belong to no prefix, so they may come from any program.
    where = "" if isinstance(fact, SessionLeak) and fact.locks else " in this cluster"
    return f"{openings.get(verdict.confidence, 'Session')} leak{where}: {clause}."


def _cycle_subject(cycle: WaitCycle) -> str:
    """Return the subject and verb of a deadlock's headline: "/a/ and /b/ are"."""
    # `ring` has an edge per session in the cycle, and `waits_for` is the name of a lock.
    names = [brief_name(lock) for lock in dict.fromkeys(edge.waits_for for edge in cycle.ring)]
    return f"{join_names(sorted(names))} {'are' if names[1:] else 'is'}"


def _explain_cycle(cycle: WaitCycle) -> str:
    """Return the clause that explains a deadlock. A cycle of one edge is a self-deadlock."""
    if len(cycle.ring) == 1:
        return "a session waits behind its own key"
    return f"{count(cycle.sessions, 'session')} wait for each other"


def cycle_lines(verdict: Verdict) -> Iterator[str]:
    """Yield a line per session of a deadlock, up to four: what it holds and what it waits for."""
    cycle = first_evidence([verdict], WaitCycle)
    ring = cycle.ring if cycle else ()
    for index, edge in enumerate(ring[:MAX_CYCLE_SESSIONS]):
        # The previous edge waits for this session, so its lock is the one that this session has.
        previous = ring[index - 1]
        verb = "holds" if previous.is_holder else "is ahead in the queue for"
        # The previous session may be queued behind another session of the same client. Name both.
        sibling = "" if previous.behind == edge.waiter else f" (with {hex_id(previous.behind)})"
        yield (
            f"{hex_id(edge.waiter)}{sibling} {verb} {brief_name(previous.waits_for)} and waits for"
            f" {brief_name(edge.waits_for)}"
        )


def _as_clause(sentence: str) -> str:
    """Turn a sentence into a clause that can follow a colon."""
    # Lowercase the first word only if it is an ordinary one, so that "TTL" stays as it is.
    return re.sub(r"^[A-Z](?=[a-z']* )", lambda match: match[0].lower(), sentence).removesuffix(".")


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."


def brief_title(lock: LockReport) -> str:
    """Return a lock's name, shortened to fit in a sentence."""
    return lock_title(lock.lock, BRIEF_WIDTH)


def join_names(names: Sequence[str], total: int | None = None) -> str:
    """
    Join the first two names and count the rest: "a, b and 3 more".

    Pass `total` if `names` has already been truncated.
    """
    shown = list(names[:MAX_LISTED])
    more = (len(names) if total is None else total) - len(shown)
    *leading, last = [*shown, f"{more:,} more"] if more else shown
    return f"{', '.join(leading)} and {last}" if leading else last
