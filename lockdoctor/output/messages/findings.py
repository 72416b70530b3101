"""The sentences that describe one finding or verdict: its headline, its reason and its context."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple, TypeVar

from lockdoctor.analysis.findings import Finding, LockReport, SessionReport, number_of
from lockdoctor.analysis.report import Report
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.coverage import CoverageGap, CoverageGapReason, Part, gap_text
from lockdoctor.evidence.holds import (
    EarlierHolds,
    FarBeyondPast,
    FreedBefore,
    KeptOut,
    MovesByExpiry,
    ReleasedAfter,
    WarnsAfter,
)
from lockdoctor.evidence.keys import ForeignHolder, NoLeader, NoLease, OtherLeaseNamed
from lockdoctor.evidence.queue import (
    Blocks,
    HandedOver,
    HolderWaits,
    OnlyWaits,
    WaitCycle,
    WaitersNotRenewed,
)
from lockdoctor.evidence.renewals import LeaseEnded, NotRenewed, Renewed
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.formatting import (
    BRIEF_WIDTH,
    at_most,
    brief,
    count,
    duration,
    lock_title,
    name,
    plus,
    safe,
    times,
)
from lockdoctor.locks.leases import hex_id
from lockdoctor.locks.locks import Kind
from lockdoctor.model.prior_runs import PriorFinding
from lockdoctor.model.verdict import (
    OF_SESSIONS,
    Confidence,
    UndeterminedReason,
    Verdict,
    VerdictKind,
)
from lockdoctor.output import status
from lockdoctor.output.messages.holder import is_source_gap
from lockdoctor.output.messages.remedies import (
    REASONS,
    alarm_remedy,
    alarm_text,
)
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.output.rows import count_kinds, count_statuses, kinds_text
from lockdoctor.output.status import Tone
from lockdoctor.output.ttl_history import ttl_history

E = TypeVar("E", bound=Evidence)

MAX_MESSAGES = 4
"""Without --all, the most finding messages to print; further findings are only counted."""

MAX_LISTED = 2
"""How many names, reasons or gaps one message lists before it counts the rest."""

MAX_CYCLE_SESSIONS = 4

LEAKS = frozenset({VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK})
SESSION_LEAKS = frozenset({VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP})

_HEADLINE_PREDICATES = {
    VerdictKind.SELF_DEADLOCK: "is deadlocked on itself",
    VerdictKind.STALLED_HOLDER: "has a stalled holder",
    VerdictKind.RESET_BY_ELECTIONS: "is kept alive only by etcd leader changes",
    VerdictKind.OVERDUE: "is held on an expired lease",
    VerdictKind.DANGLING: "has a dangling key",
    VerdictKind.NO_LEADER: "has no leader",
    VerdictKind.LOST_LOCK: "was lost by its holder",
    VerdictKind.LATE_RENEWAL: "is close to expiring between keepalives",
    VerdictKind.LONG_TTL: "has a long TTL",
    VerdictKind.ETERNAL_LOCK: "never expires",
    VerdictKind.ETERNAL_REGISTRATION: "never expires",
}
"""What follows the lock's name in a headline. Verdicts not listed here use "is STATUS"."""

_STATUS_ADJECTIVES = {"deadlock": "deadlocked"}

_CAVEAT_EVIDENCE = (FreedBefore, HolderWaits, ForeignHolder, OtherLeaseNamed, WaitersNotRenewed)
"""Evidence that changes what the reader should do, so it is shown even without --details."""


class Message(NamedTuple):
    """A labeled paragraph: WARNING, OK, NOTE and so on."""

    label: str
    tone: Tone
    text: str
    """Safe to print. It may contain newlines; all of its lines share the one label."""


def evidence_of(verdicts: Sequence[Verdict], kind: type[E]) -> E | None:
    """Return the first piece of evidence of the given type in any of the verdicts, or None."""
    facts = (fact for verdict in verdicts for fact in verdict.evidence)
    return next((fact for fact in facts if isinstance(fact, kind)), None)


def finding_status(finding: Finding) -> str:
    """Return the status word of a finding, such as "leaked" or "blocking"."""
    return status.verdict_status(finding.verdict)


def underlying_leak(finding: Finding) -> Finding:
    """Return the lock's suspected leak if the finding is its blocked queue; else the finding."""
    verdict, lock = finding
    if lock is None or verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return finding
    suspected = (other for other in lock.verdicts if other.kind is VerdictKind.SUSPECTED_LEAK)
    return Finding(next(suspected, verdict), lock)


def group_findings(findings: Sequence[Finding]) -> list[list[Finding]]:
    """
    Group the findings on locks by status and confidence, in order of first appearance.

    A finding without a lock, such as a session leak, is always a group of its own.
    """
    groups: dict[object, list[Finding]] = {}
    for index, finding in enumerate(findings):
        key = (finding_status(finding), finding.verdict.confidence) if finding.lock else index
        groups.setdefault(key, []).append(finding)
    return list(groups.values())


def looks_like_leader(lock: LockReport) -> bool:
    """
    Return whether a lock looks like a leader with standbys.

    That is the case if it has waiters, none has given up, and nothing shows that they have stopped
    sending keepalives.
    """
    is_abandoned = evidence_of(lock.verdicts, WaitersNotRenewed) is not None
    return bool(lock.lock.waiters) and not lock.gave_up and not is_abandoned


def finding_text(finding: Finding, report: Report) -> str:
    """Describe a finding in one paragraph: its headline, followed by its context."""
    return " ".join([finding_headline(finding, report), *finding_context(finding)])


def finding_headline(finding: Finding, report: Report) -> str:
    """Say what is wrong in one sentence, naming the lock if the finding has one."""
    verdict, lock = finding
    if cycle := evidence_of([verdict], WaitCycle):
        return f"{_cycle_subject(cycle)} deadlocked: {_explain_cycle(cycle)}."
    if lock is None:
        return _group_headline(verdict)
    status_word, reason = finding_status(finding), verdict_reason(verdict, lock, report)
    if status_word == status.SUSPECT and verdict.confidence is Confidence.POSSIBLE:
        verb = (
            "has" if _has_previous_holds(lock) else "was"
        )  # "has not been released", "was never released"
        return f"{brief_title(lock)} {verb} {reason}."
    if verdict.kind in LEAKS and verdict.confidence is Confidence.LIKELY:
        status_word = "likely leaked"
    predicate = _HEADLINE_PREDICATES.get(verdict.kind, f"is {status_word}")
    return f"{brief_title(lock)} {predicate}: {reason}."


def finding_context(finding: Finding) -> Iterator[str]:
    """Yield the sentences after a finding's headline: likely causes, impact and caveats."""
    verdict, lock = finding = underlying_leak(finding)
    if lock is None:
        if leak := evidence_of([verdict], SessionLeak):
            yield _session_leak_context(leak, verdict)
        return
    if evidence_of([verdict], WaitCycle):
        return
    # Unless the hold is far longer than the lock's history, it could be a long job or a leader.
    is_outlier = evidence_of([verdict], FarBeyondPast) is not None
    is_ambiguous = verdict.kind is VerdictKind.SUSPECTED_LEAK and not is_outlier
    if is_ambiguous and not evidence_of([verdict], HolderWaits):
        yield _describe_possible_causes(finding, lock)
    elif not is_ambiguous and verdict.kind is not VerdictKind.BLOCKED_QUEUE and finding.blocks:
        gave_up = f", and {lock.gave_up:,} gave up" if lock.gave_up else ""
        yield f"It blocks {count(finding.blocks, 'waiter')}{gave_up}."
    for fact in verdict.evidence:
        if isinstance(fact, _CAVEAT_EVIDENCE) or (isinstance(fact, Blocks) and fact.locks):
            yield fact.sentence()


def _session_leak_context(leak: SessionLeak, verdict: Verdict) -> str:
    """Return one sentence on the probable cause of a session leak."""
    if leak.locks:
        locks = listing([brief(lock) for lock in leak.locks])
        return f"Waiters on {locks} give up without closing their sessions."
    if leak.rate_per_s:
        return "This is typical of NewSession without Close in a request handler."
    if verdict.confidence is Confidence.POSSIBLE:
        return "Their number is not growing, so they may be a session pool."
    return "These sessions were never closed."


def _describe_possible_causes(finding: Finding, lock: LockReport) -> str:
    """Say what a suspected leak could be: an orphaned lease, a long job or a leader."""
    if finding_status(finding) == status.SUSPECT:
        return "This is an orphaned lease, unless the holder is a long job or a leader."
    if looks_like_leader(lock):
        return "That is how a leader with standbys looks, but also an orphaned lease or a long job."
    return "Its lease is being kept alive: an orphaned lease, or a long job."


def verdict_reason(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return why a lock has a verdict, as a clause that does not name the lock."""
    if cycle := evidence_of([verdict], WaitCycle):
        return _explain_cycle(cycle)
    match verdict.kind:
        case VerdictKind.LEAKED_LOCK:
            limit = "" if lock.max_hold_s is None else f" (max {duration(lock.max_hold_s)})"
            return f"held for {plus(lock.held_s)}{limit}, and {_describe_keepalives(lock, report)}"
        case VerdictKind.SUSPECTED_LEAK:
            return _explain_suspect(verdict, lock, report)
        case VerdictKind.BLOCKED_QUEUE:
            return _explain_blocking(lock)
        case VerdictKind.HEALTHY:
            return explain_healthy(verdict, lock)
        case VerdictKind.EXPIRING:
            return _explain_expiring(verdict)
    if verdict.undetermined_reason is not None:
        return REASONS[verdict.undetermined_reason]
    if vacancy := evidence_of([verdict], NoLeader):
        candidates = count(vacancy.candidates, "candidate")
        text = f"its key is missing, with {candidates} alive. {safe(vacancy.loss)}"
        return text.rstrip(". ")
    if no_lease := evidence_of([verdict], NoLease):
        whose = "a waiter's" if evidence_of([verdict], OnlyWaits) else "its"
        return f"{whose} key has no lease" + ("" if no_lease.in_lock_shape else " and may be data")
    return _as_clause(verdict.evidence[0].sentence())


def _explain_suspect(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return the clause that explains why a lock is a suspected leak."""
    if outlier := evidence_of([verdict], FarBeyondPast):
        holds, longest = count(outlier.released, "previous hold"), at_most(outlier.longest_s)
        return f"held for {plus(lock.held_s)}, after {holds} of {longest} at most"
    if status.verdict_status(verdict) == status.BLOCKING:
        return _explain_blocking(lock)
    released = "never released"
    if _has_previous_holds(lock):
        released = f"not been released for {plus(lock.held_s)}"
    return f"{released}, and {_describe_keepalives(lock, report)}, so it will not expire"


def _has_previous_holds(lock: LockReport) -> bool:
    """Return whether the lock had previous holds, so that "never released" would be wrong."""
    previous = evidence_of(lock.verdicts, EarlierHolds)
    return bool(lock.usual or lock.record or lock.activity.releases or (previous and previous.met))


def _describe_keepalives(lock: LockReport, report: Report) -> str:
    """Say that the holder's lease is kept alive, with the TTL resets that this run sampled."""
    history = ttl_history(lock.holder_trace, report.started_at)
    text = "its lease is being kept alive"
    if history is None or not history.resets:
        return text
    how_often = times(history.resets)
    if history.interval_s is not None:
        how_often = f"every {duration(history.interval_s)}"
    return f"{text} (TTL reset to {duration(history.granted_s)} {how_often})"


def _explain_blocking(lock: LockReport) -> str:
    """Return the clause that explains how a lock blocks its waiters, from the best evidence."""
    activity, waiter_count = lock.activity, len(lock.lock.waiters)
    if expiries := evidence_of(lock.verdicts, MovesByExpiry):
        return (
            f"its last {count(expiries.holds, 'holder')} sent no keepalive, so the queue only moves"
            " when a lease expires"
        )
    if kept_out := evidence_of(lock.verdicts, KeptOut):
        counts = [count(waiter_count, "waiter")] if waiter_count else []
        counts += [f"{lock.gave_up:,}+ gave up"] if lock.gave_up else []
        details = f" ({', '.join(counts)})" if counts else ""
        return f"one holder has kept waiters out for {plus(kept_out.at_least_s)}{details}"
    if activity.gave_up:
        none_acquired = "" if activity.releases else " and none acquired it"
        who = f"{_gap_qualifier(lock)}{count(activity.gave_up, 'waiter')}"
        return f"{who} gave up{none_acquired} in {duration(activity.watched_s)}"
    if gave_up := lock.gave_up:
        return f"at least {count(gave_up, 'waiter')} gave up behind its holder"
    waited_s = max(lock.waited_s, default=0.0)
    waited = f" for {plus(waited_s)}" if waited_s >= 1 else ""
    verb = "has" if waiter_count == 1 else "have"
    queued = f"{count(waiter_count, 'waiter')} {verb} been queued{waited}"
    saw_every_event = activity.watched_s and not (activity.releases or activity.has_gap)
    return f"{queued}, and none gave up" if saw_every_event else queued


def _gap_qualifier(lock: LockReport) -> str:
    """Return "at least " if the etcd watch had a gap and may have missed events; else ""."""
    return "at least " if lock.activity.has_gap else ""


def explain_healthy(verdict: Verdict, lock: LockReport) -> str:
    """Return the clause that explains why a lock is healthy."""
    if released := evidence_of([verdict], HandedOver):
        within = f" in {duration(released.watched_s)}" if released.watched_s >= 1 else ""
        longest_s = lock.activity.longest_hold_s
        longest = "" if longest_s is None else f" (longest hold {duration(longest_s)})"
        return f"released {_gap_qualifier(lock)}{times(released.releases)}{within}{longest}"
    if lock.lock.kind in {Kind.ELECTION, Kind.REGISTRATION}:
        is_renewed = evidence_of([verdict], Renewed) is not None
        reason = "its lease is kept alive" if is_renewed else "its key was written recently"
        if lock.lock.kind is Kind.REGISTRATION:
            return reason
        return f"{reason}. {PROGRESS_HINT}".removesuffix(".")
    if previous := evidence_of([verdict], ReleasedAfter):
        return (
            f"not unusually long: it was released after a hold of {plus(previous.longest_s)} before"
        )
    if lock.max_hold_s is not None:
        return f"within its max_hold of {duration(lock.max_hold_s)}"
    return _as_clause(verdict.evidence[0].sentence())


PROGRESS_HINT = "To check that a leader is also working, set `progress` in lockdoctor.toml."


def _explain_expiring(verdict: Verdict) -> str:
    """Say when a lease without keepalives will expire, or that it has already ended."""
    countdown = evidence_of([verdict], NotRenewed)
    if countdown is None or evidence_of([verdict], LeaseEnded):
        return "its lease has ended"
    return (
        f"no keepalive for {plus(countdown.unrenewed_for_s)}, so its lease expires within"
        f" {at_most(countdown.remaining_s)}"
    )


def session_reason(session: SessionReport) -> str:
    """Return the clause that explains the verdict of a keyless lease."""
    verdict = session.verdict
    if verdict.undetermined_reason is not None:
        return REASONS[verdict.undetermined_reason]
    if verdict.kind is VerdictKind.EXPIRING:
        return _explain_expiring(verdict)
    if evidence_of([verdict], Renewed):
        return "kept alive without keys: a session between two locks, or one that was never closed"
    return _as_clause(verdict.evidence[0].sentence())


def _group_headline(verdict: Verdict) -> str:
    """Return the headline of a finding that has no single lock, such as a session leak."""
    fact = evidence_of([verdict], SessionLeak) or verdict.evidence[0]
    if verdict.kind not in SESSION_LEAKS:
        return fact.sentence()
    clause = fact.clause() or _as_clause(fact.sentence())
    openings = {Confidence.LIKELY: "Likely session", Confidence.POSSIBLE: "Possible session"}
    return f"{openings.get(verdict.confidence, 'Session')} leak: {clause}."


def _cycle_subject(cycle: WaitCycle) -> str:
    """Return the subject and verb of a deadlock's headline: "/a/ and /b/ are"."""
    names = [brief(lock) for lock in dict.fromkeys(edge.waits_for for edge in cycle.ring)]
    return f"{listing(sorted(names))} {'are' if names[1:] else 'is'}"


def _explain_cycle(cycle: WaitCycle) -> str:
    if len(cycle.ring) == 1:
        return "a session waits behind its own key"
    return f"{count(cycle.sessions, 'session')} wait for each other"


def cycle_lines(verdict: Verdict) -> Iterator[str]:
    """Yield a line per session of a deadlock, up to four: what it holds and what it waits for."""
    cycle = evidence_of([verdict], WaitCycle)
    ring = cycle.ring if cycle else ()
    for index, edge in enumerate(ring[:MAX_CYCLE_SESSIONS]):
        # The previous edge waits for this session, so its lock is the one that this session has.
        previous = ring[index - 1]
        verb = "holds" if previous.is_holder else "is ahead in the queue for"
        sibling = "" if previous.behind == edge.waiter else f" (with {hex_id(previous.behind)})"
        yield (
            f"{hex_id(edge.waiter)}{sibling} {verb} {brief(previous.waits_for)} and waits for"
            f" {brief(edge.waits_for)}"
        )


def _as_clause(sentence: str) -> str:
    """Turn a sentence into a clause that can follow a colon."""
    return re.sub(r"^[A-Z](?=[a-z']* )", lambda match: match[0].lower(), sentence).removesuffix(".")


def brief_title(lock: LockReport) -> str:
    """Return a lock's name, shortened to fit in a sentence."""
    return lock_title(lock.lock, BRIEF_WIDTH)


def listing(names: Sequence[str], total: int | None = None) -> str:
    """
    Join the first two names and count the rest: "a, b and 3 more".

    Pass `total` if `names` has already been truncated.
    """
    shown = list(names[:MAX_LISTED])
    more = (len(names) if total is None else total) - len(shown)
    *leading, last = [*shown, f"{more:,} more"] if more else shown
    return f"{', '.join(leading)} and {last}" if leading else last


def _join_lock_names(locks: Sequence[LockReport]) -> str:
    return listing([brief_title(lock) for lock in locks[:MAX_LISTED]], number_of(locks))


def summary_text(report: Report, *, with_statuses: bool = False) -> str:
    """Return the line under the lock table: what was scanned, where, and for how long."""
    endpoint = safe(report.cluster.endpoint).removeprefix("http://")
    was_sampled = report.window_s and report.watched_s >= 1
    sampled = f"sampled for {duration(report.watched_s)}" if was_sampled else "sampled once"
    if not report.lock_number:
        prefixes = [brief(prefix) for prefix in report.prefixes]
        under = f" under {listing(prefixes)}" if any(report.prefixes) else ""
        return f"No locks{under} on {endpoint}."
    counts = kinds_text(count_kinds(report))
    if not with_statuses:
        return f"{counts}, {sampled} on {endpoint}."
    statuses = _format_status_counts(count_statuses(report))
    return f"{counts}: {statuses}. {sampled.capitalize()} on {endpoint}."


def _format_status_counts(counts: Counter[str]) -> str:
    """Format counts by status word: "2 leaked, 1 deadlocked, 3 leaders"."""
    return ", ".join(
        count(number, word)
        if word == status.LEADER
        else f"{number:,} {_STATUS_ADJECTIVES.get(word, word)}"
        for word, number in counts.items()
    )


def live_sessions(report: Report) -> list[SessionReport]:
    """Return the keyless leases that still existed at their last sample."""
    return [session for session in report.sessions if not session.trace.is_gone]


def report_messages(report: Report, *, shows_all: bool = False) -> Iterator[Message]:
    """Yield all messages that a scan prints under its table, most urgent first."""
    yield from alarm_messages(report)
    yield from _finding_messages(report, shows_all=shows_all)
    yield from _inconclusive_messages(report)
    if _is_all_clear(report):
        yield Message("OK", Tone.GOOD, _all_clear_text(report))
    if report.gone:
        resolved = listing([resolved_text(finding) for finding in report.gone])
        yield Message("FIXED", Tone.GOOD, f"Resolved since the last scan: {resolved}.")
    yield from map(_note_message, _lease_and_key_notes(report))
    yield from coverage_messages(report)


def outcome_text(report: Report) -> str:
    """Summarize a report in one line: its worst finding, or the counts if it has none."""
    findings = report.located_findings
    if findings:
        more = f" {count(len(findings) - 1, 'more finding')}." if findings[1:] else ""
        text = finding_headline(findings[0], report) + more
    elif _is_all_clear(report):
        text = f"{kinds_text(count_kinds(report))}, no findings."
    elif report.lock_number:
        accepted = f" {count(len(report.accepted), 'finding')} accepted." if report.accepted else ""
        statuses = _format_status_counts(count_statuses(report))
        text = f"{kinds_text(count_kinds(report))}: {statuses}.{accepted}"
    else:
        hints = [note_text(note) for note in report.similar_prefixes]
        text = " ".join(hints) or "No locks."
    alarms = [f"{alarm_text(alarm)}." for alarm in report.cluster.alarms or ()]
    incomplete = [f"Incomplete: {safe(report.interrupted)}."] if report.interrupted else []
    return " ".join([*alarms, text, *incomplete])


def alarm_messages(report: Report) -> Iterator[Message]:
    """Yield a message for each alarm that etcd has raised."""
    for alarm in report.cluster.alarms or ():
        text = f"{alarm_text(alarm)}. To clear it, {alarm_remedy(alarm)}."
        yield Message("CRITICAL", Tone.CRITICAL, text)


def finding_message(finding: Finding, report: Report) -> Message:
    """Return a finding as a message that is labeled with its severity."""
    verdict = finding.verdict
    text = "\n".join([finding_text(finding, report), *cycle_lines(verdict)])
    return Message(verdict.severity.name, status.verdict_tone(verdict), text)


def _finding_messages(report: Report, *, shows_all: bool) -> Iterator[Message]:
    """Yield a message per group of similar findings, or per finding if `shows_all` is set."""
    findings = report.located_findings
    groups = [[finding] for finding in findings] if shows_all else group_findings(findings)
    shown = groups if shows_all else groups[:MAX_MESSAGES]
    for first, *others in shown:
        message = finding_message(first, report)
        if locks := [finding.lock for finding in others if finding.lock]:
            also = f"\nAlso {finding_status(first)}: {_join_lock_names(locks)}."
            message = message._replace(text=message.text + also)
        yield message
    if omitted := [finding for group in groups[len(shown) :] for finding in group]:
        worst = max((finding.verdict for finding in omitted), key=lambda verdict: verdict.severity)
        counts = _format_status_counts(Counter(map(finding_status, omitted)))
        text = f"{count(len(omitted), 'more finding')} ({counts}). Use --all to list them."
        yield Message(worst.severity.name, status.verdict_tone(worst), text)


def _inconclusive_messages(report: Report) -> Iterator[Message]:
    """Yield messages on locks that are neither findings nor healthy: unknown, suspect, expiring."""
    by_reason: dict[UndeterminedReason, list[LockReport]] = {}
    for lock in report.undetermined:
        reason = lock.verdict.undetermined_reason
        if reason is not None:  # otherwise its worst verdict is a finding, which says more
            by_reason.setdefault(reason, []).append(lock)
    sentences = [
        f"{_join_lock_names(locks)}: {REASONS[reason]}." for reason, locks in by_reason.items()
    ]
    if sentences:
        yield Message("UNKNOWN", Tone.NEUTRAL, " ".join(sentences[:MAX_LISTED]))
    for kind in (VerdictKind.SUSPECTED_LEAK, VerdictKind.EXPIRING):
        locks = [
            lock
            for lock in report.recognized_groups
            if lock.verdict.kind is kind and not (lock.has_finding or lock.verdict.accepted)
        ]
        is_in_pile_up = kind is VerdictKind.SUSPECTED_LEAK and report.group_verdicts
        if locks and not is_in_pile_up:
            yield _note_message(_describe_unflagged_locks(locks, report))


def _describe_unflagged_locks(locks: Sequence[LockReport], report: Report) -> str:
    """Describe the first of several suspect or expiring locks, and count the others."""
    first = locks[0]
    reason = verdict_reason(first.verdict, first, report)
    sentences = [f"{brief_title(first)} is {status.lock_status(first)}: {reason}."]
    if warns_after := evidence_of(first.verdicts, WarnsAfter):
        sentences.append(warns_after.sentence())
    if more := number_of(locks) - 1:
        sentences.append(f"{count(more, 'more lock')} {'is' if more == 1 else 'are'}, too.")
    return " ".join(sentences)


def _is_all_clear(report: Report) -> bool:
    """Return whether the run was complete, and every lock has evidence that it is healthy."""
    is_partial = report.interrupted or any(gap.is_failure for gap in _etcd_coverage_gaps(report))
    if is_partial or report.findings or report.cluster.alarms or report.similar_prefixes:
        return False
    kinds = {lock.verdict.kind for lock in report.recognized_groups}
    kinds |= {cached.verdict for cached in report.cached}
    return kinds == {VerdictKind.HEALTHY}


def _all_clear_text(report: Report) -> str:
    """Return the text of the OK message: why the one lock, or all locks, are healthy."""
    counts, locks = count_statuses(report), report.recognized_groups
    if report.lock_number == 1 and locks:
        text = explain_healthy(locks[0].verdict, locks[0])
        gave_up = _gave_up_sentence(locks) if counts[status.ACTIVE] else ()
        return " ".join([f"{text[0].upper()}{text[1:]}.", *gave_up])
    return " ".join(_health_sentences(counts, locks))


def _gave_up_sentence(locks: Sequence[LockReport]) -> Iterator[str]:
    """Yield how many waiters gave up. "None" is claimed only if the etcd watch had no gap."""
    if gave_up := sum(lock.activity.gave_up for lock in locks):
        yield f"{count(gave_up, 'waiter')} gave up."
    elif not any(lock.activity.has_gap for lock in locks):
        yield "No waiter gave up."


def _health_sentences(counts: Counter[str], locks: Sequence[LockReport]) -> Iterator[str]:
    """Yield the sentences that count healthy locks by the reason why they are healthy."""
    if active := counts[status.ACTIVE]:
        # A lock that is gone was released, even if the watch missed the event.
        releases = sum(
            max(1, lock.activity.releases)
            for lock in locks
            if status.lock_status(lock) == status.ACTIVE
        )
        yield f"{count(active, 'lock')} released {times(releases)}."
        yield from _gave_up_sentence(locks)
    if within_limit := counts[status.OK]:
        yield f"{count(within_limit, 'lock')} within max_hold or the usual hold time."
    long_lived = {"leader": counts[status.LEADER], "registration": counts[status.REGISTERED]}
    if phrases := [count(number, noun) for noun, number in long_lived.items() if number]:
        yield f"{' and '.join(phrases)} with a live lease."
    if counts[status.LEADER]:
        yield PROGRESS_HINT


def resolved_text(finding: PriorFinding) -> str:
    """Name a finding of the previous run that has since been resolved."""
    if finding.kind in SESSION_LEAKS:
        return "the session leak"
    word = status.kind_status(finding.kind)
    if finding.lock is None:
        return f"the {word} finding"
    # The history does not record whether the status was "suspect" or "blocking".
    if finding.kind is VerdictKind.SUSPECTED_LEAK:
        return f"the suspected leak of {name(finding.lock.name, BRIEF_WIDTH)}"
    return f"{name(finding.lock.name, BRIEF_WIDTH)} ({word})"


def _lease_and_key_notes(report: Report) -> Iterator[str]:
    """Yield the notes on accepted findings, keyless leases and unrecognized keys."""
    if report.accepted:
        yield f"{count(len(report.accepted), 'finding')} accepted in lockdoctor.toml."
    is_reported = any(verdict.kind in OF_SESSIONS for verdict in report.findings)
    if not is_reported and (text := _summarize_keyless_leases(report)):
        yield text
    if report.unknown_groups and not report.instances:  # the cluster map counts them
        keys = sum(group.keys for group in report.unknown_groups)
        example = brief(report.unknown_groups[0].sample)
        subject = example if keys == 1 else f"{count(keys, 'key')}, such as {example},"
        yield f"Skipped {subject} because no known lock recipe matches."


def _summarize_keyless_leases(report: Report) -> str | None:
    """Summarize the live keyless leases by state, or return None if there are none."""
    kinds = Counter(session.verdict.kind for session in live_sessions(report))
    if not kinds:
        return None
    states = {
        VerdictKind.IDLE_SESSION: "kept alive",
        VerdictKind.EXPIRING: "expiring",
        VerdictKind.UNDETERMINED: "no keepalive seen yet",
    }
    parts = [f"{kinds[kind]:,} {state}" for kind, state in states.items() if kinds[kind]]
    if len(parts) == 1:  # the count would only repeat the total
        parts = [states[kind] for kind in states if kinds[kind]]
    text = f"{count(kinds.total(), 'keyless lease')} in the cluster ({', '.join(parts)})."
    if kinds[VerdictKind.IDLE_SESSION] > 1:
        text += " A count that keeps growing is a session leak."
    return text


def coverage_messages(report: Report) -> Iterator[Message]:
    """Yield why a run is incomplete, what it could not read, and the run's notes."""
    gaps = [
        gap_text(gap).rstrip(".")
        for gap in report.coverage_gaps
        if not is_source_gap(gap)  # the holder lines report it
        if gap in _etcd_coverage_gaps(report) or gap.is_failure or gap.what is Part.HISTORY
        # A mistyped prefix ends the run on purpose.
        if not (gap.why is CoverageGapReason.NOT_ALL_READ and report.similar_prefixes)
    ]
    if report.interrupted is not None:
        yield Message(
            "PARTIAL", Tone.WARNING, f"The scan is incomplete: {safe(report.interrupted)}."
        )
    if gaps:
        more = f"; and {len(gaps) - MAX_LISTED:,} more (--details)" if gaps[MAX_LISTED:] else ""
        yield _note_message(f"Not scanned: {'; '.join(gaps[:MAX_LISTED])}{more}.")
    for note in report.notes:
        yield _note_message(note_text(note))


def _etcd_coverage_gaps(report: Report) -> list[CoverageGap]:
    """Return the parts of etcd that could not be read, except those that were not requested."""
    return [
        gap
        for gap in report.coverage_gaps
        if gap.what not in {Part.HISTORY, Part.OWN_RUN}
        if gap.why is not CoverageGapReason.NOT_REQUESTED
        if not (gap.what is Part.KEYS_WITHOUT_LEASE and report.instances)  # the map shows these
    ]


def _note_message(text: str) -> Message:
    return Message("NOTE", Tone.NEUTRAL, text)
