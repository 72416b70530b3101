"""Find deadlocks, and adjust the verdicts on locks that block one another."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import (
    Blocks,
    CheapestBreak,
    CycleEdge,
    HolderWaits,
    NoSingleBreak,
    WaitCycle,
)
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId, LockKey
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.duplicate_candidates import doubt_repeated_value
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.wait_graph import Cycle, WaitEdge, WaitGraph

TimeInRole = Callable[[LockReport, LockKey], float]
"""Returns how long a key has been in its role as holder or waiter; 0 if it was seen only once."""

EXPLAINED_BY_DEADLOCK = frozenset({VerdictKind.SUSPECTED_LEAK, VerdictKind.BLOCKED_QUEUE})
"""
The verdicts that a deadlock explains, and so replaces. A proven one also replaces leaked-lock.
"""


def analyze_waits(
    reports: Sequence[LockReport], in_place_s: TimeInRole
) -> tuple[list[LockReport], list[BlockedLock]]:
    """
    Find deadlocks, and locks that are stuck because their holders wait for other locks.

    A deadlock has one verdict, which all its locks share and which explains their long holds. A
    holder that is itself waiting is less likely to have leaked its lock. A holder that blocks other
    locks is more urgent. A leader that may be waiting for itself is not proven healthy.

    Returns:
        The adjusted reports, and the blocking tree.
    """
    # Only a lock that has a holder has an age.
    analyzer = _WaitAnalyzer([report for report in reports if report.age is not None], in_place_s)
    deadlocks: dict[LockId, list[_Deadlock]] = {}
    for deadlock in analyzer.find_deadlocks():
        for lock in deadlock.locks:
            deadlocks.setdefault(lock, []).append(deadlock)
    tree = analyzer.graph.build_blocking_tree()
    awaited_locks = analyzer.graph.map_awaited_locks()  # lock -> the one its holder waits for
    roots = {row.lock for row in tree if not row.level}  # the locks at the top of the tree

    def adjust(report: LockReport) -> LockReport:
        """Adjust a report to its lock's position: in a deadlock, behind another lock, or a root."""
        if not report.lock.waiters or report.age is None:
            return report  # it is not in the graph
        if report.verdict.kind is VerdictKind.LOST_LOCK:
            return report  # the verdict is about a previous holder
        lock_id = report.lock.id
        if lock_id in deadlocks:
            return _add_deadlocks(report, deadlocks[lock_id])
        report = doubt_repeated_value(report)
        if lock_id in awaited_locks:
            return _adjust_blocked(report, awaited_locks[lock_id])
        if lock_id in roots:
            return _adjust_root(report, analyzer.describe_blocked([lock_id]))
        return report

    return [adjust(report) for report in reports], tree


class _Deadlock(NamedTuple):
    """A deadlock's verdict, and the sessions, locks and keys that it involves."""

    verdict: Verdict
    sessions: frozenset[LeaseId]
    locks: frozenset[LockId]
    keys: frozenset[bytes]
    """The keys that its sessions have in those locks."""


class _WaitAnalyzer:
    """Turns the cycles of the wait-for graph into deadlock verdicts."""

    def __init__(self, held: Sequence[LockReport], in_place_s: TimeInRole) -> None:
        self.held = held
        self.reports = {report.lock.id: report for report in held if report.lock.waiters}
        self.traces = held[0].traces if held else {}  # all reports share one mapping
        self.in_place_s = in_place_s
        # The graph uses key counts to choose the session that is cheapest to revoke.
        self.graph = WaitGraph((report.lock for report in held), self.count_keys)

    def find_deadlocks(self) -> Iterator[_Deadlock]:
        """Yield every deadlock that will not resolve itself by an expiry."""
        for cycle in self.graph.find_cycles():
            if not any(map(self._is_expiring, cycle.edges)):
                locks = self.graph.find_involved_locks(cycle)
                keys = (key for lock in locks for key in self.reports[lock].lock.keys)
                cycle_keys = frozenset(key.key for key in keys if key.lease_id in cycle.sessions)
                yield _Deadlock(
                    self._build_verdict(cycle, locks), cycle.sessions, locks, cycle_keys
                )

    def count_keys(self, lease: LeaseId) -> int:
        """Count a lease's keys: as etcd reported them, or else among the scanned locks."""
        trace = self.traces.get(lease)
        return len(trace.attached_keys if trace else ()) or self._key_counts[lease]

    @cached_property
    def _key_counts(self) -> Counter[LeaseId]:
        keys = {key.key: key.lease_id for report in self.held for key in report.lock.keys}
        return Counter(keys.values())

    def describe_blocked(self, locks: Collection[LockId]) -> list[Evidence]:
        """Return the evidence of what some locks block in total; empty if it was not counted."""
        blocked = self.graph.count_blocked(locks)
        return [Blocks(waiters=blocked.waiters, locks=blocked.locks)] if blocked else []

    def _build_verdict(self, cycle: Cycle, locks: frozenset[LockId]) -> Verdict:
        """Build the verdict on a cycle: a deadlock, or a self-deadlock if it has one session."""
        first = cycle.edges[0].lock
        # The cycle has existed for as long as its youngest edge; 0 if an edge was seen only once.
        cycle_age_s = min(map(self._measure_edge_age_s, cycle.edges))
        # Proof needs a cycle that persisted over time, with every session waiting for a holder.
        is_proven = cycle_age_s > 0 and cycle.is_between_holders
        edges = tuple(
            CycleEdge(edge.waiter, edge.lock.name, edge.waits_for, edge.is_waiting_for_holder)
            for edge in cycle.edges
        )
        cycle_evidence = WaitCycle(ring=edges, sessions=len(cycle.sessions), stood_s=cycle_age_s)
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
            confidence=Confidence.PROVEN if is_proven else Confidence.LIKELY,
            lock=first.id,
            key=first.holder.key if first.holder else None,
            # Each session once, in order. `behind` is the session that `waiter` waits for.
            leases=tuple(
                dict.fromkeys(lease for edge in edges for lease in (edge.behind, edge.waiter))
            ),
            reason=cycle_evidence,
            evidence=(
                cycle_evidence,
                self._describe_breaker(cycle.breaker),
                *self.describe_blocked(locks),
            ),
            remedy=remedy,
        )

    def _describe_breaker(self, breaker: LeaseId | None) -> Evidence:
        """Return the evidence of which session to revoke, or that no single one is enough."""
        if breaker is None:
            return NoSingleBreak()
        return CheapestBreak(
            breaker, self.count_keys(breaker), self.graph.count_waiters_behind(breaker)
        )

    def _measure_edge_age_s(self, edge: WaitEdge) -> float:
        """Return how long both sessions of an edge have been in their roles, at least."""
        keys = (key for key in edge.lock.keys if key.lease_id in {edge.waiter, edge.waits_for})
        return min(self.in_place_s(self.reports[edge.lock.id], key) for key in keys)

    def _is_expiring(self, edge: WaitEdge) -> bool:
        """Return whether either lease of an edge is gone or expiring, which breaks the cycle."""
        traces = (self.traces.get(lease) for lease in (edge.waiter, edge.waits_for))
        return any(trace is not None and (trace.is_gone or is_overdue(trace)) for trace in traces)


def _add_deadlocks(report: LockReport, deadlocks: Sequence[_Deadlock]) -> LockReport:
    """
    Put the deadlock verdicts first in a report, and drop the verdicts that they explain.

    A holder that is only in front of a cycle, not in it, keeps its own verdicts. A shared lease is
    explained only if all its keys are part of the deadlock.
    """
    holder = report.lock.holder
    explained: frozenset[VerdictKind] = frozenset()
    for deadlock in deadlocks:
        if holder is not None and holder.lease_id in deadlock.sessions:
            explained |= EXPLAINED_BY_DEADLOCK  # suspected-leak and blocked-queue
            if deadlock.verdict.confidence is Confidence.PROVEN:
                explained |= {VerdictKind.LEAKED_LOCK}
            if report.holder_trace and deadlock.keys.issuperset(report.holder_trace.attached_keys):
                explained |= {VerdictKind.SHARED_LEASE}
    others = [verdict for verdict in report.verdicts if verdict.kind not in explained]
    return replace(report, verdicts=(*(deadlock.verdict for deadlock in deadlocks), *others))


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


def _adjust_blocked(report: LockReport, awaited: LockId) -> LockReport:
    """Note which lock the holder is waiting for. A suspected leak is then only possible."""
    first, *others = report.verdicts
    if first.kind is VerdictKind.SUSPECTED_LEAK:
        first = replace(first, confidence=Confidence.POSSIBLE, remedy=Advice.FREE_OTHER_LOCK_FIRST)
    return replace(report, verdicts=(first.with_evidence(HolderWaits(awaited.name)), *others))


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
