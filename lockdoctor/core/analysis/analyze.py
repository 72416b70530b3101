"""The entry point of the analysis: turn the data of one run into its report."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from lockdoctor.core.analysis.across_runs.grace_period import (
    mark_grace_periods,
    track_blocked_holds,
)
from lockdoctor.core.analysis.across_runs.recurring import RecurringFindings, add_family_history
from lockdoctor.core.analysis.across_runs.repeated_losses import (
    list_recent_losses,
    warn_of_repeated_losses,
)
from lockdoctor.core.analysis.across_runs.resolved import FindingResolver
from lockdoctor.core.analysis.across_runs.verdict_cache import summarize_cached_locks
from lockdoctor.core.analysis.follow_up import describe_reuse, repeat_lock_facts
from lockdoctor.core.analysis.group_rules import (
    detect_duplicate_registrations,
    detect_lock_pile_ups,
)
from lockdoctor.core.analysis.leaders import add_missing_leaders, track_ownerships
from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.analysis.queued_sessions import find_queued_sessions
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.analysis.session_analysis import SessionAnalysis, analyze_keyless_leases
from lockdoctor.core.analysis.shared_sessions import recall_sharing
from lockdoctor.core.analysis.unleased_locks import note_lock_names
from lockdoctor.core.analysis.unmatched_tables import find_unmatched_tables
from lockdoctor.core.evidence.cluster_changes import OwnershipPeriod, find_cluster_changes
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.inference.lease_origin import decode_lease_origin, group_by_origin
from lockdoctor.core.inference.sessions import find_previous_count
from lockdoctor.core.locks.leases import LeaseId, NoSampleReason
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Hold, Kind
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import BlockedHold, PriorFinding
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.cluster_map import Instance, build_cluster_map
from lockdoctor.core.report.duplicate_candidates import find_repeated_values
from lockdoctor.core.report.findings import (
    CachedLocks,
    LockReport,
    SessionWaits,
    expand_locks,
    rank_lock,
)
from lockdoctor.core.report.notes import (
    CycleNote,
    RetryCycleNote,
    find_shared_names,
    find_unapplied_kinds,
)
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.deadlock_rules import (
    analyze_waits,
    note_awaited_readers,
    note_retrying_jobs,
    unify_foreign_holder_verdicts,
)
from lockdoctor.core.rules.program_facts import add_program_facts, find_locks_that_leak_sessions
from lockdoctor.core.rules.renewal_evidence import is_renewed
from lockdoctor.core.rules.session_growth import is_rise_without_grants
from lockdoctor.core.rules.session_rules import report_session


class _LockAnalysis(NamedTuple):
    """The verdicts on the locks under all prefixes."""

    reports: list[LockReport]
    blocking: list[BlockedLock]
    session_waits: SessionWaits
    blocked_holds: dict[Hold, BlockedHold]
    notes: list[CycleNote | RetryCycleNote]
    group_verdicts: list[Verdict]
    ownerships: tuple[OwnershipPeriod, ...]
    losses: list[PriorFinding]
    """The lost locks that count toward an alert; empty except in `check` and `serve`."""
    unknown_short_holds: tuple[PastHold, ...]


def analyze(data: ScanData) -> Report:
    """Derive all verdicts from the data of one run. Does no I/O and does not read the clock."""
    analyzers = {prefix.prefix: PrefixAnalyzer(data, prefix) for prefix in data.prefixes}
    sessions = analyze_keyless_leases(data, analyzers.values())
    session_leaks = find_locks_that_leak_sessions(sessions.contexts, data.prior_runs)
    locks = _analyze_locks(data, analyzers)
    gaps = [*data.coverage_gaps, *_report_unread_leases(data.unread)]
    gaps += (gap for analyzer in analyzers.values() for gap in analyzer.list_coverage_gaps())
    reports = add_program_facts(locks.reports, session_leaks, data.policy)
    reports = (add_family_history(report, data.ended_at) for report in reports)
    ranked = sorted(repeat_lock_facts(reports, data.prior_runs.follow_up), key=rank_lock)
    locks = locks._replace(reports=recall_sharing(ranked, data.prior_runs.shared))
    return _build_report(data, locks, sessions, gaps)


def _analyze_locks(data: ScanData, analyzers: Mapping[bytes, PrefixAnalyzer]) -> _LockAnalysis:
    """Analyze each lock on its own, then apply the rules that span several locks."""
    per_lock = [report for analyzer in analyzers.values() for report in analyzer.analyze_locks()]
    # A follow-up ends within seconds, so any wait for a busy lock could last for all of it.
    spans_s = (
        prefix.latest.asked_at - min(prefix.first.answered_at, data.followed_since)
        for prefix in data.prefixes
    )
    compared_s = min(spans_s, default=0.0)
    queued = find_queued_sessions(per_lock, data)
    waits = analyze_waits(
        per_lock,
        queued,
        data.policy,
        window_s=data.window_s,
        compared_s=compared_s,
        outside=data.outside_queues,
        critical_for=data.prior_runs.critical_for if data.policy.is_alerting else None,
    )
    reports = note_awaited_readers(waits.reports, data.awaited_readers)
    reports = unify_foreign_holder_verdicts(reports)
    blocked_holds = track_blocked_holds(reports, waits.blockers, data)
    reports = list(mark_grace_periods(reports, blocked_holds, data))
    losses = list_recent_losses(reports, data) if data.policy.is_alerting else []
    if losses:
        reports = list(warn_of_repeated_losses(reports, losses, data))
    pile_ups, reports = detect_lock_pile_ups(reports, data)
    periods = tuple(track_ownerships(data).values())
    return _LockAnalysis(
        reports=list(add_missing_leaders(reports, data, periods)),
        blocking=waits.blocking,
        session_waits=waits.session_waits,
        blocked_holds=blocked_holds,
        notes=[*waits.notes, *note_retrying_jobs(waits, data.policy)],
        group_verdicts=[*pile_ups, *detect_duplicate_registrations(reports, data)],
        ownerships=periods,
        losses=losses,
        unknown_short_holds=tuple(
            past
            for analyzer in analyzers.values()
            for past in analyzer.context_builder.short_holds.list_holds_to_store()
        ),
    )


def _build_report(
    data: ScanData, locks: _LockAnalysis, sessions: SessionAnalysis, gaps: list[CoverageGap]
) -> Report:
    """Assemble the report, and compare its findings with those of the previous run."""
    recurring = RecurringFindings(data.prior_runs, data.ended_at)
    members = data.cluster.members
    live = [session for session in sessions.contexts if not session.trace.is_gone]
    renewed_traces = (session.trace for session in live if is_renewed(session.trace))
    resolver = FindingResolver(locks.reports, [*sessions.verdicts, *locks.group_verdicts], data)
    expiring_waiters = recurring.follow_expiring_waiters(locks.reports)
    last_waiters = (
        PriorFinding(kind=VerdictKind.BLOCKED_QUEUE, lock=report.lock.id, since_at=at, runs=1)
        for report in locks.reports
        if (at := report.last_waiter_at) and (report.max_hold_s or report.leak)
    )
    previous_count = find_previous_count(
        data.prior_runs.keyless_counts, data.sessions.first_count, data.ended_at
    )
    if previous_count and is_rise_without_grants(previous_count, live, data.prior_runs):
        previous_count = None
    return Report(
        started_at=data.started_at,
        watched_s=data.watched_s,
        window_s=data.window_s,
        lookups=data.lookups,
        interrupted=data.interrupted,
        cluster=data.cluster,
        prefixes=tuple(prefix.prefix for prefix in data.prefixes),
        lock_groups=tuple(map(recurring.add_durations, locks.reports)),
        blocking=tuple(locks.blocking),
        session_waits=locks.session_waits,
        group_verdicts=tuple(map(recurring.add_duration, locks.group_verdicts)),
        cached=tuple(_summarize_skipped_locks(data)),
        lease_count=len(data.sessions.listed) if data.sessions.was_listed else None,
        sessions=tuple(
            report_session(
                session,
                decode_lease_origin(session.trace.lease_id, members, data.ended_at),
                data.prior_runs.gave_up_on.get(session.trace.lease_id),
            )
            for session in live
        ),
        session_groups=group_by_origin(renewed_traces, members, data.ended_at),
        session_verdicts=tuple(map(recurring.add_duration, sessions.verdicts)),
        session_facts=sessions.facts,
        previous_keyless_count=previous_count,
        coverage_gaps=tuple(gaps),
        instances=_map_cluster(data, locks.reports),
        ownerships=locks.ownerships,
        changes=find_cluster_changes(locks.ownerships, data.disruptions, data.ended_at),
        is_history_empty=data.prior_runs.is_history_empty,
        is_address_reused=data.prior_runs.is_address_reused,
        past_runs=data.loaded_prior_runs.runs if data.loaded_prior_runs else None,
        unknown_short_holds=locks.unknown_short_holds,
        ended_holds={
            past.hold: past
            for record in data.prior_runs.records.values()
            for past in record.reported
        },
        keys=(
            *data.current_keys,
            *(key for key, _ in (data.cached.skipped if data.cached else ())),
        ),
        seen_holders=data.current_holders,
        seen_processes=data.seen_processes,
        exited_leases=data.exited_leases,
        pending=(
            *locks.losses,
            *expiring_waiters,
            *last_waiters,
            *sessions.pending,
            *resolver.pending,
        ),
        blocked_holds=locks.blocked_holds,
        resolved=tuple(resolver.resolved),
        freed=tuple(resolver.find_freed_holds()),
        notes=(
            *describe_reuse(locks.reports, sessions.verdicts, data),
            *locks.notes,
            *data.policy.warnings,
            *find_unmatched_tables(_list_lock_names(data, locks.reports), data.policy),
            *find_shared_names(locks.reports),
            *note_lock_names((last for _, last in data.locks.values()), data.policy),
            *(() if data.policy.is_alerting else find_repeated_values(locks.reports)),
            *find_unapplied_kinds(expand_locks(locks.reports), data.policy),
        ),
    )


def _list_lock_names(data: ScanData, reports: Iterable[LockReport]) -> Iterator[bytes]:
    """Yield the names of all locks that the run saw, including ignored and cached ones."""
    yield from (lock.name for lock in expand_locks(reports))
    for _, locks in data.locks.values():
        yield from (lock.name for lock in locks if lock.kind is Kind.IGNORE)
    # Only Go's locks are cached, and their keys are `<lock name>/<ID>`.
    for key, _ in data.cached.skipped if data.cached else ():
        yield key.key.rpartition(b"/")[0]


def _map_cluster(data: ScanData, reports: Iterable[LockReport]) -> tuple[Instance, ...]:
    """Build the cluster map; empty unless the run scanned the whole cluster without the cache."""
    # `data.locks` is keyed by scanned prefix; "" and "/" stand for the whole cluster.
    if data.cached is not None or not data.locks.keys() & WHOLE_CLUSTER_PREFIXES:
        return ()
    locks = (lock for _, last in data.locks.values() for lock in last)
    # The data keys that were only counted, not kept, per top-level directory.
    plain_key_counts = sum(
        (Counter(prefix.latest.plain_counts) for prefix in data.prefixes), Counter[bytes]()
    )
    return build_cluster_map(
        reports, locks, plain_key_counts, data.policy.recipes, data.previous_leaders
    )


def _summarize_skipped_locks(data: ScanData) -> Iterator[CachedLocks]:
    """Summarize, per prefix, the locks that the run skipped because their verdict is cached."""
    skipped = data.cached.skipped if data.cached else ()
    if not skipped:
        return
    for prefix in data.prefixes:
        # Each entry is a pair of the holder's key and its cached verdict.
        locks = [lock for lock in skipped if lock[0].key.startswith(prefix.prefix)]
        term, now = data.cluster.raft_term, prefix.latest.asked_at
        yield from summarize_cached_locks(prefix.prefix, locks, data.policy, term, now)


def _report_unread_leases(unread: Mapping[LeaseId, NoSampleReason | str]) -> Iterator[CoverageGap]:
    """Yield one coverage gap per reason that leases could not be sampled, most common first."""
    for reason, count in Counter(unread.values()).most_common():
        yield CoverageGap(what=Part.LEASES, count=count, why=reason, is_failure=True)
