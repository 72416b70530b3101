"""
Reuse the evidence from recent runs, so that `revoke` after `scan` need not wait for keepalives.

A *follow-up* run takes one sample of each lease. A hold needs no more samples if an earlier run saw
it kept alive, and this sample shows that its next keepalive is not overdue. All other holds are
sampled as usual. Only samples and observations are reused, never verdicts: the usual rules are
applied again, with this run's settings.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.context_builder import count_needed_renewals
from lockdoctor.core.analysis.held_mutexes import find_reused_sessions
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.analysis.session_analysis import analyze_keyless_leases
from lockdoctor.core.evidence.holder_state import MIN_SHOWN_WAIT_S, HolderFact, HolderState
from lockdoctor.core.evidence.keys import SessionsGrew
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.inference.holds import find_aging_since
from lockdoctor.core.inference.sample_schedule import ASSUME_STEADY_LEADER, is_overdue
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import Lock
from lockdoctor.core.model.recent_runs import REUSED_FOR_S, FollowUp, HoldFacts, RecentRun, RunFacts
from lockdoctor.core.model.verdict import Verdict, VerdictKind, first_evidence
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.report.notes import SamplesReused
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.session_context import SessionContext

MIN_STILL_ALIVE = 0.9
"""The fraction of previously kept-alive sessions that must still be alive to skip resampling."""

MAX_FOLDED_SAMPLES, MAX_STORED_SAMPLES = 4, 120
"""
Limits on the length of a lease's sample series in `RunFacts.samples`.

A series of up to MAX_FOLDED_SAMPLES is not stored there, because the history keeps that many
anyway. A longer series is cut to its last MAX_STORED_SAMPLES.
"""

MAX_RELEASED_NAMES = 200
"""The maximum number of released locks whose names a run stores. Each job may use a new name."""

RESTORED_TERM = 2
"""The raft term after a cluster's first election. A restored cluster starts again at this term."""

SAME_SAMPLE_S = 1e-3
"""Two stored copies of the same sample can have times that differ by this much, due to rounding."""


def adds_options(
    options: frozenset[str], prefixes: tuple[bytes, ...], recent: Sequence[RecentRun]
) -> bool:
    """
    Return whether a scan has a limit or a process source that no recent scan had.

    Such a scan may reuse earlier evidence. A scan that adds nothing must sample again, because
    people repeat a scan to confirm that a restart has helped.
    """
    tried = (run.facts.options for run in recent if run.prefixes == prefixes)
    return bool(recent and options.difference(*tried))


def shows_more(
    views: frozenset[str], prefixes: tuple[bytes, ...], recent: Sequence[RecentRun]
) -> bool:
    """
    Return whether a scan only needs to show more of the previous scan's results.

    That is the case if it adds a flag such as --all, and the previous findings can be reused.
    """
    last = next((run.facts for run in recent if run.prefixes == prefixes), None)
    return last is not None and last.is_repeatable and bool(views - last.views)


def list_released(prefixes: tuple[bytes, ...], recent: Sequence[RecentRun]) -> dict[bytes, bool]:
    """Map each lock that scans of these prefixes saw released to whether its TTL was too long."""
    scans = (run.facts for run in reversed(recent) if run.prefixes == prefixes)
    return {name: name in facts.long_ttl for facts in scans for name in facts.released}


def find_log_continuous_since(raft_index: int | None, recent: Sequence[RecentRun]) -> float | None:
    """
    Return the time since which the cluster is known not to have been restored from a snapshot.

    A restore resets every TTL, which looks like a keepalive. It can keep the cluster ID, the
    revision and the raft term, so the only sign of it is that the raft log starts over. A member
    that lags far behind also has a shorter log. Mistaking that for a restore only means that the
    leases are sampled again.

    Returns:
        None if the raft log is shorter than in a recent run. Infinity if there is no raft index to
            compare.
    """
    known = [(run.started_at, index) for run in recent if (index := run.facts.raft_index)]
    if raft_index is None or not known:
        return math.inf
    return None if raft_index < max(index for _, index in known) else min(known)[0]


def restore_samples(
    stored: Mapping[LeaseId, Sequence[Sample]], recent: Sequence[RecentRun]
) -> Mapping[LeaseId, Sequence[Sample]]:
    """
    Return the stored samples, with the full series from recent runs merged back in.

    The history normally keeps only the ends of a series, which is too little to show a TTL history.
    """
    samples = dict(stored)
    latest = dict(item for run in reversed(recent) for item in run.facts.samples.items())
    for lease_id, series in latest.items():
        known = samples.get(lease_id, ())
        since_at, until_at = series[0].asked_at - SAME_SAMPLE_S, series[-1].asked_at + SAME_SAMPLE_S
        # If a lease ID was granted again, the history has dropped the old lease's samples. Do not
        # bring them back.
        if known and known[0].asked_at <= until_at:
            before = (sample for sample in known if sample.asked_at < since_at)
            after = (sample for sample in known if sample.asked_at > until_at)
            samples[lease_id] = (*before, *series, *after)
    return samples


def find_follow_up(data: ScanData, continuous_since: float) -> FollowUp:
    """
    Return the evidence that a run can reuse, given its first sample of each lease.

    Args:
        continuous_since: Since when the cluster is known not to have been restored.
    """
    recent = [run for run in data.prior_runs.recent if run.ended_at <= data.started_at]
    exited = data.exited_leases
    holds, leases = {}, set(exited)
    for lock in (lock for _, locks in data.locks.values() for lock in locks):
        if lock.holder and (
            lock.holder.lease_id in exited or _is_hold_proven(lock, data, continuous_since)
        ):
            hold = lock.holder.hold
            holds[hold] = data.recent_facts.get(hold) or HoldFacts(hold=hold, gave_up=0)
            # If the holder has exited, the waiters' keepalives cannot change the verdict.
            leases.update(
                key.lease_id
                for key in lock.keys
                if lock.holder.lease_id in exited or _is_alive(key.lease_id, data)
            )
    # This run listed the leases, so it can work out for itself which locks leak sessions.
    if data.sessions.was_listed:
        holds = {hold: replace(seen, leaks_sessions=False) for hold, seen in holds.items()}
    is_session_verdict_final = any(run.facts.sessions for run in recent) and _are_sessions_decided(
        data
    )
    return FollowUp(
        holds=holds,
        leases=frozenset(
            leases.union(data.sessions.keyless) if is_session_verdict_final else leases
        ),
        exited=exited,
        is_session_verdict_final=is_session_verdict_final,
    )


def _are_sessions_decided(data: ScanData) -> bool:
    """Return whether waiting for the keyless leases' keepalives could not change their verdict."""
    if not data.sessions.was_listed:
        return False
    contexts, verdicts, *_ = analyze_keyless_leases(data, ())
    alive = [context for context in contexts if context.is_alive]
    proven = sum(
        bool(_trace_before_run(session.trace.lease_id, data).renewals) for session in alive
    )
    # Count the sessions that were kept alive, but are now overdue. Their process may have stopped.
    # If so, more sessions will become overdue, and all must be sampled again.
    stopped = sum(
        not (context.is_alive or context.trace.is_gone or context.trace.has_client_exited)
        for context in contexts
        if context.trace.renewals
    )
    limits = data.policy.thresholds_for(b"")  # a session has no lock name
    if proven < MIN_STILL_ALIVE * (proven + stopped):
        return False
    if _may_pass_idle_limit(alive, limits.max_idle_session_s, data.window_s):
        return False
    if proven >= MIN_NEW_SESSIONS and first_evidence(verdicts, SessionsGrew):
        return True  # Growth is already proven, and the newest sessions could only add to it.
    possible = len(alive) - _count_left_to_expire(contexts, data.window_s)
    return possible - proven < MIN_NEW_SESSIONS and not proven < limits.pile_up <= possible


def _count_left_to_expire(contexts: Sequence[SessionContext], window_s: float) -> int:
    """
    Count the young keyless leases whose keepalives are not worth waiting for.

    python-etcd3, for example, leaves leases behind that it never renews. A lease without a proven
    keepalive is counted in either of these cases:

    - Among the leases with the same TTL, more are expiring than are kept alive.
    - No lease with the same TTL is kept alive, and the window is too short to see a keepalive.
    """
    kept = Counter(context.trace.granted_ttl_s for context in contexts if context.trace.renewals)
    unrenewed = [context for context in contexts if not context.trace.renewals]
    expiring = Counter(context.trace.granted_ttl_s for context in unrenewed if not context.is_alive)
    return sum(
        expiring[ttl_s] > kept[ttl_s] or (not kept[ttl_s] and context.needed_window_s > window_s)
        for context in unrenewed
        if context.is_alive and (ttl_s := context.trace.granted_ttl_s)
    )


def _may_pass_idle_limit(
    alive: Sequence[SessionContext], limit_s: float | None, window_s: float
) -> bool:
    """Return whether no session is proven to be over max_idle_session, but one soon may be."""
    if limit_s is None or any(
        session.is_idle and session.keyless_s >= limit_s for session in alive
    ):
        return False
    return any(context.keyless_s + window_s >= limit_s for context in alive)


def _is_hold_proven(lock: Lock, data: ScanData, continuous_since: float) -> bool:
    """Return whether a recent run saw this hold kept alive, and enough keepalives are proven."""
    lease_id = lock.keys[0].lease_id
    held_since = find_aging_since(lock, data.prior_runs, math.inf)
    if held_since > data.started_at or not _is_alive(lease_id, data):
        return False
    # The holder's process has exited. Only a later keepalive would show that another process has
    # taken over the lease.
    exited_at = data.exited_at.get(lease_id)
    if exited_at is not None and not data.traces[lease_id].may_be_renewed_since(exited_at):
        return False
    needed = count_needed_renewals(lock, data.policy.thresholds_for(lock.name))
    earlier = _trace_before_run(lease_id, data)
    since = max(held_since, data.started_at - REUSED_FOR_S)
    if data.cluster.raft_term <= RESTORED_TERM:
        # A restored cluster starts at this low raft term, and a restore resets every TTL. So the
        # lease may have survived because of a restore, not a keepalive. Accept only a keepalive
        # that came within the last TTL, or in the period for which a restore is ruled out.
        since = max(since, min(continuous_since, data.started_at - (earlier.granted_ttl_s or 0)))
    if not earlier.renewals_since(since):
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

    Earlier terms are ignored because a new etcd leader resets every TTL. After that, a high TTL
    does not show that the client is still alive.
    """
    samples = data.samples[lease_id]
    term = samples[-1].raft_term
    earlier = [
        sample
        for sample in samples
        if sample.asked_at < data.started_at and sample.raft_term == term
    ]
    return build_trace(lease_id, earlier, data.leadership)


def repeat_lock_facts(reports: Iterable[LockReport], follow_up: FollowUp) -> Iterable[LockReport]:
    """Add facts from recent runs to each leaked lock: session leaks and family releases."""

    def add_facts(report: LockReport) -> LockReport:
        facts = follow_up.holds.get(report.lock.holder.hold) if report.lock.holder else None
        if facts is None or report.leak is None or report.equivalents:
            return report
        return replace(
            report,
            leaks_sessions=report.leaks_sessions or facts.leaks_sessions,
            family_releases=max(report.family_releases, facts.family_releases),
        )

    return map(add_facts, reports) if follow_up.holds else reports


def describe_reuse(
    locks: Sequence[LockReport], leaks: Collection[Verdict], data: ScanData
) -> Iterator[SamplesReused]:
    """Yield a note that says when the reused evidence was gathered; nothing if none was reused."""
    follow_up, recent = data.prior_runs.follow_up, data.prior_runs.recent
    holders = (lock.holder for lock in expand_locks(locks)) if follow_up.holds else ()
    reused = {
        holder.hold: trace
        for holder in holders
        if holder and holder.hold in follow_up.holds and _is_alive(holder.lease_id, data)
        if (trace := data.traces[holder.lease_id]).increases
        if not trace.renewals_since(data.started_at)
    }
    # Collect when each piece of evidence was sampled; the note gives the oldest period. Samples
    # that were taken by checks are not part of any recent run.
    sampled = [_find_sampling_span(trace, data) for trace in reused.values()]
    size = None
    if listed := next((run for run in recent if run.facts.sessions), None):
        if any(follow_up.holds[hold].leaks_sessions for hold in reused):
            size = listed.facts.leak_size
        if size or (follow_up.is_session_verdict_final and leaks):
            sampled.append((listed.started_at, listed.ended_at))
    shown = {lock.name for lock in expand_locks(locks)} if follow_up.released else ()
    free = {name: is_long for name, is_long in follow_up.released.items() if name not in shown}
    if free and not sampled:
        sampled = [(run.started_at, run.ended_at) for run in recent if run.facts.released]
    if not sampled:
        return
    renewed_at = [trace.increases[-1].last_renewal.earliest for trace in reused.values()]
    since_at, until_at = min(sampled, key=lambda span: span[1])
    yield SamplesReused(
        since_at=since_at,
        until_at=until_at,
        holds=tuple(reused),
        keepalive_ago_s=data.ended_at - min(renewed_at) if renewed_at else None,
        leak=size,
        free_locks=tuple(sorted(free.items(), key=lambda item: (not item[1], item[0]))),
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
    """Return the facts from this run that follow-up commands can reuse."""
    # Use only holds that lasted the whole run. If the holder changed, the waiters may have given up
    # behind the previous holder.
    holders = (lock.holder for first, _ in data.locks.values() for lock in first)
    sampled = {holder.hold: holder.lease_id for holder in holders if holder}
    holds = {
        lock.lock.holder.hold: HoldFacts(
            hold=lock.lock.holder.hold,
            gave_up=lock.gave_up_count,
            leaks_sessions=lock.leaks_sessions,
            family_releases=lock.family_releases,
            holder=_select_state(lock),
        )
        for lock in report.lock_groups
        if lock.gave_up_count or lock.leaks_sessions or lock.family_releases or _select_state(lock)
        if lock.lock.holder and lock.lock.holder.hold in sampled and not lock.is_released
    }
    # Also without --local, because the follow-up that adds it looks too briefly to see this.
    for hold in sorted(
        find_reused_sessions(report.lock_groups, data.recent_facts) & sampled.keys()
    ):
        facts = holds.get(hold) or HoldFacts(hold=hold, gave_up=0)
        holds[hold] = replace(facts, is_session_reused=True)
    released = [lock for lock in report.lock_groups if lock.activity.releases][:MAX_RELEASED_NAMES]
    long_ttl = tuple(
        lock.lock.name
        for lock in released
        if {verdict.kind for verdict in lock.verdicts if verdict.severity} == {VerdictKind.LONG_TTL}
    )
    lasting, passing = set[bytes](), set[bytes]()
    for lock in report.lock_groups:
        if any(verdict.severity for verdict in lock.verdicts):
            is_held = lock.lock.holder and lock.lock.holder.hold in sampled and not lock.is_released
            (lasting if is_held else passing).add(lock.lock.name)
    return RunFacts(
        options=options,
        # A follow-up scan can miss a finding on a lock that is no longer held. If the finding is
        # only a long TTL, the follow-up repeats it in a note, but a note does not affect the exit
        # status. To keep the same exit status, there must also be a finding on a hold that lasted
        # the whole run.
        is_repeatable=passing.issubset(long_ttl) and (bool(lasting) or not passing),
        released=tuple(lock.lock.name for lock in released),
        long_ttl=long_ttl,
        holds=tuple(holds.values()),
        sessions=report.session_facts,
        leak_size=first_evidence(report.session_verdicts, SessionLeak),
        processes=tuple(
            (process.process_id, process.leases)
            for process in report.local_processes or ()
            if process.process_id and process.leases and not process.is_proxy
        ),
        samples=dict(_list_long_series(data, sampled.values())),
    )


def _select_state(lock: LockReport) -> HolderState | None:
    """Return the holder's state, if a follow-up may look too briefly to see it."""
    state = lock.holder_state
    if state and (state.fact is HolderFact.RAN or state.waited_s >= MIN_SHOWN_WAIT_S):
        return replace(state, stack=state.stack[:1])
    return None


def _list_long_series(
    data: ScanData, leases: Iterable[LeaseId]
) -> Iterator[tuple[LeaseId, list[LeaseSample]]]:
    """Yield this run's sample series that are too long for the history to keep in full."""
    for lease_id in leases:
        if len(data.samples.get(lease_id, ())) > MAX_FOLDED_SAMPLES:
            own = data.get_own_samples(lease_id)[-MAX_STORED_SAMPLES:]
            found = [sample for sample in own if isinstance(sample, LeaseSample)]
            if len(own) == len(found) > MAX_FOLDED_SAMPLES:
                yield lease_id, [replace(sample, attached_keys=None) for sample in found]
