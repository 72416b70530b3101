"""Find deadlocks, and adjust the verdicts on locks that block one another."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import (
    MIN_WAIT_AGE_S,
    CycleEdge,
    HolderWaits,
    WaitCycle,
)
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Kind, Lock, LockId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.verdict import (
    DEADLOCK_VERDICTS,
    FLAGGING_VERDICTS,
    LOCK_LEAKS,
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.blocking_tree import BlockedLock, BlockingTree
from lockdoctor.core.report.duplicate_candidates import mark_repeated_value
from lockdoctor.core.report.findings import CyclePart, LockReport, SessionWaits
from lockdoctor.core.report.notes import CycleNote, RetryCycleNote
from lockdoctor.core.rules.holder_waits import Blockers, TimedQueue, Waits
from lockdoctor.core.rules.wait_graph import (
    Cycle,
    WaitEdge,
    can_deadlock,
    find_standing_cycles,
    map_awaited_locks,
)

MAX_CYCLE_NOTES = 3
"""The maximum number of notes on cycles in which every hold is still within its limit."""

type QueuedSessions = Mapping[LockId, Collection[LeaseId]]
"""For each lock, the sessions that were seen queued behind its current hold."""


class WaitAnalysis(NamedTuple):
    """The result of analyzing which locks wait for which: adjusted reports, tree rows and notes."""

    reports: list[LockReport]
    """The adjusted reports."""
    blocking: list[BlockedLock]
    notes: list[CycleNote]
    blockers: Blockers
    session_waits: SessionWaits


def compute_min_wait_age_s(window_s: float, policy: Policy) -> float:
    """Return how long a cycle must last to be a deadlock. A short --window can lower that."""
    if window_s < policy.min_deadlock_s:
        return MIN_WAIT_AGE_S
    return min(window_s, MIN_WAIT_AGE_S)


def analyze_waits(
    reports: Sequence[LockReport],
    queued: QueuedSessions,
    policy: Policy,
    *,
    window_s: float,
    compared_s: float,
    outside: Iterable[TimedQueue] = (),
    critical_for: Mapping[Hold, Collection[LeaseId]] | None = None,
) -> WaitAnalysis:
    """
    Find deadlocks, and locks that are stuck because their holders wait for other locks.

    All locks in a deadlock share one verdict, and each also keeps its own: see `CyclePart`.
    Waits that time out form no deadlock: on a replica, unrelated requests share the session of a
    holder, and queue for other locks all day. Outside a deadlock, the reports change as follows:

    - A holder that is itself waiting for another lock is less likely to have leaked its own.
    - A holder that indirectly blocks other locks is more urgent.
    - A leader that may be queued behind its own key is no longer proven healthy.

    Args:
        compared_s: The time between the first and the last read of the keys.
        outside: The unscanned queues in which holders wait. Their leases were not sampled, so they
            prove no deadlock.
        critical_for: Each hold's `LockReport.critical_for` in the previous run.
    """
    # Only a lock that has a holder has an age.
    held = [report for report in reports if report.age is not None]
    min_wait_age_s = compute_min_wait_age_s(window_s, policy)
    blocking = (report for report in held if report.is_blocking and report.lock.kind is Kind.LOCK)
    scanned = (TimedQueue.of(report, queued.get(report.lock.id, ())) for report in blocking)
    queues = [*outside, *scanned]
    analyzer = _WaitAnalyzer(held, policy, Waits(queues, min_wait_age_s))
    deadlocks, notes = analyzer.find_deadlocks()
    notes += analyzer.find_unconfirmed_cycle(_list_released_families(reports))
    # A run that was interrupted, or that has no window, is too short to show whether the waits
    # last. It reports no deadlock, but it still notes each wait that lasted for the whole run.
    # `check` does not need this fallback, because it knows the age of a wait from earlier checks.
    recent = analyzer
    if compared_s < min_wait_age_s and queues and (window_s or not policy.is_alerting):
        recent = _WaitAnalyzer(held, policy, Waits(queues, compared_s))
    tree = (recent if window_s else analyzer).tree
    rows = list(tree.list_rows())
    roots = {row.lock for row in rows if not row.level}  # the locks at the top of the tree
    queued_for = recent.waits.map_lasting_waits()

    def adjust(report: LockReport) -> LockReport:
        """Adjust a report to its lock's position: in a deadlock, behind another lock, or a root."""
        if not report.is_blocking or report.age is None:
            return report  # the lock is not in the wait-for graph
        lock_id = report.lock.id
        # The tree changes with each request of a replica. Without this, a leak would be CRITICAL
        # only while it is a root, and would page again each time that it became one.
        if critical_for and (sessions := critical_for.get(report.lock.keys[0].hold)):
            report = _escalate(report, sessions)
        if lock_id in deadlocks:
            return _add_deadlock(report, deadlocks[lock_id])
        if report.verdict.kind is VerdictKind.LOST_LOCK:
            return report  # the verdict is about a previous holder
        report = mark_repeated_value(report)
        if lock_id in tree.waits:
            return _adjust_blocked(report, analyzer.waits.describe(tree.waits[lock_id][0]))
        if lock_id in roots:
            report = _adjust_root(report, tree)
        if lock_id in queued_for:
            return _note_wait(report, queued_for[lock_id])
        return report

    tried, cycles = recent.waits.map_tried_locks(), recent.waits.find_mutual_waits()
    mutual = {session for cycle in cycles for session in cycle.sessions}
    adjusted = [_add_attempts(adjust(report), tried, mutual) for report in reports]
    # A cycle of standing waits has its own verdict or note.
    explained = {lock.name for lock in deadlocks}.union(*(note.locks for note in notes))
    shared = ({lock.name for lock in cycle.locks} for cycle in cycles if len(cycle.sessions) > 1)
    retries = filter(explained.isdisjoint, shared)
    session_waits = SessionWaits(
        recent.waits.map_queued_sessions(), tuple(sorted(map(sorted, retries)))
    )
    # Not `recent`: to a follow-up run of a tenth of a second, every busy lock looks stuck.
    return WaitAnalysis(adjusted, rows, notes, analyzer.waits.find_blockers(), session_waits)


def note_retrying_jobs(waits: WaitAnalysis, policy: Policy) -> Iterator[RetryCycleNote]:
    """Note each cycle of retries with a declared job, which may have no finding to show it."""
    cycles = waits.session_waits.retry_cycles
    waiting = (report for report in waits.reports if cycles and report.is_wait_mutual)
    jobs = {report.lock.name for report in waiting if _is_within_own_limit(report, policy)}
    return (RetryCycleNote(tuple(names)) for names in cycles if jobs.intersection(names))


def _is_within_own_limit(report: LockReport, policy: Policy) -> bool:
    """
    Return whether a hold has a limit from a [[lock]] table, and is not proven to exceed it.

    A limit from a flag or a [[prefix]] does not count. It applies to many locks, so it says nothing
    about how long this particular job runs.
    """
    limits_s = (policy.settings_for(report.lock.name).declared_limit_s, report.max_hold_s)
    return all(limit_s is not None and report.held_s < limit_s for limit_s in limits_s)


def _add_attempts(
    report: LockReport, tried: Mapping[LeaseId, HolderWaits], mutual: Collection[LeaseId]
) -> LockReport:
    """
    Adjust a report whose holder has tried to acquire another lock.

    A client that calls Lock with a timeout writes a new key for each attempt, so no single key
    waits long enough to appear in the wait-for graph.
    """
    holder = report.lock.holder
    if holder is None or holder.lease_id not in tried or report.verdict.kind in DEADLOCK_VERDICTS:
        return report
    report = replace(report, is_wait_mutual=holder.lease_id in mutual)
    return _note_wait(report, tried[holder.lease_id])


def _list_released_families(reports: Iterable[LockReport]) -> set[LockId]:
    """Return the families in which this run saw a hold end."""
    return {family_of(report.lock.id) for report in reports if report.activity.ends}


def _describe_blocked(tree: BlockingTree, locks: Collection[LockId]) -> list[Evidence]:
    """Return evidence of the total waiters and locks that `locks` block; empty if not counted."""
    blocked = tree.count_blocked(locks)
    return [blocked] if blocked and blocked.waiters else []


class _Deadlock(NamedTuple):
    """A deadlock's verdict, and one lock's part in it."""

    verdict: Verdict
    part: CyclePart | None
    """None if a session waits for itself."""


class _WaitAnalyzer:
    """Turns the cycles of the wait-for graph into deadlock verdicts and notes."""

    def __init__(self, held: Sequence[LockReport], policy: Policy, waits: Waits) -> None:
        self.waits = waits
        self.policy = policy
        self.reports = {report.lock.id: report for report in held if report.is_blocking}
        locks = filter(can_deadlock, (report.lock for report in self.reports.values()))
        self.locks = sorted(locks, key=lambda lock: lock.name)
        self.contended = [lock for lock in self.locks if lock.waiters]
        self.traces = held[0].traces if held else {}  # all reports share one mapping

    @cached_property
    def tree(self) -> BlockingTree:
        """The tree of locks that block other locks, counting only long enough holds and waits."""
        stuck = [lock for lock in self.contended if self.waits.has_lasted(lock, lock.keys[0])]
        return BlockingTree(self.locks, map_awaited_locks(stuck, self.waits.has_lasted))

    def find_deadlocks(self) -> tuple[dict[LockId, _Deadlock], list[CycleNote]]:
        """
        Return the deadlock of each deadlocked lock, and notes on cycles that are not deadlocks.

        If every hold in a cycle is still within the limit of its own [[lock]] table, those jobs may
        still finish. The cycle is then only a warning, or a note if the run alerts or writes.
        """
        cycles = find_standing_cycles(self.contended, self.waits.has_lasted)
        deadlocks, excused = {}, []
        # `longer_limit_wins` marks `revoke`, whose write policy judges each job by its own verdict.
        only_notes_jobs = self.policy.is_alerting or self.policy.longer_limit_wins
        for cycle in self._drop_expiring(cycles):
            locks = cycle.locks
            # Limits never excuse a cycle with one edge: a job that waits for itself cannot finish.
            may_finish = len(cycle.edges) > 1 and all(map(self._is_within_own_limit, locks))
            if may_finish and only_notes_jobs:
                excused.append(CycleNote(_name_locks(cycle), is_excused=True))
                continue
            blocked = _describe_blocked(self.tree, locks)
            verdict = self._build_verdict(cycle, self._pick_subject(cycle, locks), blocked)
            if may_finish:
                verdict = replace(verdict, severity=Severity.WARNING)
            parts = self._describe_parts(locks) if len(cycle.edges) > 1 else {}
            deadlocks.update({lock: _Deadlock(verdict, parts.get(lock)) for lock in locks})
        return deadlocks, excused[:MAX_CYCLE_NOTES]

    def _describe_parts(self, lock_ids: Collection[LockId]) -> dict[LockId, CyclePart]:
        """Return each lock's part in a cycle of several sessions."""
        reports = [self.reports[lock] for lock in sorted(lock_ids, key=lambda lock: lock.name)]
        prefixes = {report.lock.name: report.prefix for report in reports}
        return {
            lock: CyclePart(locks=prefixes, is_within_own_limit=self._is_within_own_limit(lock))
            for lock in lock_ids
        }

    def find_unconfirmed_cycle(self, released_families: Collection[LockId]) -> list[CycleNote]:
        """
        Return a note on the first cycle that is still too young to count as a deadlock.

        Locks whose family has had a hold end, in this run or in the history, are skipped. So are
        those whose waiters time out, because no longer scan would call that a deadlock.
        """
        locks = (
            report.lock
            for report in self.reports.values()
            if report.record is None and not report.gave_up_count
            if not (released_families and family_of(report.lock.id) in released_families)
        )
        for cycle in self._drop_expiring(find_standing_cycles(locks)):
            if self._measure_cycle_age_s(cycle) < self.waits.min_age_s:
                return [CycleNote(_name_locks(cycle), is_excused=False)]
        return []

    def _drop_expiring(self, cycles: Iterable[Cycle]) -> Iterator[Cycle]:
        """Yield the cycles that will not be broken by a lease expiring."""
        return (cycle for cycle in cycles if not any(map(self._is_expiring, cycle.edges)))

    def _is_within_own_limit(self, lock: LockId) -> bool:
        return _is_within_own_limit(self.reports[lock], self.policy)

    def _pick_subject(self, cycle: Cycle, locks: Iterable[LockId]) -> Lock:
        """
        Return the lock that a cycle's finding is on, which alerts and mails are named after.

        A job within its limit comes last, after a lock that is named like a leader. Neither gets a
        `revoke` step.
        """
        if len(cycle.edges) <= 1:
            return cycle.edges[0].lock

        def rank(lock: LockId) -> tuple[bool, bool]:
            return self._is_within_own_limit(lock), has_leader_word(lock.name)

        by_name = sorted(locks, key=lambda lock: lock.name)
        return self.reports[min((cycle.edges[0].lock.id, *by_name), key=rank)].lock

    def _build_verdict(self, cycle: Cycle, subject: Lock, blocked: Sequence[Evidence]) -> Verdict:
        """Build the verdict on a cycle: a deadlock, or a self-deadlock if it has one session."""
        edges = tuple(
            CycleEdge(edge.waiter, edge.lock.name, edge.waits_for) for edge in cycle.edges
        )
        cycle_evidence = WaitCycle(
            ring=edges,
            sessions=len(cycle.sessions),
            stood_s=self._measure_cycle_age_s(cycle),
        )
        kind, remedy = VerdictKind.DEADLOCK, Advice.CHECK_EACH_HOLDER
        if len(edges) == 1:
            # The session waits for itself. Go's Mutex waits for every older key under its name, so
            # this happens when a session holds /a/b and then locks /a.
            #
            # A client that does the same with two sessions is not recognized. Even if their
            # keepalives are in step, that does not prove that they belong to one client.
            kind, remedy = VerdictKind.SELF_DEADLOCK, Advice.NEVER_LOCK_ABOVE
        return Verdict(
            kind=kind,
            severity=Severity.CRITICAL,
            confidence=Confidence.PROVEN,
            lock=subject.id,
            key=subject.holder.key if subject.holder else None,
            # Each session once, in order. `behind` is the session that `waiter` waits for.
            leases=tuple(
                dict.fromkeys(lease for edge in edges for lease in (edge.behind, edge.waiter))
            ),
            reason=cycle_evidence,
            evidence=(cycle_evidence, *blocked),
            remedy=remedy,
        )

    def _measure_cycle_age_s(self, cycle: Cycle) -> float:
        """Return a lower bound on a cycle's age: the age of its youngest hold or wait."""
        ages_s = []
        for waiter, lock, _ in cycle.edges:
            waited_s = self.waits.queues[lock.id].waited_s
            waits_s = [waited_s[key.key] for key in lock.waiters if key.lease_id == waiter]
            ages_s += [self.reports[lock.id].held_s, max(waits_s)]
        return min(ages_s)

    def _is_expiring(self, edge: WaitEdge) -> bool:
        """Return whether either lease of an edge is gone or expiring, which breaks the cycle."""
        traces = (self.traces.get(lease) for lease in (edge.waiter, edge.waits_for))
        return any(trace is not None and (trace.is_gone or is_overdue(trace)) for trace in traces)


def _name_locks(cycle: Cycle) -> tuple[bytes, ...]:
    return tuple(sorted({edge.lock.name for edge in cycle.edges}))


def _add_deadlock(report: LockReport, deadlock: _Deadlock) -> LockReport:
    """Put the deadlock's verdict first. Only a self-deadlock explains why the lock is held."""
    own = [
        verdict
        for verdict in report.verdicts
        if deadlock.part or verdict.kind not in FLAGGING_VERDICTS
    ]
    # Clear `waits_for`, which normally prevents a waiting holder from being freed. Every holder in
    # a cycle is waiting, so with that protection none of them could ever be freed.
    return replace(report, verdicts=(deadlock.verdict, *own), waits_for=None, cycle=deadlock.part)


def _adjust_root(report: LockReport, tree: BlockingTree) -> LockReport:
    """Escalate the finding on a lock that blocks other locks, and add what it blocks."""
    if not report.verdict.is_finding:
        return report
    holders = (tree.locks[child].keys[0] for child in tree.children[report.lock.id])
    report = _escalate(report, {*report.critical_for, *(key.lease_id for key in holders)})
    first, *others = report.verdicts
    blocked = _describe_blocked(tree, [report.lock.id])
    return replace(report, verdicts=(first.with_evidence(*blocked), *others))


def _escalate(report: LockReport, sessions: Collection[LeaseId]) -> LockReport:
    """Make a proven or likely finding CRITICAL if any of these sessions waits for its lock."""
    first, *others = report.verdicts
    waiting = sorted({key.lease_id for key in report.lock.waiters}.intersection(sessions))
    is_sure = first.confidence in {Confidence.PROVEN, Confidence.LIKELY}
    if not (waiting and first.is_finding and is_sure) or first.kind is VerdictKind.LOST_LOCK:
        return report
    first = replace(first, severity=Severity.CRITICAL)
    return replace(report, verdicts=(first, *others), critical_for=tuple(waiting))


def _adjust_blocked(report: LockReport, wait: HolderWaits) -> LockReport:
    """Record which lock the holder is waiting for, and downgrade a suspected leak to possible."""
    first, *others = report.verdicts
    if first.kind is VerdictKind.SUSPECTED_LEAK:
        first = replace(first, confidence=Confidence.POSSIBLE, remedy=Advice.FREE_OTHER_LOCK_FIRST)
    return replace(report, waits_for=wait, verdicts=(first.with_evidence(wait), *others))


def _note_wait(report: LockReport, wait: HolderWaits) -> LockReport:
    """Record the lock that the holder may be stuck behind, also in its findings' evidence."""
    if report.waits_for and not report.waits_for.is_attempt:
        # A key that is still queued is stronger evidence than a past attempt.
        wait = report.waits_for

    def add_wait(verdict: Verdict) -> Verdict:
        if verdict.kind not in FLAGGING_VERDICTS or first_evidence([verdict], HolderWaits):
            return verdict
        is_excuse = verdict.kind in LOCK_LEAKS and wait.is_likely_cause
        remedy = Advice.FREE_OTHER_LOCK_FIRST if is_excuse else verdict.remedy
        return replace(verdict, remedy=remedy).with_evidence(wait)

    verdicts = tuple(map(add_wait, report.verdicts)) if report.has_finding else report.verdicts
    return replace(report, waits_for=wait, verdicts=verdicts)


def note_awaited_readers(
    reports: list[LockReport], readers: Mapping[Hold, bytes]
) -> list[LockReport]:
    """
    Record which writers are waiting for a reader, instead of any other wait of their sessions.

    The writer of a read-write lock already holds the lock's mutex, so it looks like a holder. If it
    were force-released, it would enter the critical section together with the next writer.
    """

    def note(report: LockReport) -> LockReport:
        reader = readers.get(report.lock.holder.hold) if report.lock.holder else None
        return (
            _note_wait(replace(report, waits_for=None), HolderWaits(reader)) if reader else report
        )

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
