"""Find deadlocks, and adjust the verdicts on locks that block one another."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import (
    MIN_STOOD_S,
    Blocks,
    CheapestBreak,
    CycleEdge,
    HolderWaits,
    NoSingleBreak,
    WaitCycle,
)
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Lock, LockId, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.verdict import (
    DEADLOCK_VERDICTS,
    LOCK_LEAKS,
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.blocking_tree import BlockedLock, BlockingTree
from lockdoctor.core.report.duplicate_candidates import doubt_repeated_value
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.notes import CycleNote
from lockdoctor.core.rules.wait_graph import (
    Cycle,
    WaitEdge,
    WaitGraph,
    can_deadlock,
    map_awaited_locks,
)

MAX_CYCLE_NOTES = 3
"""How many excused cycles a report names."""

EXPLAINED_BY_DEADLOCK = frozenset(
    {VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, VerdictKind.BLOCKED_QUEUE}
)
"""The verdicts that a deadlock explains, and so replaces."""

QueuedSessions: TypeAlias = Mapping[LockId, Mapping[LeaseId, float]]
"""Every session seen behind each lock's current hold, and how long it has been retrying, or 0."""


class WaitAnalysis(NamedTuple):
    """What the waits between locks add to a run's report."""

    reports: list[LockReport]
    """The adjusted reports."""
    blocking: list[BlockedLock]
    notes: list[CycleNote]


def compute_min_stood_s(window_s: float, policy: Policy) -> float:
    """Return how long a cycle must last to be a deadlock. A short --window can lower that."""
    if window_s < policy.min_deadlock_s:
        return MIN_STOOD_S
    return min(window_s, MIN_STOOD_S)


def analyze_waits(
    reports: Sequence[LockReport],
    queued: QueuedSessions,
    policy: Policy,
    *,
    window_s: float,
    compared_s: float,
) -> WaitAnalysis:
    """
    Find deadlocks, and locks that are stuck because their holders wait for other locks.

    A deadlock has one verdict, which all its locks share and which explains their long holds. A
    holder that is itself waiting is less likely to have leaked its lock. A holder that blocks other
    locks is more urgent. A leader that may be waiting for itself is not proven healthy.

    Args:
        compared_s: The time between the run's first and last read of the keys.
    """
    # Only a lock that has a holder has an age.
    held = [report for report in reports if report.age is not None]
    min_stood_s = compute_min_stood_s(window_s, policy)
    analyzer = _WaitAnalyzer(held, queued, policy, min_stood_s)
    deadlocks, notes = analyzer.find_deadlocks(analyzer.contended, {})
    retried, excused = analyzer.find_retried_deadlocks(deadlocks)
    notes = excused or notes  # the second search finds the first one's excused cycles again
    if not (retried or excused):
        notes += analyzer.find_unconfirmed_cycle(_list_released_families(reports))
    # A run that was cut short, or has no window, has not seen whether its waits last. So it reports
    # no deadlock, but it notes each wait that lasted as long as the run did. A check knows the age
    # of a wait from earlier checks.
    recent = analyzer
    if compared_s < min_stood_s and analyzer.reports and (window_s or not policy.is_alerting):
        recent = _WaitAnalyzer(held, queued, policy, compared_s)
    tree = (recent if window_s else analyzer).tree
    rows = list(tree.list_rows())
    roots = {row.lock for row in rows if not row.level}  # the locks at the top of the tree
    # A long wait in a queue that moves is stuck behind nothing, but it can explain a long hold.
    queued_for = map_awaited_locks(recent.contended, recent.has_stood)

    def adjust(report: LockReport) -> LockReport:
        """Adjust a report to its lock's position: in a deadlock, behind another lock, or a root."""
        if not report.lock.waiters or report.age is None:
            return report  # it is not in the graph
        lock_id = report.lock.id
        if lock_id in deadlocks:
            return _add_deadlock(report, deadlocks[lock_id])
        if report.verdict.kind is VerdictKind.LOST_LOCK:
            return report  # the verdict is about a previous holder
        report = doubt_repeated_value(report)
        if lock_id in tree.waits:
            return _adjust_blocked(report, analyzer.describe_wait(tree.waits[lock_id][0]))
        if lock_id in roots:
            report = _adjust_root(report, _describe_blocked(tree, [lock_id]))
        if lock_id in queued_for:
            return _note_wait(report, analyzer.describe_wait(queued_for[lock_id][0]))
        return report

    tried = recent.map_tried_locks()
    adjusted = [_add_attempts(adjust(report), tried, retried, policy) for report in reports]
    return WaitAnalysis(adjusted, rows, notes)


def _add_attempts(
    report: LockReport,
    tried: Mapping[LeaseId, HolderWaits],
    retried: Mapping[LockId, _Deadlock],
    policy: Policy,
) -> LockReport:
    """Adjust a report to what its holder has tried, although no single key has stood."""
    holder = report.lock.holder
    if holder is None or holder.lease_id not in tried or report.verdict.kind in DEADLOCK_VERDICTS:
        return report
    deadlock = retried.get(report.lock.id)
    if deadlock is None:
        return _note_wait(report, tried[holder.lease_id])
    # This deadlock is only likely, so a script that names the lock needs the leak's own verdict.
    if policy.details_named_locks and policy.named_keys and not report.waits_for:
        return replace(report, verdicts=(deadlock.verdict, *report.verdicts))
    return _add_deadlock(report, deadlock)


def _list_released_families(reports: Iterable[LockReport]) -> set[LockId]:
    """Return the families in which this run saw a hold end."""
    return {family_of(report.lock.id) for report in reports if report.activity.ends}


def _describe_blocked(tree: BlockingTree, locks: Collection[LockId]) -> list[Evidence]:
    """Return the evidence of what some locks block in total; empty if it was not counted."""
    blocked = tree.count_blocked(locks)
    return [Blocks(**blocked._asdict())] if blocked and blocked.waiters else []


class _Deadlock(NamedTuple):
    """A deadlock's verdict, and the keys that its sessions have in its locks."""

    verdict: Verdict
    keys: frozenset[bytes]


_Cycles: TypeAlias = tuple[dict[LockId, _Deadlock], list[CycleNote]]


class _WaitAnalyzer:
    """Turns the cycles of the wait-for graph into deadlock verdicts and notes."""

    def __init__(
        self, held: Sequence[LockReport], queued: QueuedSessions, policy: Policy, min_stood_s: float
    ) -> None:
        self.held = held
        self.min_stood_s = min_stood_s
        self.queued = queued
        self.policy = policy
        self.reports = {report.lock.id: report for report in held if report.is_blocking}
        locks = filter(can_deadlock, (report.lock for report in self.reports.values()))
        self.locks = sorted(locks, key=lambda lock: lock.name)
        self.contended = [lock for lock in self.locks if lock.waiters]
        self.traces = held[0].traces if held else {}  # all reports share one mapping
        self.waited_s = {
            waiter.key: waited_s
            for report in self.reports.values()
            for waiter, waited_s in zip(report.lock.waiters, report.waited_s, strict=True)
        }

    def has_stood(self, lock: Lock, key: LockKey) -> bool:
        """Return whether a key has held a lock, or has waited for it, for long enough."""
        stood_s = self.reports[lock.id].held_s if key is lock.holder else self.waited_s[key.key]
        return stood_s >= self.min_stood_s

    @cached_property
    def tree(self) -> BlockingTree:
        """Which locks are stuck behind which, going by the holds and waits that have stood."""
        stuck = [lock for lock in self.contended if self.has_stood(lock, lock.keys[0])]
        return BlockingTree(self.locks, map_awaited_locks(stuck, self.has_stood))

    def find_retried_deadlocks(self, known: Collection[LockId]) -> _Cycles:
        """Return the further deadlocks that there are if a session's retries count as one wait."""
        locks = [lock for lock in self.locks if lock.id not in known]
        retrying = {}
        for lock in locks:
            steady = {key.lease_id for key in lock.keys if self.has_stood(lock, key)}
            retrying[lock.id] = [
                session
                for session, retrying_s in self.queued.get(lock.id, {}).items()
                if retrying_s >= self.min_stood_s and session not in steady
            ]
        return self.find_deadlocks(locks, retrying) if any(retrying.values()) else ({}, [])

    def describe_wait(self, lock_id: LockId, *, is_attempt: bool = False) -> HolderWaits:
        """Return the evidence that a session waits for this lock, or has tried to acquire it."""
        report = self.reports[lock_id]
        is_leaked = report.leak is not None and report.leak.kind is VerdictKind.LEAKED_LOCK
        return HolderWaits(lock_id.name, is_attempt, None if is_leaked else report.max_hold_s)

    def map_tried_locks(self) -> dict[LeaseId, HolderWaits]:
        """Map each session that has queued behind another's stuck hold, even once, to that wait."""
        tried: dict[LeaseId, HolderWaits] = {}
        for lock_id, sessions in self.queued.items():
            report = self.reports[lock_id]
            if not report.leak and report.held_s < self.min_stood_s:
                continue
            attempt = self.describe_wait(lock_id, is_attempt=True)
            for session in sessions.keys() - {key.lease_id for key in report.lock.owners}:
                if session not in tried or not tried[session].is_likely_cause:
                    tried[session] = attempt
        return tried

    def find_deadlocks(self, among: list[Lock], retrying: dict[LockId, list[LeaseId]]) -> _Cycles:
        """Return each deadlocked lock's deadlock, and a note for each cycle that limits excuse."""
        # The graph uses key counts to choose the session that is cheapest to revoke.
        graph = WaitGraph(among, self.count_keys, self.has_stood, retrying)
        deadlocks, excused = {}, []
        for cycle in self._find_lasting_cycles(graph):
            locks = graph.find_involved_locks(cycle)
            # No job ends while it waits for itself.
            if len(cycle.edges) > 1 and all(map(self._is_within_own_limit, locks)):
                excused.append(CycleNote(_name_locks(cycle), is_excused=True))
                continue
            keys = (key for lock in locks for key in self.reports[lock].lock.keys)
            cycle_keys = frozenset(key.key for key in keys if key.lease_id in cycle.sessions)
            blocked = _describe_blocked(self.tree, locks)
            verdict = self._build_verdict(cycle, blocked, has_retries=bool(retrying))
            deadlocks.update(dict.fromkeys(locks, _Deadlock(verdict, cycle_keys)))
        return deadlocks, excused[:MAX_CYCLE_NOTES]

    def find_unconfirmed_cycle(self, released_families: Collection[LockId]) -> list[CycleNote]:
        """Return a note on the first cycle that has not stood yet, among locks never released."""
        locks = (
            report.lock
            for report in self.reports.values()
            if report.record is None
            if not (released_families and family_of(report.lock.id) in released_families)
        )
        for cycle in self._find_lasting_cycles(WaitGraph(locks)):
            if self._measure_cycle_age_s(cycle) < self.min_stood_s:
                return [CycleNote(_name_locks(cycle), is_excused=False)]
        return []

    def _find_lasting_cycles(self, graph: WaitGraph) -> Iterator[Cycle]:
        """Yield the cycles that will not resolve themselves by an expiry."""
        cycles = graph.find_cycles()
        return (cycle for cycle in cycles if not any(map(self._is_expiring, cycle.edges)))

    def _is_within_own_limit(self, lock: LockId) -> bool:
        """
        Return whether a [[lock]] table limits a hold, and it is not proven to be over the limit.

        A flag or a [[prefix]] is set for many locks, and says nothing about how long these two run.
        """
        report = self.reports[lock]
        limits_s = (self.policy.settings_for(lock.name).declared_limit_s, report.max_hold_s)
        return all(limit_s is not None and report.held_s < limit_s for limit_s in limits_s)

    def count_keys(self, lease: LeaseId) -> int:
        """Count a lease's keys: as etcd reported them, or among the scanned locks if more."""
        trace = self.traces.get(lease)
        return max(len(trace.attached_keys if trace else ()), self._key_counts[lease])

    @cached_property
    def _key_counts(self) -> Counter[LeaseId]:
        keys = {key.key: key.lease_id for report in self.held for key in report.lock.keys}
        return Counter(keys.values())

    def _build_verdict(
        self, cycle: Cycle, blocked: Sequence[Evidence], *, has_retries: bool
    ) -> Verdict:
        """Build the verdict on a cycle: a deadlock, or a self-deadlock if it has one session."""
        first = cycle.edges[0].lock
        edges = tuple(
            CycleEdge(edge.waiter, edge.lock.name, edge.waits_for) for edge in cycle.edges
        )
        cycle_evidence = WaitCycle(
            ring=edges,
            sessions=len(cycle.sessions),
            stood_s=self._measure_cycle_age_s(cycle, has_retries=has_retries),
            has_retries=has_retries,
        )
        kind, remedy = VerdictKind.DEADLOCK, Advice.END_NAMED_SESSION
        if len(edges) == 1:
            # The session waits for itself: Go's Mutex waits for every older key under its name, so
            # this happens when it locks a parent of a name that it holds. Two sessions of one
            # client are not recognized as a self-deadlock: independent clients can renew in step
            # too.
            kind, remedy = VerdictKind.SELF_DEADLOCK, Advice.NEVER_LOCK_ABOVE
        elif cycle.breaker is None:  # no single session's revocation breaks every cycle
            remedy = Advice.END_SESSIONS_ONE_BY_ONE
        return Verdict(
            kind=kind,
            severity=Severity.CRITICAL,
            # A client that retries may yet give up and release its own lock.
            confidence=Confidence.LIKELY if has_retries else Confidence.PROVEN,
            lock=first.id,
            key=first.holder.key if first.holder else None,
            # Each session once, in order. `behind` is the session that `waiter` waits for.
            leases=tuple(
                dict.fromkeys(lease for edge in edges for lease in (edge.behind, edge.waiter))
            ),
            reason=cycle_evidence,
            evidence=(cycle_evidence, self._describe_breaker(cycle.breaker), *blocked),
            remedy=remedy,
        )

    def _describe_breaker(self, breaker: LeaseId | None) -> Evidence:
        """Return the evidence of which session to revoke, or that no single one is enough."""
        if breaker is None:
            return NoSingleBreak()
        return CheapestBreak(breaker, self.count_keys(breaker), self._waiter_counts[breaker])

    @cached_property
    def _waiter_counts(self) -> Counter[LeaseId]:
        """For each session, the number of waiters for the locks that it holds."""
        counts: Counter[LeaseId] = Counter()
        for report in self.reports.values():
            counts[report.lock.keys[0].lease_id] += len(report.lock.waiters)
        return counts

    def _measure_cycle_age_s(self, cycle: Cycle, *, has_retries: bool = False) -> float:
        """Return how long a cycle has stood, at least: as long as its youngest hold or wait."""
        ages_s = []
        for waiter, lock, _ in cycle.edges:
            waits_s = [self.waited_s[key.key] for key in lock.waiters if key.lease_id == waiter]
            if has_retries:
                waits_s.append(self.queued[lock.id][waiter])
            ages_s += [self.reports[lock.id].held_s, max(waits_s)]
        return min(ages_s)

    def _is_expiring(self, edge: WaitEdge) -> bool:
        """Return whether either lease of an edge is gone or expiring, which breaks the cycle."""
        traces = (self.traces.get(lease) for lease in (edge.waiter, edge.waits_for))
        return any(trace is not None and (trace.is_gone or is_overdue(trace)) for trace in traces)


def _name_locks(cycle: Cycle) -> tuple[bytes, ...]:
    return tuple(sorted({edge.lock.name for edge in cycle.edges}))


def _add_deadlock(report: LockReport, deadlock: _Deadlock) -> LockReport:
    """
    Put the deadlock's verdict first in a report, and drop the verdicts that it explains.

    A shared lease is explained only if all its keys are part of the deadlock.
    """
    explained = EXPLAINED_BY_DEADLOCK
    if report.holder_trace and deadlock.keys.issuperset(report.holder_trace.attached_keys):
        explained |= {VerdictKind.SHARED_LEASE}
    others = [verdict for verdict in report.verdicts if verdict.kind not in explained]
    # Every holder in a deadlock waits. If that protected them, nothing could break it.
    return replace(report, verdicts=(deadlock.verdict, *others), waits_for=None)


def _adjust_root(report: LockReport, blocked_evidence: Sequence[Evidence]) -> LockReport:
    """
    Adjust the finding on a lock that blocks other locks.

    It gets the evidence of what is blocked, and becomes CRITICAL if it is proven or likely.
    """
    first, *others = report.verdicts
    if not first.is_finding:
        return report
    if first.confidence in {Confidence.PROVEN, Confidence.LIKELY}:
        first = replace(first, severity=Severity.CRITICAL)
    return replace(report, verdicts=(first.with_evidence(*blocked_evidence), *others))


def _adjust_blocked(report: LockReport, wait: HolderWaits) -> LockReport:
    """Note which lock the holder is waiting for. A suspected leak is then only possible."""
    first, *others = report.verdicts
    if first.kind is VerdictKind.SUSPECTED_LEAK:
        first = replace(first, confidence=Confidence.POSSIBLE, remedy=Advice.FREE_OTHER_LOCK_FIRST)
    return replace(report, waits_for=wait, verdicts=(first.with_evidence(wait), *others))


def _note_wait(report: LockReport, wait: HolderWaits) -> LockReport:
    """Record what the holder may be stuck behind, and add that to the evidence of a leak."""
    if report.waits_for and not report.waits_for.is_attempt:
        wait = report.waits_for  # a key that is still queued says more than an attempt

    def add_wait(verdict: Verdict) -> Verdict:
        if verdict.kind not in LOCK_LEAKS or first_evidence([verdict], HolderWaits):
            return verdict
        remedy = Advice.FREE_OTHER_LOCK_FIRST if wait.is_likely_cause else verdict.remedy
        return replace(verdict, remedy=remedy).with_evidence(wait)

    verdicts = tuple(map(add_wait, report.verdicts)) if report.has_finding else report.verdicts
    return replace(report, waits_for=wait, verdicts=verdicts)


def note_awaited_readers(
    reports: list[LockReport], readers: Mapping[Hold, bytes]
) -> list[LockReport]:
    """Note which writers wait for a reader. If one is freed, it enters beside the next writer."""

    def note(report: LockReport) -> LockReport:
        reader = readers.get(report.lock.holder.hold) if report.lock.holder else None
        return _note_wait(report, HolderWaits(reader)) if reader else report

    return list(map(note, reports)) if readers else reports


KEY_VERDICTS = frozenset(
    {VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, VerdictKind.ETERNAL_LOCK}
)
"""The verdicts that are about a key itself, and so are the same in every queue that it blocks."""


def unify_foreign_holder_verdicts(reports: Sequence[LockReport]) -> list[LockReport]:
    """
    Give all the queues that one foreign key blocks the same verdict, so that it is listed once.

    Go's Mutex waits for every older key under its name, so one key can block several locks. The
    verdict is taken from the queue with the most waiters.
    """
    blocked = [report for report in reports if report.lock.foreign_holder]
    shared: dict[tuple[bytes | None, VerdictKind], Verdict] = {}
    for report in sorted(blocked, key=lambda report: -len(report.lock.waiters)):
        verdict = report.verdict
        if verdict.kind in KEY_VERDICTS:
            shared.setdefault((verdict.key, verdict.kind), verdict)
    if not shared:
        return list(reports)

    def unify(verdict: Verdict) -> Verdict:
        return shared.get((verdict.key, verdict.kind), verdict)

    return [replace(report, verdicts=tuple(map(unify, report.verdicts))) for report in reports]
