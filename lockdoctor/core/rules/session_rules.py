"""The rules for keyless leases: sessions left open after a lock was released or given up."""

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.keys import (
    AbandonedSessions,
    Keyless,
    ReplacedSessions,
    SessionsGrew,
    SessionsIdle,
)
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.evidence.processes import CreatorPlace, OpenerEnded
from lockdoctor.core.evidence.renewals import LeaseEnded
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.inference.lease_origin import LeaseOrigin
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS, choose_earlier_count
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeylessCount, PriorRuns
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Remedy,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
)
from lockdoctor.core.report.findings import SessionReport
from lockdoctor.core.rules.program_facts import find_locks_that_leak_sessions
from lockdoctor.core.rules.renewal_evidence import (
    describe_missing_renewal,
    describe_renewals,
    explain_unconfirmed_increases,
    explain_unproven_renewals,
    is_renewed,
)
from lockdoctor.core.rules.session_context import ScanWindow, SessionContext
from lockdoctor.core.rules.session_growth import (
    count_unproven,
    is_rise_without_grants,
    measure_growth,
)

MAX_LISTED_CAUSES = 3
"""
How many code locations, or lock names, a piece of evidence lists. The most frequent come first.
"""


def build_leases_verdict(
    kind: VerdictKind,
    leases: Iterable[LeaseId],
    evidence: Sequence[Evidence],
    remedy: Advice,
    confidence: Confidence = Confidence.PROVEN,
) -> Verdict:
    """Build a warning about a group of leases. The first piece of evidence is its reason."""
    return Verdict(
        kind=kind,
        severity=Severity.WARNING,
        confidence=confidence,
        leases=tuple(sorted(leases)),
        reason=evidence[0],
        evidence=tuple(evidence),
        remedy=remedy,
    )


def summarize_exited_creators(
    leases: Iterable[LeaseId], creators: Mapping[LeaseId, SessionCreator]
) -> Iterator[OpenerEnded]:
    """Yield, per process, the sessions among `leases` whose creating goroutine has exited."""
    if not creators:  # fast path: most runs have no profiles, and this is called for every lock
        return
    by_process: dict[str, list[SessionCreator]] = defaultdict(list)
    for lease in leases:
        if (creator := creators.get(lease)) and creator.has_ended:
            by_process[creator.process].append(creator)
    for process, ended in sorted(by_process.items()):
        # Group the sessions by where their creating goroutine was last seen.
        places = Counter(creator.frames[0] for creator in ended if creator.frames)
        yield OpenerEnded(
            process=process,
            sessions=len(ended),
            openers=tuple(
                CreatorPlace(frame.function, frame.place, count)
                for frame, count in places.most_common(MAX_LISTED_CAUSES)
            ),
        )


def report_session(
    context: SessionContext, origin: LeaseOrigin | None = None, waited_for: bytes | None = None
) -> SessionReport:
    """
    Classify a single keyless lease. This is never a finding, because it may be in a pool.

    Args:
        waited_for: The lock that it gave up on, if only the history still shows that.
    """
    return SessionReport(
        trace=context.trace,
        verdict=_classify_session(context),
        is_new=context.is_new,
        was_in_use=not context.is_unused,
        gave_up=context.gave_up,
        gave_up_on=context.gave_up_on or waited_for,
        is_abandoned=context.is_left_open,
        origin=origin,
    )


def analyze_sessions(
    contexts: Sequence[SessionContext],
    thresholds: Thresholds,
    window: ScanWindow,
    prior_runs: PriorRuns = NO_PRIOR_RUNS,
    creators: Mapping[LeaseId, SessionCreator] = frozendict(),
) -> Iterator[Verdict]:
    """
    Analyze all keyless leases together, and yield the session leaks among them.

    Growth is measured in new leases, not in how many are keyless at some moment, because pooled
    sessions gain and lose keys all the time. Growth never proves a leak, because a service that is
    scaling up also adds sessions. So its confidence is at most LIKELY.
    """
    growth_verdicts = list(_detect_growth(contexts, thresholds.pile_up, window, prior_runs))
    verdicts = list(_add_orphaned_sessions(growth_verdicts, contexts, creators))
    if thresholds.max_idle_session_s is not None:  # an explicit limit replaces the pile-up rule
        verdicts += _detect_idle_past_limit(contexts, thresholds.max_idle_session_s)
    elif not verdicts or verdicts[0].confidence is Confidence.POSSIBLE:
        # A pile-up replaces a leak that is only possible.
        verdicts = list(_detect_pile_up(contexts, thresholds.pile_up)) or verdicts
    if verdicts:
        first, *others = verdicts
        # Only the first verdict states the leak's size and rate, so that a report quotes one count.
        yield _add_counts(first, contexts, window, prior_runs)
        yield from others


def _detect_pile_up(contexts: Iterable[SessionContext], min_sessions: int) -> Iterator[Verdict]:
    """
    Report many idle sessions, even without growth: a leak that stopped, or a large pool.

    A session is idle if its lease was renewed while keyless, and is still kept alive. Sessions that
    the run saw in use do not count.
    """
    unused = (context for context in contexts if context.is_unused)
    idle = sorted(context.trace.lease_id for context in unused if context.is_idle)
    if len(idle) >= min_sessions:
        yield Verdict(
            kind=VerdictKind.SESSION_PILE_UP,
            severity=Severity.WARNING,
            confidence=Confidence.POSSIBLE,
            leases=tuple(idle),
            reason=Keyless(),  # `_add_counts` replaces it
            evidence=(),
            remedy=Advice.CLOSE_SESSIONS_UNLESS_POOLED,
        )


def _add_counts(
    verdict: Verdict, contexts: Sequence[SessionContext], window: ScanWindow, prior_runs: PriorRuns
) -> Verdict:
    """Add the current count of keyless leases to a verdict, and an earlier one to compare with."""
    live = [context for context in contexts if not context.trace.is_gone]
    ended_at = window.started_at + window.watched_s
    now = KeylessCount(window.last_counted_at or ended_at, len(live))
    first_counts = (
        KeylessCount(run.started_at + first[0], first[1])
        for run in prior_runs.recent
        if run.facts.sessions and (first := run.facts.sessions.first_count)
    )
    counts = sorted(
        [*prior_runs.keyless_counts, *first_counts, *filter(None, [window.first_count])]
    )
    growth = next((fact for fact in verdict.evidence if isinstance(fact, SessionsGrew)), None)
    before = choose_earlier_count(counts, now, ended_at - growth.watched_s if growth else None)
    added, over_s = now.leases - before.leases, now.at - before.at
    has_grown = added >= MIN_NEW_SESSIONS and not is_rise_without_grants(before, live, prior_runs)
    leak = SessionLeak(
        count=now.leases,
        before=before.leases,
        over_s=over_s,
        rate_per_s=added / over_s if has_grown else 0.0,
        locks=find_locks_that_leak_sessions(contexts, prior_runs)[:MAX_LISTED_CAUSES],
        is_partial=window.last_counted_at is None,
    )
    evidence = (
        replace(growth, before=leak.before, after=leak.count) if growth and fact is growth else fact
        for fact in verdict.evidence
    )
    return replace(verdict, reason=leak, evidence=(*evidence, leak))


def _detect_growth(
    contexts: Sequence[SessionContext], min_pile_up: int, window: ScanWindow, prior_runs: PriorRuns
) -> Iterator[Verdict]:
    """
    Report a session leak if keyless sessions grew across runs or during this one.

    Even without growth, a new session is reported if it is kept alive after it gave up on a lock,
    or after its key was moved to another lease. That also happens while a service starts, so a few
    such sessions are only a possible leak.
    """
    growth = measure_growth(contexts, window, prior_runs)
    left_open = {
        context.trace.lease_id
        for context in contexts
        if context.is_left_open and is_renewed(context.trace)
    }
    left_open_evidence = tuple(_explain_left_open(contexts, left_open))
    if growth:
        # Unlike a full scan, a follow-up scan does not wait for the keepalives of the newest
        # sessions. Count those sessions too, so that both scans report the same severity.
        is_follow_up = prior_runs.follow_up.is_session_verdict_final
        unproven = count_unproven(growth, contexts, prior_runs) if is_follow_up else 0
        is_pile_up = len(growth.leases) + unproven >= min_pile_up
        grew = SessionsGrew(
            before=0,  # `_add_counts` sets both counts
            after=0,
            watched_s=window.started_at + window.watched_s - growth.since_at,
            steps=growth.steps,
            new=len(growth.leases),
            ended=growth.ended,
            over_runs=growth.is_over_runs,
        )
        yield Verdict(
            kind=VerdictKind.SESSION_PILE_UP if is_pile_up else VerdictKind.LEAKED_SESSION,
            severity=Severity.CRITICAL if is_pile_up else Severity.WARNING,
            confidence=Confidence.LIKELY,
            leases=tuple(sorted(growth.leases | left_open)),
            reason=grew,
            evidence=(grew, *left_open_evidence),
            remedy=Advice.CLOSE_SESSIONS_UNLESS_SCALED_UP,
        )
    elif left_open:
        confidence = (
            Confidence.LIKELY if len(left_open) >= MIN_NEW_SESSIONS else Confidence.POSSIBLE
        )
        remedy = Advice.CLOSE_SESSIONS_UNLESS_POOLED
        yield build_leases_verdict(
            VerdictKind.LEAKED_SESSION, left_open, left_open_evidence, remedy, confidence
        )


def _explain_left_open(
    contexts: Iterable[SessionContext], left_open: Container[LeaseId]
) -> Iterator[Evidence]:
    """Yield how the sessions that were left open lost their keys: by giving up, or by a rewrite."""
    by_gave_up = Counter(
        context.gave_up_on is not None
        for context in contexts
        if context.trace.lease_id in left_open
    )
    if by_gave_up[True]:
        yield AbandonedSessions(by_gave_up[True])
    if by_gave_up[False]:  # their key was rewritten with another lease
        yield ReplacedSessions(by_gave_up[False])


def _add_orphaned_sessions(
    growth_verdicts: Sequence[Verdict],
    contexts: Iterable[SessionContext],
    creators: Mapping[LeaseId, SessionCreator],
) -> Iterator[Verdict]:
    """
    Yield the growth verdicts, extended by the sessions whose creating goroutine has exited.

    Sessions from several exited goroutines are a likely leak even without growth. Sessions from a
    single goroutine are not, because programs often create their sessions once at startup and keep
    them.

    A session that existed before this run and had a key during it is in use, so it does not count.
    """
    idle = (context for context in contexts if context.is_unused)
    kept_alive = [context.trace.lease_id for context in idle if is_renewed(context.trace)]
    orphaned = {lease for lease in kept_alive if lease in creators and creators[lease].has_ended}
    exited_goroutines = {
        (creators[lease].process, creators[lease].goroutine_id) for lease in orphaned
    }
    if len(exited_goroutines) < MIN_NEW_SESSIONS:  # too few for a leak: only add them as evidence
        yield from (
            verdict.with_evidence(*summarize_exited_creators(verdict.leases, creators))
            for verdict in growth_verdicts
        )
        return
    leases = tuple(sorted(orphaned.union(*(verdict.leases for verdict in growth_verdicts))))
    evidence = tuple(summarize_exited_creators(leases, creators))
    if growth_verdicts:
        verdict = replace(growth_verdicts[0], leases=leases, confidence=Confidence.LIKELY)
        yield verdict.with_evidence(*evidence)
    else:
        remedy = Advice.CLOSE_SESSIONS_UNLESS_KEPT
        yield build_leases_verdict(
            VerdictKind.LEAKED_SESSION, leases, evidence, remedy, Confidence.LIKELY
        )


def _detect_idle_past_limit(
    contexts: Iterable[SessionContext], limit_s: float
) -> Iterator[Verdict]:
    """Report sessions that are kept alive and have been keyless for at least `limit_s`."""
    idle_s = {
        context.trace.lease_id: context.keyless_s
        for context in contexts
        if context.keyless_s >= limit_s and is_renewed(context.trace)
    }
    if idle_s:
        idle = SessionsIdle(len(idle_s), max(idle_s.values()), limit_s)
        yield build_leases_verdict(
            VerdictKind.LEAKED_SESSION, idle_s, [idle], Advice.CLOSE_SESSIONS
        )


def _classify_session(context: SessionContext) -> Verdict:
    """Classify one keyless lease as idle, expiring or undetermined, always with severity OK."""
    trace = context.trace
    kind, confidence = VerdictKind.UNDETERMINED, Confidence.UNDETERMINED
    remedy: Remedy
    reason: Evidence | UndeterminedReason
    evidence: list[Evidence] = [Keyless()]
    if trace.is_gone:
        kind, confidence = VerdictKind.EXPIRING, Confidence.PROVEN
        remedy = Advice.NOTHING_TO_DO_LEASE_ENDED
        evidence.append(reason := LeaseEnded())
    elif is_renewed(trace):
        kind, confidence = VerdictKind.IDLE_SESSION, Confidence.PROVEN
        remedy = Advice.NOTHING_TO_DO_FOR_ONE
        evidence.append(reason := describe_renewals(trace))
    elif trace.last and is_overdue(trace):
        kind, confidence = VerdictKind.EXPIRING, Confidence.LIKELY
        remedy = Advice.NOTHING_TO_DO_EXPIRES
        evidence.append(reason := describe_missing_renewal(trace, trace.last.granted_ttl_s))
    else:
        reason, explanation, remedy = explain_unproven_renewals(trace, context.needed_window_s)
        evidence += explanation
    # Mention any TTL increases that did not count as keepalives, as a new etcd leader may explain
    # them.
    change = explain_unconfirmed_increases(trace)
    if change and change not in evidence:
        evidence.append(change)
    return Verdict(
        kind=kind,
        severity=Severity.OK,
        confidence=confidence,
        leases=(trace.lease_id,),
        reason=reason,
        evidence=tuple(evidence),
        remedy=remedy,
    )


def find_replaced_leases(
    keys: Iterable[LockKey], events: Sequence[WatchEvent]
) -> Mapping[LeaseId, float]:
    """
    Find the leases whose last key was rewritten with another lease, and when that happened.

    Their clients may still be keeping these leases alive, although nothing uses them.

    Args:
        keys: The keys in a snapshot.
        events: The watch events that followed that snapshot.
    """
    # Fast path: no key was rewritten. A key's version is 1 when it is created.
    if not any(isinstance(event, KeyPut) and event.key.version > 1 for event in events):
        return {}
    lease_by_key = {key.key: key.lease_id for key in keys}
    key_counts = Counter(lease_by_key.values())  # the number of keys on each lease
    replaced: dict[LeaseId, float] = {}
    for event in events:
        if isinstance(event, KeyDeleted):
            key_counts[lease_by_key.pop(event.key, NO_LEASE)] -= 1
        elif isinstance(event, KeyPut):
            old_lease, new_lease = lease_by_key.get(event.key.key, NO_LEASE), event.key.lease_id
            lease_by_key[event.key.key] = new_lease
            key_counts[new_lease] += 1
            key_counts[old_lease] -= 1
            replaced.pop(new_lease, None)  # that lease has a key again
            if (
                NO_LEASE not in {old_lease, new_lease}
                and old_lease != new_lease
                and not key_counts[old_lease]
            ):
                replaced[old_lease] = event.seen_at
    return replaced
