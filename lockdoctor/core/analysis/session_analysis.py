"""Apply the session rules to the data of a run, and to what recent runs saw of the same leases."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from lockdoctor.core.analysis.across_runs.resolved import Fate, Remains, select_live_leases
from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.inference.earlier_waiters import RECENT_S
from lockdoctor.core.inference.lease_origin import group_by_origin
from lockdoctor.core.inference.queue_activity import find_give_up_times
from lockdoctor.core.inference.sample_schedule import needed_window_s
from lockdoctor.core.inference.sample_spans import trailing_keyless_samples
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model.prior_runs import PriorFinding
from lockdoctor.core.model.recent_runs import SessionFacts
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.rules.lease_rules import analyze_expiry
from lockdoctor.core.rules.program_facts import group_abandoned_sessions
from lockdoctor.core.rules.session_context import ScanWindow, SessionContext
from lockdoctor.core.rules.session_growth import count_closed
from lockdoctor.core.rules.session_rules import (
    MAX_LISTED_CAUSES,
    analyze_sessions,
    find_replaced_leases,
)

MAX_ORIGIN_GROUPS = 3
"""A verdict groups leaked sessions by origin, and lists at most this many groups."""


class SessionAnalysis(NamedTuple):
    """The verdicts on the cluster's keyless leases."""

    contexts: list[SessionContext]
    verdicts: list[Verdict]
    facts: SessionFacts | None
    """The facts to store for follow-ups; None in `check` and `serve`, or without a lease list."""
    pending: list[PriorFinding]


def analyze_keyless_leases(
    data: ScanData, analyzers: Collection[PrefixAnalyzer]
) -> SessionAnalysis:
    """Analyze the keyless leases together: session leaks, and leases that etcd fails to expire."""
    # A keyless lease has no name to match a rule with, so the empty name selects the defaults.
    thresholds = data.policy.thresholds_for(b"")
    recalled = dict(_recall_leaks(data, analyzers, thresholds.pile_up))
    contexts = list(_build_session_contexts(data, analyzers, recalled))
    window = ScanWindow(
        data.started_at, data.watched_s, data.sessions.first_count, data.sessions.last_listed_at
    )
    leaks = analyze_sessions(contexts, thresholds, window, data.prior_runs, data.creators)
    verdicts = [_add_origin_evidence(verdict, data) for verdict in leaks]
    # A run that could not read the sessions has no verdict, but must not forget them. Nor must one
    # that falls between two requests of a slow leak.
    pending = [
        leak
        for leak, left in recalled.items()
        if verdicts or len(left) >= MIN_NEW_SESSIONS or data.ended_at - leak.since_at < RECENT_S
    ]
    if verdicts and data.is_monitor:
        pending = list(_follow_leaks(contexts, pending, thresholds.pile_up, data))
    # `still_listed` reveals ghost leases: those that etcd lists although a sample found them gone.
    verdicts += analyze_expiry(data.traces, data.sessions.keyless, data.sessions.still_listed)
    return SessionAnalysis(contexts, verdicts, _collect_facts(contexts, window, data), pending)


def _find_reused_leases(data: ScanData, analyzers: Iterable[PrefixAnalyzer]) -> set[LeaseId]:
    """Return the leases that are in use, like a pool's, or that of a standby that tries again."""
    attempts = Counter(key.lease_id for keys in data.earlier_waiters.values() for key in keys)
    created = sum((Counter(one.activity.keys_created) for one in analyzers), Counter[LeaseId]())
    attempts.update(created)
    attempts.update(data.sessions.at_start.intersection(created))  # older than this attempt
    # A sample of a new lease may have caught the key of its only attempt.
    with_keys = {key.lease_id for key in data.current_keys} | (data.sessions.in_use - set(created))
    return {lease for lease, count in attempts.items() if count > 1} | with_keys


def _recall_leaks(
    data: ScanData, analyzers: Iterable[PrefixAnalyzer], pile_up: int
) -> Iterator[tuple[PriorFinding, set[LeaseId]]]:
    """
    Yield the leaks that a monitor follows, each with its sessions that are still there and unused.

    Once the requests stop, nothing new shows such a leak, and a compaction removes the old waiters.
    A new `pile_up` ends it, since that is how the user says that the sessions are a pool.
    """
    leaks = [one for one in data.prior_runs.pending if one.pile_up == pile_up]
    reused = _find_reused_leases(data, analyzers) if leaks else set()
    for leak in leaks:
        left = select_live_leases(leak, data) - reused
        if Remains(()).judge(members=(len(left), len(leak.leases))) is Fate.NOT_GROWING:
            yield leak, left


def _follow_leaks(
    contexts: Iterable[SessionContext],
    recalled: Iterable[PriorFinding],
    pile_up: int,
    data: ScanData,
) -> Iterator[PriorFinding]:
    """Yield the sessions that gave up on each lock, for the monitor's next run."""
    known = {leak.lock: leak for leak in recalled}
    for name, leases in group_abandoned_sessions(contexts, data.prior_runs)[:MAX_LISTED_CAUSES]:
        lock = LockId(name, Recipe.GO_MUTEX)
        # Without a new session, keep the ended ones too, to tell when most are gone.
        if lock not in known or not leases.issubset(known[lock].leases):
            known[lock] = PriorFinding(
                kind=VerdictKind.LEAKED_SESSION,
                lock=lock,
                leases=tuple(sorted(leases)),
                pile_up=pile_up,
                since_at=data.ended_at,
                runs=1,
            )
    yield from known.values()


def _add_origin_evidence(verdict: Verdict, data: ScanData) -> Verdict:
    """Add evidence of where a verdict's sessions come from, for the largest groups only."""
    traces = (data.traces[lease] for lease in verdict.leases)
    groups = group_by_origin(traces, data.cluster.members, data.ended_at)
    return verdict.with_evidence(*groups[:MAX_ORIGIN_GROUPS])


def _find_abandoned_locks(
    data: ScanData, analyzers: Iterable[PrefixAnalyzer]
) -> dict[LeaseId, bytes]:
    """Map each lease that gave up waiting, during the run or before it, to the lock's name."""
    # Waiters that gave up before the run, from old revisions. Their keys are `<lock name>/<ID>`.
    earlier_waiters = (key for keys in data.earlier_waiters.values() for key in keys)
    names = {key.lease_id: key.key.rpartition(b"/")[0] for key in earlier_waiters}
    for analyzer in analyzers:
        # Waiters that gave up during the run. `gave_up_at` is keyed by lease.
        for queue, activity in analyzer.activity.active.items():
            names.update(dict.fromkeys(activity.gave_up_at, queue.name))
    return names


def _find_single_uses(
    data: ScanData, analyzers: Collection[PrefixAnalyzer]
) -> dict[LeaseId, float]:
    """
    Return the time at which each single-use session lost its key.

    A single-use session is one that was created for one lock attempt. It loses its key when the
    client gives up, or moves the key to a new lease.

    Only sessions granted during the run can be recognized as single-use. An older session may
    belong to a long-lived goroutine or a whole process, which gives up now and tries again later.
    """
    # Events that the watch missed may show that a session was used again after it lost its key.
    if any(analyzer.activity.idle.has_gap for analyzer in analyzers):
        return {}
    lost_key_at: dict[LeaseId, float] = {}
    for analyzer in analyzers:
        lost_key_at |= find_replaced_leases(analyzer.prefix.first.keys, analyzer.prefix.events)
        lost_key_at |= find_give_up_times(analyzer.activity)
    return {lease: at for lease, at in lost_key_at.items() if lease not in data.sessions.at_start}


def _build_session_contexts(
    data: ScanData,
    analyzers: Collection[PrefixAnalyzer],
    leaks: Mapping[PriorFinding, set[LeaseId]],
) -> Iterator[SessionContext]:
    """Yield a SessionContext for every lease whose last sample found no keys attached."""
    lost_key_at = _find_single_uses(data, analyzers)
    used_at = dict(data.leases_used_at)
    gave_up: set[LeaseId] = set()
    for activity in (analyzer.activity for analyzer in analyzers):
        used_at |= {
            lease: max(at, used_at.get(lease, at)) for lease, at in activity.used_at.items()
        }
        gave_up.update(*(queue.gave_up_at for queue in activity.active.values()))
    gave_up_on, left_open = _recall_give_ups(data)
    gave_up_on |= {lease: leak.lock.name for leak in leaks if leak.lock for lease in leaks[leak]}
    leaked = {*leases for leases in leaks.values() if len(leases) >= MIN_NEW_SESSIONS}
    gave_up_on |= _find_abandoned_locks(data, analyzers)
    # A pooled session may have acquired a lock since its last sample.
    keys = (key for prefix in data.prefixes for key in prefix.latest.keys)
    keyless = data.sessions.keyless
    for lease_id in sorted(keyless and keyless.difference(key.lease_id for key in keys)):
        trace = data.traces[lease_id]
        last, first = trace.last, next(iter(data.get_own_samples(lease_id)), None)
        if last is None or last.attached_keys:
            continue
        # The last sample was taken while the lease still had a lock's key, so it did not request
        # the attached keys. The client may have closed the lease when that key was deleted, so the
        # lease is not known to be keyless.
        if last.attached_keys is None and not trace.is_gone:
            continue
        keyless_samples = trailing_keyless_samples(trace.samples)
        keyless_at = keyless_samples[0].asked_at if keyless_samples else math.inf
        # Whether the lease has been keyless at least since this run first sampled it.
        is_sampled_keyless = first is not None and keyless_at <= first.asked_at
        keyless_s = (
            _measure_keyless_s(data, last, keyless_samples[0]) if is_sampled_keyless else 0.0
        )
        was_keyless = is_sampled_keyless and lease_id not in used_at
        was_keyless_before_run = was_keyless and lease_id in data.prior_runs.keyless_since
        yield SessionContext(
            trace=trace,
            first_listed_at=data.sessions.first_listed_at.get(lease_id, data.started_at),
            is_new=lease_id not in data.sessions.at_start,
            was_keyless=was_keyless,
            keyless_s=min(keyless_s, max(0.0, last.asked_at - used_at.get(lease_id, -math.inf))),
            # Whether the lease was kept alive while keyless. Until that is seen, its client may
            # just be about to close it.
            is_kept=was_keyless_before_run or trace.renewals_since(keyless_at) > 0,
            gave_up=lease_id in gave_up,
            gave_up_on=gave_up_on.get(lease_id),
            # Whether the client kept renewing the lease after losing its key, instead of closing
            # it.
            is_left_open=trace.renewals_since(lost_key_at.get(lease_id, math.inf)) > 0
            or (was_keyless_before_run and lease_id in left_open)
            or lease_id in leaked,
            needed_window_s=needed_window_s(last, needed=1),  # to prove one keepalive
        )


def _measure_keyless_s(data: ScanData, last: LeaseSample, first_keyless: Sample) -> float:
    """Return how long a lease has been keyless in every sample, including earlier runs'."""
    since = data.prior_runs.keyless_since.get(last.lease_id, first_keyless.answered_at)
    return max(0.0, last.asked_at - since)


def _collect_facts(
    contexts: Sequence[SessionContext], window: ScanWindow, data: ScanData
) -> SessionFacts | None:
    """
    Return the session facts to store for follow-up runs.

    Facts that were reused from earlier runs are left out. Storing them again would renew their
    timestamp, and they would never expire.
    """
    if data.policy.is_alerting or not data.sessions.was_listed:
        return None
    live = {context.trace.lease_id: context for context in contexts if context.is_alive}
    gave_up_on, left_open = _recall_give_ups(data)
    first = window.first_count
    return SessionFacts(
        first_count=(first.at - window.started_at, first.leases) if first else None,
        appeared={
            lease: window.phase_of(context.first_listed_at)
            for lease, context in live.items()
            if context.is_new
        },
        closed=count_closed(contexts),
        gave_up_on={
            lease: context.gave_up_on
            for lease, context in live.items()
            if context.gave_up_on and (context.gave_up or lease not in gave_up_on)
        },
        left_open=frozenset(
            lease
            for lease, context in live.items()
            if context.is_left_open and (context.gave_up or lease not in left_open)
        ),
    )


def _recall_give_ups(data: ScanData) -> tuple[dict[LeaseId, bytes], set[LeaseId]]:
    """Return, from recent runs, the lock that each lease gave up on, and the leases left open."""
    gave_up_on, left_open = dict[LeaseId, bytes](), set[LeaseId]()
    for facts in filter(None, (run.facts.sessions for run in reversed(data.prior_runs.recent))):
        gave_up_on |= facts.gave_up_on
        left_open |= facts.left_open
    return gave_up_on, left_open
