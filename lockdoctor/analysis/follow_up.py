"""
Reuse what recent runs proved, so that nobody waits twice for the same keepalive.

A *follow-up* takes one sample of each lease. If an earlier run saw the same hold kept alive, and
this sample shows that its next keepalive is not overdue, the hold is decided. Any other is sampled
as usual. The verdicts come from the usual rules, applied to the old samples and the new one.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.analysis.context_builder import count_needed_renewals
from lockdoctor.analysis.findings import LockReport, expand_locks
from lockdoctor.analysis.notes import SamplesReused
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.evidence.processes import OpenerEnded
from lockdoctor.evidence.sessions import SessionLeak
from lockdoctor.inference.renewals import RenewalTrace, build_trace
from lockdoctor.inference.sample_schedule import ASSUME_STEADY_LEADER, is_overdue
from lockdoctor.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.locks.locks import Lock
from lockdoctor.model.recent_runs import (
    REUSED_FOR_S,
    FollowUp,
    HoldFacts,
    LeakFacts,
    RecentRun,
    RunFacts,
)
from lockdoctor.model.verdict import Advice, Confidence, Verdict

MIN_LEAK_ALIVE = 0.9
"""The share of a session leak's leases that must still be kept alive for it to be repeated."""

MAX_FOLDED_SAMPLES, MAX_STORED_SAMPLES = 4, 120
"""The history keeps a series up to the first length anyway. Longer ones are cut to the second."""

SAME_SAMPLE_S = 1e-3
"""Two stored copies of a sample differ by less than this, from rounding."""


def adds_options(
    options: frozenset[str], prefixes: tuple[bytes, ...], recent: Sequence[RecentRun]
) -> bool:
    """
    Return whether a scan has a limit or a process source that no recent scan had.

    Any other scan is a repetition, which is how people confirm that a restart has helped.
    """
    tried = (run.facts.options for run in recent if run.prefixes == prefixes)
    return bool(recent and options.difference(*tried))


def restore_samples(
    stored: Mapping[LeaseId, Sequence[Sample]], recent: Sequence[RecentRun]
) -> Mapping[LeaseId, Sequence[Sample]]:
    """Return the history's samples, with each lease's last full series in place of its two ends."""
    samples = dict(stored)
    latest = dict(item for run in reversed(recent) for item in run.facts.samples.items())
    for lease_id, series in latest.items():
        known = samples.get(lease_id, ())
        since_at, until_at = series[0].asked_at - SAME_SAMPLE_S, series[-1].asked_at + SAME_SAMPLE_S
        # The history drops the samples from before a lease ID was granted again.
        if known and known[0].asked_at <= until_at:
            before = (sample for sample in known if sample.asked_at < since_at)
            after = (sample for sample in known if sample.asked_at > until_at)
            samples[lease_id] = (*before, *series, *after)
    return samples


def find_follow_up(data: ScanData) -> FollowUp:
    """Return what a run need not wait for, given its first sample of each lease."""
    recent = [run for run in data.prior_runs.recent if run.ended_at <= data.started_at]
    facts = {seen.hold: seen for run in reversed(recent) for seen in run.facts.holds}
    exited = frozenset(filter(data.has_client_exited, data.exited_at))
    holds, leases = {}, set(exited)
    for lock in (lock for _, locks in data.locks.values() for lock in locks):
        if lock.holder and (lock.holder.lease_id in exited or _is_hold_proven(lock, data)):
            hold = lock.holder.hold
            holds[hold] = facts.get(hold) or HoldFacts(hold=hold, gave_up=0)
            # Behind a holder that has exited, no waiter's keepalive changes the verdict.
            leases.update(
                key.lease_id
                for key in lock.keys
                if lock.holder.lease_id in exited or _is_alive(key.lease_id, data)
            )
    keyless = {lease for lease in data.sessions.keyless if _is_alive(lease, data)}
    leak_run = next((run for run in recent if run.facts.leak), None)
    leak = leak_run.facts.leak if leak_run else None
    if leak is None:
        unproven = sum(not _trace_before_run(lease, data).renewals for lease in keyless)
        settles_sessions = bool(recent) and unproven < MIN_NEW_SESSIONS
    else:
        settles_sessions = len(keyless.intersection(leak.leases)) >= MIN_LEAK_ALIVE * len(
            leak.leases
        )
    # Without a list of the leases, as in `show`, the leak is only mentioned, with its time.
    settles_sessions &= data.sessions.was_listed
    is_leak_current = settles_sessions or not data.sessions.was_listed
    return FollowUp(
        holds=holds,
        leases=frozenset(leases.union(data.sessions.keyless) if settles_sessions else leases),
        exited=exited,
        settles_sessions=settles_sessions,
        leak=leak if is_leak_current else None,
        leak_run=leak_run if is_leak_current else None,
    )


def _is_hold_proven(lock: Lock, data: ScanData) -> bool:
    """Return whether a recent run saw this hold kept alive, and it has enough keepalives by now."""
    lease_id = lock.keys[0].lease_id
    held_since = data.prior_runs.held_since(lock.holder, math.inf)
    if held_since > data.started_at or not _is_alive(lease_id, data):
        return False
    needed = count_needed_renewals(lock, data.policy.thresholds_for(lock.name))
    earlier = _trace_before_run(lease_id, data)
    if not earlier.renewals_since(max(held_since, data.started_at - REUSED_FOR_S)):
        return False
    # The new sample may prove another keepalive. The scan confirms its raft term afterward.
    samples = (*earlier.samples, *data.get_own_samples(lease_id))
    return build_trace(lease_id, samples, ASSUME_STEADY_LEADER).renewals_since(held_since) >= needed


def _is_alive(lease_id: LeaseId, data: ScanData) -> bool:
    """Return whether this run found the lease, and its next keepalive is not overdue."""
    trace = data.traces.get(lease_id)
    return trace is not None and not (trace.is_gone or is_overdue(trace))


def _trace_before_run(lease_id: LeaseId, data: ScanData) -> RenewalTrace:
    """
    Return what the earlier samples of a lease prove, in the current raft term.

    A new etcd leader resets every TTL, so a full one then says nothing about the client.
    """
    samples = data.samples[lease_id]
    term = samples[-1].raft_term
    earlier = [
        sample
        for sample in samples
        if sample.asked_at < data.started_at and sample.raft_term == term
    ]
    return build_trace(lease_id, earlier, data.leadership)


def repeat_lock_facts(reports: Iterable[LockReport], follow_up: FollowUp) -> Iterator[LockReport]:
    """Yield the reports, with what a recent run knew about each leak's sessions and family."""
    for report in reports:
        facts = follow_up.holds.get(report.lock.holder.hold) if report.lock.holder else None
        if facts is None or report.leak is None or report.equivalents:
            yield report
        else:
            yield replace(
                report,
                leaks_sessions=report.leaks_sessions or facts.leaks_sessions,
                family_releases=max(report.family_releases, facts.family_releases),
            )


def repeat_session_leak(verdicts: Sequence[Verdict], data: ScanData) -> Sequence[Verdict]:
    """Return the session leaks, with a recent run's in place of one from fewer samples."""
    leak, run = data.prior_runs.follow_up.leak, data.prior_runs.follow_up.leak_run
    if leak is None or run is None or not data.prior_runs.follow_up.settles_sessions:
        return verdicts
    # A proven leak comes from max_idle_session, and is about other leases than the growth.
    proven = [verdict for verdict in verdicts if verdict.confidence is Confidence.PROVEN]
    own = next((verdict for verdict in verdicts if verdict not in proven), None)
    if own and (
        own.severity > leak.severity
        or (own.confidence, leak.confidence) == (Confidence.LIKELY, Confidence.POSSIBLE)
        or data.watched_s >= run.ended_at - run.started_at
    ):
        return verdicts
    leases = {*leak.leases, *(own.leases if own else ())} & data.sessions.keyless
    openers = [fact for fact in own.evidence if isinstance(fact, OpenerEnded)] if own else []
    repeated = Verdict(
        kind=leak.kind,
        severity=leak.severity,
        confidence=leak.confidence,
        leases=tuple(sorted(lease for lease in leases if _is_alive(lease, data))),
        evidence=(leak.size, *openers),
        remedy=leak.remedy,
    )
    # A report quotes one count of keyless leases.
    return [repeated, *map(_without_size, proven)] if repeated.leases else verdicts


def _without_size(verdict: Verdict) -> Verdict:
    evidence = (fact for fact in verdict.evidence if not isinstance(fact, SessionLeak))
    return replace(verdict, evidence=tuple(evidence))


def describe_reuse(
    locks: Sequence[LockReport], leaks: Collection[Verdict], data: ScanData
) -> Iterator[SamplesReused]:
    """Yield a note that dates what the report repeats; nothing if the run saw all of it itself."""
    follow_up, run = data.prior_runs.follow_up, data.prior_runs.follow_up.leak_run
    holders = (lock.holder for lock in expand_locks(locks)) if follow_up.holds else ()
    reused = {
        holder.hold: trace
        for holder in holders
        if holder and holder.hold in follow_up.holds and _is_alive(holder.lease_id, data)
        if (trace := data.traces[holder.lease_id]).increases
        if not trace.renewals_since(data.started_at)
    }
    size = follow_up.leak.size if follow_up.leak else None
    is_leak_repeated = any(fact is size for verdict in leaks for fact in verdict.evidence)
    is_leak_related = any(follow_up.holds[hold].leaks_sessions for hold in reused)
    if not (reused or is_leak_repeated):
        return
    # The oldest fact dates them all. Samples that only checks took belong to no recent run.
    sampled = [_find_sampling_span(trace, data) for trace in reused.values()]
    size = size if is_leak_repeated or is_leak_related else None
    sampled += [(run.started_at, run.ended_at)] if run and size else []
    renewed_at = [trace.increases[-1].last_renewal.earliest for trace in reused.values()]
    since_at, until_at = min(sampled, key=lambda span: span[1])
    yield SamplesReused(
        since_at=since_at,
        until_at=until_at,
        holds=tuple(reused),
        keepalive_ago_s=data.ended_at - min(renewed_at) if renewed_at else None,
        leak=size,
        is_leak_listed=is_leak_repeated,
    )


def _find_sampling_span(trace: RenewalTrace, data: ScanData) -> tuple[float, float]:
    """Return when the last run that saw a keepalive of the lease began and ended."""
    for run in data.prior_runs.recent:
        if any(
            run.started_at <= increase.asked_at and increase.last_renewal.earliest <= run.ended_at
            for increase in trace.increases
        ):
            return run.started_at, run.ended_at
    earlier = (sample for sample in reversed(trace.samples) if sample.asked_at < data.started_at)
    last_at = next(earlier).answered_at
    return last_at, last_at


def collect_run_facts(data: ScanData, report: Report, options: frozenset[str]) -> RunFacts:
    """Return what the commands that follow this run will repeat."""
    # Only behind a holder that was the same all along are the give-ups known to be its own.
    holders = (lock.holder for first, _ in data.locks.values() for lock in first)
    sampled = {holder.hold: holder.lease_id for holder in holders if holder}
    holds = (
        HoldFacts(
            hold=lock.lock.holder.hold,
            gave_up=lock.gave_up_count,
            leaks_sessions=lock.leaks_sessions,
            family_releases=lock.family_releases,
        )
        for lock in report.lock_groups
        if lock.gave_up_count or lock.leaks_sessions or lock.family_releases
        if lock.lock.holder and lock.lock.holder.hold in sampled and not lock.is_released
    )
    return RunFacts(
        options=options,
        holds=tuple(holds),
        leak=next(_list_own_leaks(report), None),
        processes=tuple(
            (process.process_id, process.leases)
            for process in report.local_processes or ()
            if process.process_id and process.leases and not process.is_proxy
        ),
        samples=dict(_list_long_series(data, sampled.values())),
    )


def _list_long_series(
    data: ScanData, leases: Iterable[LeaseId]
) -> Iterator[tuple[LeaseId, list[LeaseSample]]]:
    """Yield this run's samples of each lease that has more of them than the history keeps."""
    for lease_id in leases:
        if len(data.samples.get(lease_id, ())) > MAX_FOLDED_SAMPLES:
            own = data.get_own_samples(lease_id)[-MAX_STORED_SAMPLES:]
            found = [sample for sample in own if isinstance(sample, LeaseSample)]
            if len(own) == len(found) > MAX_FOLDED_SAMPLES:
                yield lease_id, [replace(sample, attached_keys=None) for sample in found]


def _list_own_leaks(report: Report) -> Iterator[LeakFacts]:
    """Yield the session leaks that the run found by sampling, rather than by a limit."""
    repeated = report.reused.leak if report.reused else None
    for verdict in report.session_verdicts:
        if verdict.confidence is not Confidence.PROVEN and isinstance(verdict.remedy, Advice):
            for size in verdict.evidence:
                if isinstance(size, SessionLeak) and size is not repeated:
                    yield LeakFacts(
                        kind=verdict.kind,
                        severity=verdict.severity,
                        confidence=verdict.confidence,
                        remedy=verdict.remedy,
                        leases=verdict.leases,
                        size=size,
                    )
