"""Build the RunRecord: the part of a run that the history stores for later runs."""

import math
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.recurring import identify_finding
from lockdoctor.core.analysis.across_runs.verdict_cache import select_cacheable_locks
from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.evidence.cluster_changes import merge_ownerships
from lockdoctor.core.evidence.processes import CreatorPlace
from lockdoctor.core.evidence.queue import HoldExpired, LossSeenBefore
from lockdoctor.core.inference.hold_end import MAX_BRIEF_HOLD_S
from lockdoctor.core.inference.holds import HoldTimes, hold_age_bounds
from lockdoctor.core.inference.queue_activity import WatchedEnd
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, KeySnapshot, Kind, Lock, Seniority
from lockdoctor.core.model.cached_verdicts import CacheUpdate
from lockdoctor.core.model.hold_lengths import MAX_WATCH_JITTER_S, PastHold
from lockdoctor.core.model.prior_runs import PriorRuns, RevisionTime, merge_sightings
from lockdoctor.core.model.run_record import FindingSeen, HoldSeen, ListedLeases, RunRecord
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.outlier_rules import is_past_warning_age, select_reporting_policy

MAX_UNCONFIRMED_S = 10.0
"""How long after the last read of etcd's revision the time of a watch event is still trusted."""


def build_run_record(data: ScanData, report: Report, command: str, judged_by: str) -> RunRecord:
    """Build the record that the history stores for this run."""
    listed = _summarize_leases(data, report)
    # With its first term, the next run would date an election during this run after its end.
    last_terms = (prefix.latest.raft_term for prefix in data.prefixes)
    return RunRecord(
        command=command,
        judged_by=judged_by,
        started_at=data.started_at,
        ended_at=data.ended_at,
        cluster_id=data.cluster.cluster_id,
        prefixes=report.prefixes,
        raft_term=max([data.cluster.raft_term, *last_terms]),
        revision_times=tuple(list_revision_times(data.prefixes)),
        severity=report.severity,
        endpoint=data.cluster.endpoint,
        probes=data.probes,
        holds=tuple(_list_holds(data, report)),
        ended=(*list_ended_holds(data, report.lock_groups), *report.unknown_short_holds),
        blocking_since=dict(_find_blocking_holds(data, report)),
        blocked_holds=report.blocked_holds,
        reported=list_reported_holds(report) | data.prior_runs.reported,
        once_leased=data.once_leased,
        samples={lease_id: data.get_own_samples(lease_id) for lease_id in data.samples},
        reused_leases=data.sessions.at_start.intersection(
            event.key.lease_id
            for prefix in data.prefixes
            for event in prefix.events
            if isinstance(event, KeyPut)
        ),
        ownerships=tuple(merge_ownerships(data.prior_runs.ownerships, report.ownerships).values()),
        disruptions=data.disruptions,
        progress=data.last_progress,
        # For each profiled process, the places where goroutines that have since exited created
        # sessions, and how many they created (`site.ended`).
        creators={
            process.name: [
                CreatorPlace(site.frame.function, site.frame.place, site.ended)
                for site in process.creators
                if site.frame and site.ended
            ]
            for process in report.processes
            if process.profiles
        },
        findings=tuple(_list_own_findings(report)),
        pending=report.pending,
        sessions=len(report.sessions) if listed else None,
        listed=listed,
        cached=_build_cache_update(data, report),
    )


def list_reported_holds(report: Report) -> frozenset[Hold]:
    """Return the holds that have reached the point at which `check` warns."""
    locks = expand_locks(lock for lock in report.lock_groups if lock.is_reported)
    return frozenset(lock.holder.hold for lock in locks if lock.holder)


def list_ended_holds(data: ScanData, groups: Iterable[LockReport]) -> Iterator[PastHold]:
    """Yield the holds of these locks and elections that the watch saw end."""
    first_reads = {prefix.prefix: prefix.first for prefix in data.prefixes}
    for group in groups:
        for ended in group.activity.ended if group.lock.kind in CONTENDED_KINDS else ():
            at_least_s, at_most_s = _bound_length(ended, first_reads[group.prefix], data.prior_runs)
            delay_s = _find_possible_delay_s(ended, data)
            at_least_s = max(0.0, at_least_s - delay_s)
            yield PastHold(
                lock=group.lock.id,
                hold=ended.key.hold,
                ending=ended.how.ending,
                ended_at=ended.seen_at,
                at_least_s=at_least_s,
                at_most_s=at_most_s,
                watch_revision=ended.revision,
                was_reported=_was_reported(ended, at_least_s, delay_s, group.lock, data),
            )


def _find_possible_delay_s(ended: WatchedEnd, data: ScanData) -> float:
    """
    Return how long before its event a hold may have ended; 0 unless the scan had stalled.

    Events are timed on arrival. If this process was suspended for a minute, a hold of a second that
    ended meanwhile would seem to have lasted that minute, and would be stored as a leak.
    """
    unconfirmed_s = ended.seen_at - data.find_last_time_before(ended.revision)
    # It is infinite in a run without interim reports, which makes no such reads.
    return unconfirmed_s if MAX_UNCONFIRMED_S < unconfirmed_s < math.inf else 0.0


def _was_reported(
    ended: WatchedEnd, held_s: float, delay_s: float, lock: Lock, data: ScanData
) -> bool:
    """
    Return whether an ended hold lasted long enough for `check` to warn.

    This can be true even if the hold ended before any report warned about it.
    """
    prior_runs, hold = data.prior_runs, ended.key.hold
    if hold in prior_runs.reported:
        return True
    if lock.kind is not Kind.LOCK or not lock.queue_is_whole:
        return False
    record = prior_runs.records.get(lock.id)
    usual_max_s = record.usual_max_s if record else 0.0
    blocking_since = prior_runs.blocking_since.get(hold, ended.seen_at)
    # Skip the expensive trace for very brief holds. A pooled session can have thousands of them.
    trace = data.traces.get(ended.key.lease_id) if held_s > MAX_BRIEF_HOLD_S else None
    is_kept_alive = trace is not None and trace.renewals_since(ended.seen_at - held_s) > 0
    return is_past_warning_age(
        select_reporting_policy(data.policy, held_s, usual_max_s).thresholds_for(lock.name),
        kept_alive_s=held_s if is_kept_alive else 0.0,
        blocking_s=max(ended.blocked_s, ended.seen_at - blocking_since) - delay_s,
        usual_max_s=usual_max_s,
    )


def _bound_length(
    ended: WatchedEnd, first: KeySnapshot, prior_runs: PriorRuns
) -> tuple[float, float | None]:
    """Return the minimum and maximum possible length of a hold that the watch saw end."""
    if ended.held_s is not None:
        return max(0.0, ended.held_s - MAX_WATCH_JITTER_S), ended.held_s + MAX_WATCH_JITTER_S
    times = HoldTimes(
        hold=ended.key.hold,
        first_asked_at=first.asked_at,
        first_answered_at=first.answered_at,
        last_asked_at=ended.seen_at - MAX_WATCH_JITTER_S,
        last_answered_at=ended.seen_at,
        held_throughout=True,
        can_wait=True,
    )
    return hold_age_bounds(times, prior_runs)


def _find_blocking_holds(data: ScanData, report: Report) -> Iterator[tuple[Hold, float]]:
    """Yield each hold that has blocked waiters, with the time when it first did."""
    for group in report.lock_groups:
        # If a hold ended during the run, the waiters that gave up may have been blocked by that
        # hold instead of the current one.
        is_about_current_hold = (
            group.lock.waiters or group.blocking_for_s or not group.activity.ends
        )
        if group.lock.kind is Kind.LOCK and group.is_blocking and is_about_current_hold:
            since_at = data.ended_at - group.blocking_for_s
            yield from (
                (lock.holder.hold, since_at) for lock in expand_locks([group]) if lock.holder
            )


def _build_cache_update(data: ScanData, report: Report) -> CacheUpdate | None:
    """Return the update to the verdict cache; None if the run does not use the cache."""
    if data.cached is None:
        return None
    return replace(data.cached, added=select_cacheable_locks(data, report.lock_groups))


def _list_own_findings(report: Report) -> Iterator[FindingSeen]:
    """Yield this run's findings, accepted or not, except lost locks repeated from earlier runs."""
    for verdict, lock in (*report.located_findings, *report.accepted):
        if first_evidence([verdict], LossSeenBefore) is None:
            loss = first_evidence([verdict], HoldExpired)
            yield identify_finding(verdict, lock)._replace(
                is_accepted=verdict.accepted is not None, at=loss.seen_at if loss else None
            )


def list_revision_times(prefixes: Iterable[PrefixData]) -> Iterator[RevisionTime]:
    """Yield the revision and times of each key snapshot of this run."""
    for prefix in prefixes:
        was_read_once = prefix.latest is prefix.first
        for read in (prefix.first,) if was_read_once else (prefix.first, prefix.latest):
            yield RevisionTime(
                asked_at=read.asked_at, answered_at=read.answered_at, revision=read.revision
            )


def _list_holds(data: ScanData, report: Report) -> Iterator[HoldSeen]:
    """Yield every key in the run's snapshots, with its times refined by the watch."""
    # When the watch saw each key become the holder, and when it saw each key join its queue.
    began = {
        hold: beginning.seen_at
        for group in report.lock_groups
        for hold, beginning in group.activity.began.items()
        if group.lock.seniority is Seniority.NONE
    }
    # If hand-made keys may form a queue, the oldest key may have waited before it held the lock. So
    # use the hold's computed age, which excludes the wait, instead of the key's creation time.
    queue_ages_s = {
        group.lock.holder.hold: group.held_s
        for group in report.lock_groups
        if group.lock.seniority is Seniority.OLDEST and group.lock.holder and not group.equivalents
    }
    created = {
        hold: at for group in report.lock_groups for hold, at in group.activity.joined_at.items()
    }
    max_ages_s = {
        group.lock.holder.hold: group.age.at_most_s
        for group in report.lock_groups
        if group.lock.holder and group.age
        if group.activity.began or group.lock.holder.hold in queue_ages_s
    }
    for seen in _merge_snapshot_holds(data):
        # Record the last time at which the hold had not begun yet. Otherwise the next interval of a
        # continuous scan would only know that the hold began at some time in this interval.
        if (max_age_s := max_ages_s.get(seen.hold)) is not None:
            seen = replace(seen, waited_until_at=seen.last_asked_at - max_age_s)  # noqa: PLW2901
        began_at, created_at = began.get(seen.hold), created.get(seen.hold)
        if seen.hold in queue_ages_s:
            began_at = seen.last_asked_at - queue_ages_s[seen.hold]
        if began_at is None and created_at is None:
            yield seen
            continue
        times = (at for at in (began_at, created_at, seen.first_answered_at) if at is not None)
        # `first_answered_at` is when the key was first seen, and `held_first_answered_at` is when
        # it was first seen as the holder.
        held_at = seen.held_first_answered_at if began_at is None else began_at
        yield replace(seen, first_answered_at=min(times), held_first_answered_at=held_at)


def _merge_snapshot_holds(data: ScanData) -> Iterator[HoldSeen]:
    """Yield each key in the first or last snapshot once, merging its times if it is in both."""
    for prefix in data.prefixes:
        first, last = data.locks[prefix.prefix]
        first_holds = (
            {}
            if last is first  # the keys were read only once
            else {seen.hold: seen for seen in _list_snapshot_holds(prefix.first, first)}
        )
        for seen in _list_snapshot_holds(prefix.latest, last):
            first_seen = first_holds.pop(seen.hold, None)
            yield seen if first_seen is None else merge_sightings(seen, first_seen)
        yield from first_holds.values()


def _list_snapshot_holds(snapshot: KeySnapshot, locks: Iterable[Lock]) -> Iterator[HoldSeen]:
    """Yield a HoldSeen for each holder and waiter in one snapshot."""
    for lock in locks:
        is_later = lock.seniority is Seniority.LATER
        waiting = {key.key for key in (lock.keys if is_later else lock.waiters)}
        for key in lock.contenders:  # a foreign holder is recorded with its own lock
            yield HoldSeen(
                hold=key.hold,
                mod_revision=key.mod_revision,
                lease_id=key.lease_id,
                lock=lock.id,
                first_answered_at=snapshot.answered_at,
                last_asked_at=snapshot.asked_at,
                held_first_answered_at=None if key.key in waiting else snapshot.answered_at,
            )


def _summarize_leases(data: ScanData, report: Report) -> ListedLeases | None:
    """Return the cluster's leases for the history; None if the keyless ones were not listed."""
    if not (data.sessions.was_listed and report.has_session_list):
        return None
    idle = (
        session for session in report.sessions if session.verdict.kind is VerdictKind.IDLE_SESSION
    )
    sessions = tuple(session.trace.lease_id for session in idle)
    in_use = data.sessions.in_use  # leases that have keys, but none under the prefixes
    return ListedLeases(
        lease_ids=data.sessions.listed,
        sessions=sessions,
        in_use=tuple(in_use),
        not_in_use=tuple(data.samples.keys() - in_use),
        counted_at=data.sessions.last_listed_at,
    )
