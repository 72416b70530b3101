"""What a report says below its table: one message per finding, then the outcome and the notes."""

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
"""Without --all, findings beyond this many messages are only counted."""

MAX_LISTED = 2
"""How many names, reasons or gaps one message lists before it counts the rest."""

MAX_CYCLE_SESSIONS = 4

LEAKS = frozenset({VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK})
SESSION_LEAKS = frozenset({VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP})

_PREDICATES = {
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
"""How a finding's sentence starts, after the lock's name, if not with `is STATUS`."""

_ADJECTIVES = {"deadlock": "deadlocked"}

_CAVEATS = (FreedBefore, HolderWaits, ForeignHolder, OtherLeaseNamed, WaitersNotRenewed)
"""Evidence that changes what the reader should do, so it is shown even without --details."""


class Message(NamedTuple):
    """A labeled paragraph: WARNING, OK, NOTE and so on."""

    label: str
    tone: Tone
    text: str
    """Safe to print. A line break starts a new line under the same label."""


def evidence_of(verdicts: Sequence[Verdict], kind: type[E]) -> E | None:
    """Return the first piece of evidence of one type in some verdicts."""
    facts = (fact for verdict in verdicts for fact in verdict.evidence)
    return next((fact for fact in facts if isinstance(fact, kind)), None)


def finding_status(finding: Finding) -> str:
    """Return the status word of a finding."""
    return status.verdict_status(finding.verdict)


def underlying_leak(finding: Finding) -> Finding:
    """Return the suspected leak behind a blocked queue, or else the finding itself."""
    verdict, lock = finding
    if lock is None or verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return finding
    suspected = (other for other in lock.verdicts if other.kind is VerdictKind.SUSPECTED_LEAK)
    return Finding(next(suspected, verdict), lock)


def group_findings(findings: Sequence[Finding]) -> list[list[Finding]]:
    """Group the findings on locks that would read alike, keeping the order of each first one."""
    groups: dict[object, list[Finding]] = {}
    for index, finding in enumerate(findings):
        key = (finding_status(finding), finding.verdict.confidence) if finding.lock else index
        groups.setdefault(key, []).append(finding)
    return list(groups.values())


def looks_like_leader(lock: LockReport) -> bool:
    """Return whether a lock has patient waiters, like the standbys of a leader."""
    is_abandoned = evidence_of(lock.verdicts, WaitersNotRenewed) is not None
    return bool(lock.lock.waiters) and not lock.gave_up and not is_abandoned


# One finding


def finding_text(finding: Finding, report: Report) -> str:
    """Return what is wrong, and what that may mean, in up to three sentences."""
    return " ".join([finding_headline(finding, report), *finding_context(finding)])


def finding_headline(finding: Finding, report: Report) -> str:
    """Return what is wrong in one sentence that names the lock."""
    verdict, lock = finding
    if cycle := evidence_of([verdict], WaitCycle):
        return f"{_cycle_locks(cycle)} deadlocked: {_cycle_reason(cycle)}."
    if lock is None:
        return _group_headline(verdict)
    word, reason = finding_status(finding), verdict_reason(verdict, lock, report)
    if word == status.SUSPECT and verdict.confidence is Confidence.POSSIBLE:
        return f"{_title(lock)} {'has' if _has_past(lock) else 'was'} {reason}."
    if verdict.kind in LEAKS and verdict.confidence is Confidence.LIKELY:
        word = "likely leaked"
    return f"{_title(lock)} {_PREDICATES.get(verdict.kind, f'is {word}')}: {reason}."


def finding_context(finding: Finding) -> Iterator[str]:
    """Yield the sentences that follow a finding's headline."""
    verdict, lock = finding = underlying_leak(finding)
    if lock is None:
        if leak := evidence_of([verdict], SessionLeak):
            yield _session_leak_context(leak, verdict)
        return
    if evidence_of([verdict], WaitCycle):
        return
    is_open = verdict.kind is VerdictKind.SUSPECTED_LEAK and not evidence_of(
        [verdict], FarBeyondPast
    )
    if is_open and not evidence_of([verdict], HolderWaits):
        yield _what_it_may_be(finding, lock)
    elif not is_open and verdict.kind is not VerdictKind.BLOCKED_QUEUE and finding.blocks:
        gave_up = f", and {lock.gave_up:,} gave up" if lock.gave_up else ""
        yield f"It blocks {count(finding.blocks, 'waiter')}{gave_up}."
    for fact in verdict.evidence:
        if isinstance(fact, _CAVEATS) or (isinstance(fact, Blocks) and fact.locks):
            yield fact.sentence()


def _session_leak_context(leak: SessionLeak, verdict: Verdict) -> str:
    if leak.locks:
        locks = listing([brief(lock) for lock in leak.locks])
        return f"Waiters on {locks} give up without closing their sessions."
    if leak.rate_per_s:
        return "This is typical of NewSession without Close in a request handler."
    if verdict.confidence is Confidence.POSSIBLE:
        return "Their number is not growing, so they may be a session pool."
    return "These sessions were never closed."


def _what_it_may_be(finding: Finding, lock: LockReport) -> str:
    if finding_status(finding) == status.SUSPECT:
        return "This is an orphaned lease, unless the holder is a long job or a leader."
    if looks_like_leader(lock):
        return "That is how a leader with standbys looks, but also an orphaned lease or a long job."
    return "Its lease is being kept alive: an orphaned lease, or a long job."


def verdict_reason(verdict: Verdict, lock: LockReport, report: Report) -> str:
    """Return why a lock has a verdict, as a clause that does not name the lock."""
    if cycle := evidence_of([verdict], WaitCycle):
        return _cycle_reason(cycle)
    match verdict.kind:
        case VerdictKind.LEAKED_LOCK:
            limit = "" if lock.max_hold_s is None else f" (max {duration(lock.max_hold_s)})"
            return f"held for {plus(lock.held_s)}{limit}, and {_kept_alive(lock, report)}"
        case VerdictKind.SUSPECTED_LEAK:
            return _suspect_reason(verdict, lock, report)
        case VerdictKind.BLOCKED_QUEUE:
            return _blocking_reason(lock)
        case VerdictKind.HEALTHY:
            return _healthy_reason(verdict, lock)
        case VerdictKind.EXPIRING:
            return expiring_reason(verdict)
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


def _suspect_reason(verdict: Verdict, lock: LockReport, report: Report) -> str:
    if past := evidence_of([verdict], FarBeyondPast):
        holds = count(past.released, "previous hold")
        return f"held for {plus(lock.held_s)}, after {holds} of {at_most(past.longest_s)} at most"
    if status.verdict_status(verdict) == status.BLOCKING:
        return _blocking_reason(lock)
    released = f"not been released for {plus(lock.held_s)}" if _has_past(lock) else "never released"
    return f"{released}, and {_kept_alive(lock, report)}, so it will not expire"


def _has_past(lock: LockReport) -> bool:
    """Return whether the lock had earlier holds, so that "never released" would be wrong."""
    earlier = evidence_of(lock.verdicts, EarlierHolds)
    return bool(lock.usual or lock.record or lock.activity.releases or (earlier and earlier.met))


def _kept_alive(lock: LockReport, report: Report) -> str:
    history = ttl_history(lock.holder_trace, report.started_at)
    text = "its lease is being kept alive"
    if history is None or not history.resets:
        return text
    how_often = times(history.resets)
    if history.interval_s is not None:
        how_often = f"every {duration(history.interval_s)}"
    return f"{text} (TTL reset to {duration(history.granted_s)} {how_often})"


def _blocking_reason(lock: LockReport) -> str:
    activity, waiters = lock.activity, len(lock.lock.waiters)
    if dead := evidence_of(lock.verdicts, MovesByExpiry):
        return (
            f"its last {count(dead.holds, 'holder')} sent no keepalive, so the queue only moves"
            " when a lease expires"
        )
    if kept_out := evidence_of(lock.verdicts, KeptOut):
        counts = [count(waiters, "waiter")] if waiters else []
        counts += [f"{lock.gave_up:,}+ gave up"] if lock.gave_up else []
        now = f" ({', '.join(counts)})" if counts else ""
        return f"one holder has kept waiters out for {plus(kept_out.at_least_s)}{now}"
    if activity.gave_up:
        none = "" if activity.releases else " and none acquired it"
        gave_up_now = f"{_at_least(lock)}{count(activity.gave_up, 'waiter')}"
        return f"{gave_up_now} gave up{none} in {duration(activity.watched_s)}"
    if gave_up := lock.gave_up:
        return f"at least {count(gave_up, 'waiter')} gave up behind its holder"
    waited_s = max(lock.waited_s, default=0.0)
    waited = f" for {plus(waited_s)}" if waited_s >= 1 else ""
    queued = f"{count(waiters, 'waiter')} {'has' if waiters == 1 else 'have'} been queued{waited}"
    saw_all = activity.watched_s and not (activity.releases or activity.has_gap)
    return f"{queued}, and none gave up" if saw_all else queued


def _at_least(lock: LockReport) -> str:
    """Qualify a count of queue events if the watch missed some."""
    return "at least " if lock.activity.has_gap else ""


def _healthy_reason(verdict: Verdict, lock: LockReport) -> str:
    if released := evidence_of([verdict], HandedOver):
        within = f" in {duration(released.watched_s)}" if released.watched_s >= 1 else ""
        longest_s = lock.activity.longest_hold_s
        longest = "" if longest_s is None else f" (longest hold {duration(longest_s)})"
        return f"released {_at_least(lock)}{times(released.releases)}{within}{longest}"
    if lock.lock.kind in {Kind.ELECTION, Kind.REGISTRATION}:
        is_renewed = evidence_of([verdict], Renewed) is not None
        seen = "its lease is kept alive" if is_renewed else "its key was written recently"
        if lock.lock.kind is Kind.REGISTRATION:
            return seen
        return f"{seen}. {_PROGRESS_HINT}".removesuffix(".")
    if earlier := evidence_of([verdict], ReleasedAfter):
        return (
            f"not unusually long: it was released after a hold of {plus(earlier.longest_s)} before"
        )
    if lock.max_hold_s is not None:
        return f"within its max_hold of {duration(lock.max_hold_s)}"
    return _as_clause(verdict.evidence[0].sentence())


_PROGRESS_HINT = "To check that a leader is also working, set `progress` in lockdoctor.toml."


def expiring_reason(verdict: Verdict) -> str:
    """Return when a lease without keepalives expires, or that it already has."""
    countdown = evidence_of([verdict], NotRenewed)
    if countdown is None or evidence_of([verdict], LeaseEnded):
        return "its lease has ended"
    return (
        f"no keepalive for {plus(countdown.unrenewed_for_s)}, so its lease expires within"
        f" {at_most(countdown.remaining_s)}"
    )


def session_reason(session: SessionReport) -> str:
    """Return why a keyless lease has its verdict."""
    verdict = session.verdict
    if verdict.undetermined_reason is not None:
        return REASONS[verdict.undetermined_reason]
    if verdict.kind is VerdictKind.EXPIRING:
        return expiring_reason(verdict)
    if evidence_of([verdict], Renewed):
        return "kept alive without keys: a session between two locks, or one that was never closed"
    return _as_clause(verdict.evidence[0].sentence())


def _group_headline(verdict: Verdict) -> str:
    fact = evidence_of([verdict], SessionLeak) or verdict.evidence[0]
    if verdict.kind not in SESSION_LEAKS:
        return fact.sentence()
    clause = fact.clause() or _as_clause(fact.sentence())
    how_sure = {Confidence.LIKELY: "Likely session", Confidence.POSSIBLE: "Possible session"}
    return f"{how_sure.get(verdict.confidence, 'Session')} leak: {clause}."


def _cycle_locks(cycle: WaitCycle) -> str:
    names = [brief(lock) for lock in dict.fromkeys(edge.waits_for for edge in cycle.ring)]
    return f"{listing(sorted(names))} {'are' if names[1:] else 'is'}"


def _cycle_reason(cycle: WaitCycle) -> str:
    if len(cycle.ring) == 1:
        return "a session waits behind its own key"
    return f"{count(cycle.sessions, 'session')} wait for each other"


def cycle_lines(verdict: Verdict) -> Iterator[str]:
    """Yield what each session of a deadlock holds, and what it waits for."""
    cycle = evidence_of([verdict], WaitCycle)
    ring = cycle.ring if cycle else ()
    for index, edge in enumerate(ring[:MAX_CYCLE_SESSIONS]):
        before = ring[index - 1]
        has = "holds" if before.is_holder else "is ahead in the queue for"
        sibling = "" if before.behind == edge.waiter else f" (with {hex_id(before.behind)})"
        yield (
            f"{hex_id(edge.waiter)}{sibling} {has} {brief(before.waits_for)} and waits for"
            f" {brief(edge.waits_for)}"
        )


def _as_clause(sentence: str) -> str:
    """Turn a sentence into a clause that can follow a colon."""
    return re.sub(r"^[A-Z](?=[a-z']* )", lambda match: match[0].lower(), sentence).removesuffix(".")


def _title(lock: LockReport) -> str:
    return lock_title(lock.lock, BRIEF_WIDTH)


def listing(names: Sequence[str], total: int | None = None) -> str:
    """Join the first few names, and count the rest: a, b and 3 more."""
    shown = list(names[:MAX_LISTED])
    more = (len(names) if total is None else total) - len(shown)
    *most, last = [*shown, f"{more:,} more"] if more else shown
    return f"{', '.join(most)} and {last}" if most else last


def _lock_listing(locks: Sequence[LockReport]) -> str:
    return listing([_title(lock) for lock in locks[:MAX_LISTED]], number_of(locks))


# The whole report


def summary_text(report: Report, *, with_statuses: bool = False) -> str:
    """Return the line below the table: what was scanned, where, and for how long."""
    endpoint = safe(report.cluster.endpoint).removeprefix("http://")
    was_sampled = report.window_s and report.watched_s >= 1
    how = f"sampled for {duration(report.watched_s)}" if was_sampled else "sampled once"
    if not report.lock_number:
        under = (
            f" under {listing([brief(p) for p in report.prefixes])}" if any(report.prefixes) else ""
        )
        return f"No locks{under} on {endpoint}."
    counts = kinds_text(count_kinds(report))
    if not with_statuses:
        return f"{counts}, {how} on {endpoint}."
    return f"{counts}: {_status_counts(count_statuses(report))}. {how.capitalize()} on {endpoint}."


def _status_counts(counts: Counter[str]) -> str:
    return ", ".join(
        count(number, word)
        if word == status.LEADER
        else f"{number:,} {_ADJECTIVES.get(word, word)}"
        for word, number in counts.items()
    )


def live_sessions(report: Report) -> list[SessionReport]:
    """Return the keyless leases that still existed at their last sample."""
    return [session for session in report.sessions if not session.trace.is_gone]


def report_messages(report: Report, *, shows_all: bool = False) -> Iterator[Message]:
    """Yield everything that a scan says below its table, the most urgent first."""
    yield from alarm_messages(report)
    yield from _finding_messages(report, shows_all=shows_all)
    yield from _state_messages(report)
    if _is_all_clear(report):
        yield Message("OK", Tone.GOOD, _all_clear_text(report))
    if report.gone:
        resolved = listing([resolved_text(past) for past in report.gone])
        yield Message("FIXED", Tone.GOOD, f"Resolved since the last scan: {resolved}.")
    yield from map(_note, _lease_and_key_notes(report))
    yield from coverage_messages(report)


def outcome_text(report: Report) -> str:
    """Return the state of a whole report in one line: its worst finding, or why it has none."""
    findings = report.located_findings
    if findings:
        more = f" {count(len(findings) - 1, 'more finding')}." if findings[1:] else ""
        text = finding_headline(findings[0], report) + more
    elif _is_all_clear(report):
        text = f"{kinds_text(count_kinds(report))}, no findings."
    elif report.lock_number:
        accepted = f" {count(len(report.accepted), 'finding')} accepted." if report.accepted else ""
        statuses = _status_counts(count_statuses(report))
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
    """Return the message of one finding."""
    verdict = finding.verdict
    text = "\n".join([finding_text(finding, report), *cycle_lines(verdict)])
    return Message(verdict.severity.name, status.verdict_tone(verdict), text)


def _finding_messages(report: Report, *, shows_all: bool) -> Iterator[Message]:
    findings = report.located_findings
    groups = [[finding] for finding in findings] if shows_all else group_findings(findings)
    shown = groups if shows_all else groups[:MAX_MESSAGES]
    for first, *others in shown:
        message = finding_message(first, report)
        if locks := [finding.lock for finding in others if finding.lock]:
            also = f"\nAlso {finding_status(first)}: {_lock_listing(locks)}."
            message = message._replace(text=message.text + also)
        yield message
    if rest := [finding for group in groups[len(shown) :] for finding in group]:
        worst = max((finding.verdict for finding in rest), key=lambda verdict: verdict.severity)
        counts = _status_counts(Counter(map(finding_status, rest)))
        text = f"{count(len(rest), 'more finding')} ({counts}). Use --all to list them."
        yield Message(worst.severity.name, status.verdict_tone(worst), text)


def _state_messages(report: Report) -> Iterator[Message]:
    """Yield the locks that are neither findings nor known to be healthy."""
    by_reason: dict[UndeterminedReason, list[LockReport]] = {}
    for lock in report.undetermined:
        if (
            lock.verdict.undetermined_reason is not None
        ):  # otherwise it has a finding, which says more
            by_reason.setdefault(lock.verdict.undetermined_reason, []).append(lock)
    if reasons := [f"{_lock_listing(locks)}: {REASONS[why]}." for why, locks in by_reason.items()]:
        yield Message("UNKNOWN", Tone.NEUTRAL, " ".join(reasons[:MAX_LISTED]))
    for kind in (VerdictKind.SUSPECTED_LEAK, VerdictKind.EXPIRING):
        locks = [
            lock
            for lock in report.recognized_groups
            if lock.verdict.kind is kind and not (lock.has_finding or lock.verdict.accepted)
        ]
        is_in_pile_up = kind is VerdictKind.SUSPECTED_LEAK and report.group_verdicts
        if locks and not is_in_pile_up:
            first = locks[0]
            word, reason = status.lock_status(first), verdict_reason(first.verdict, first, report)
            more = number_of(locks) - 1
            also = (
                f" {count(more, 'more lock')} {'is' if more == 1 else 'are'}, too." if more else ""
            )
            warns = evidence_of(first.verdicts, WarnsAfter)
            when = f" {warns.sentence()}" if warns else ""
            yield _note(f"{_title(first)} is {word}: {reason}.{when}{also}")


def _is_all_clear(report: Report) -> bool:
    """Return whether the run was complete, and every lock has evidence that it is healthy."""
    is_partial = report.interrupted or any(gap.is_failure for gap in _etcd_gaps(report))
    if is_partial or report.findings or report.cluster.alarms or report.similar_prefixes:
        return False
    kinds = {lock.verdict.kind for lock in report.recognized_groups} | {
        c.verdict for c in report.cached
    }
    return kinds == {VerdictKind.HEALTHY}


def _all_clear_text(report: Report) -> str:
    counts, locks = count_statuses(report), report.recognized_groups
    if report.lock_number == 1 and locks:
        text = _healthy_reason(locks[0].verdict, locks[0])
        gave_up = _gave_up_sentence(locks) if counts[status.ACTIVE] else ()
        return " ".join([f"{text[0].upper()}{text[1:]}.", *gave_up])
    return " ".join(_health_sentences(counts, locks))


def _gave_up_sentence(locks: Sequence[LockReport]) -> Iterator[str]:
    if gave_up := sum(lock.activity.gave_up for lock in locks):
        yield f"{count(gave_up, 'waiter')} gave up."
    elif not any(lock.activity.has_gap for lock in locks):
        yield "No waiter gave up."


def _health_sentences(counts: Counter[str], locks: Sequence[LockReport]) -> Iterator[str]:
    if active := counts[status.ACTIVE]:
        # A lock that is gone was released, even if the watch missed the event.
        releases = sum(
            max(1, lock.activity.releases)
            for lock in locks
            if status.lock_status(lock) == status.ACTIVE
        )
        yield f"{count(active, 'lock')} released {times(releases)}."
        yield from _gave_up_sentence(locks)
    if within := counts[status.OK]:
        yield f"{count(within, 'lock')} within max_hold or the usual hold time."
    by_design = {"leader": counts[status.LEADER], "registration": counts[status.REGISTERED]}
    if kept := [count(number, noun) for noun, number in by_design.items() if number]:
        yield f"{' and '.join(kept)} with a live lease."
    if counts[status.LEADER]:
        yield _PROGRESS_HINT


def resolved_text(past: PriorFinding) -> str:
    """Name a finding of the last run that no longer holds."""
    if past.kind in SESSION_LEAKS:
        return "the session leak"
    word = status.kind_status(past.kind)
    if past.lock is None:
        return f"the {word} finding"
    if past.kind is VerdictKind.SUSPECTED_LEAK:  # the history does not say if it was blocking
        return f"the suspected leak of {name(past.lock.name, BRIEF_WIDTH)}"
    return f"{name(past.lock.name, BRIEF_WIDTH)} ({word})"


def _lease_and_key_notes(report: Report) -> Iterator[str]:
    if report.accepted:
        yield f"{count(len(report.accepted), 'finding')} accepted in lockdoctor.toml."
    is_reported = any(verdict.kind in OF_SESSIONS for verdict in report.findings)
    if not is_reported and (text := keyless_text(report)):
        yield text
    if report.unknown_groups and not report.instances:  # the cluster map counts them
        keys = sum(group.keys for group in report.unknown_groups)
        sample = brief(report.unknown_groups[0].sample)
        which = sample if keys == 1 else f"{count(keys, 'key')}, such as {sample},"
        yield f"Skipped {which} because no known lock recipe matches."


def keyless_text(report: Report) -> str | None:
    """Count the keyless leases by what is known about them; None if there are none."""
    kinds = Counter(session.verdict.kind for session in live_sessions(report))
    if not kinds:
        return None
    states = {
        VerdictKind.IDLE_SESSION: "kept alive",
        VerdictKind.EXPIRING: "expiring",
        VerdictKind.UNDETERMINED: "no keepalive seen yet",
    }
    parts = [f"{kinds[kind]:,} {state}" for kind, state in states.items() if kinds[kind]]
    if len(parts) == 1:
        parts = [states[kind] for kind in states if kinds[kind]]
    text = f"{count(kinds.total(), 'keyless lease')} in the cluster ({', '.join(parts)})."
    if kinds[VerdictKind.IDLE_SESSION] > 1:
        text += " A count that keeps growing is a session leak."
    return text


def coverage_messages(report: Report) -> Iterator[Message]:
    """Yield why a run is incomplete, what it could not read, and its notes."""
    gaps = [
        gap_text(gap).rstrip(".")
        for gap in report.coverage_gaps
        if not is_source_gap(gap)  # the holder lines report it
        if gap in _etcd_gaps(report) or gap.is_failure or gap.what is Part.HISTORY
        # A mistyped prefix ends the run on purpose.
        if not (gap.why is CoverageGapReason.NOT_ALL_READ and report.similar_prefixes)
    ]
    if report.interrupted is not None:
        yield Message(
            "PARTIAL", Tone.WARNING, f"The scan is incomplete: {safe(report.interrupted)}."
        )
    if gaps:
        more = f"; and {len(gaps) - MAX_LISTED:,} more (--details)" if gaps[MAX_LISTED:] else ""
        yield _note(f"Not scanned: {'; '.join(gaps[:MAX_LISTED])}{more}.")
    for note in report.notes:
        yield _note(note_text(note))


def _etcd_gaps(report: Report) -> list[CoverageGap]:
    """Return the parts of etcd that could not be read, other than those skipped on request."""
    return [
        gap
        for gap in report.coverage_gaps
        if gap.what not in {Part.HISTORY, Part.OWN_RUN}
        if gap.why is not CoverageGapReason.NOT_REQUESTED
        if not (gap.what is Part.KEYS_WITHOUT_LEASE and report.instances)  # the map shows these
    ]


def _note(text: str) -> Message:
    return Message("NOTE", Tone.NEUTRAL, text)
