"""The sentences that no world of the audit can bring, and those that claim nothing."""

from __future__ import annotations

from lockdoctor.analysis import notes
from lockdoctor.analysis.notes import KeysOutside
from lockdoctor.evidence import coverage as coverage_gaps
from lockdoctor.evidence import holds as held
from lockdoctor.evidence import keys, processes, queue
from lockdoctor.evidence.coverage import Part
from lockdoctor.evidence.keys import NoLeader
from lockdoctor.model.verdict import Advice, UndeterminedReason, VerdictKind
from tests.simulation.predicates.registry import Sentence

_PROCESSES = "no world has processes to profile; tests/unit/processes has recordings of real ones"
_ADDRESSES = "no world has a network to capture; tests/support/data/captures has recordings"
_HISTORY = "the history of a world never fails; tests/unit/history breaks it"
_PROGRESS = "no policy of a world names progress; tests/unit/scan has some"
_ANSWERED = "the fake cluster answers or denies every look-up; tests/unit/analysis has the others"
_POLICY = "no world has acceptances; tests/unit/check judges them"

_MAP = "no world has Patroni or the prefix /: tests/unit/analysis/test_cluster_map.py has both"

NEVER: dict[Sentence, str] = {
    **dict.fromkeys((VerdictKind.NO_LEADER, NoLeader, Advice.ASK_CANDIDATES, KeysOutside), _MAP),
    processes.KeptAliveBy: _PROCESSES,
    processes.KeptAliveFrom: _ADDRESSES,
    processes.WrittenFrom: _ADDRESSES,
    processes.OpenerEnded: _PROCESSES,
    processes.OpenerParked: _PROCESSES,
    processes.LeakingCode: _PROCESSES,
    Advice.CLOSE_SESSIONS_UNLESS_KEPT: _PROCESSES,
    processes.ProcessSessions: _PROCESSES,
    processes.UnattributedSessions: _PROCESSES,
    processes.ServerCounted: _PROCESSES,
    coverage_gaps.ProcessPart: _PROCESSES,
    coverage_gaps.MetricsPart: _PROCESSES,
    coverage_gaps.SourcePart: _PROCESSES,
    Part.OTHER_SOURCES: _PROCESSES,
    held.ProgressStopped: _PROGRESS,
    held.PageUnchanged: _PROGRESS,
    held.PageFailed: _PROGRESS,
    VerdictKind.STALLED_HOLDER: _PROGRESS,
    Advice.FIND_STALLED_WORK: _PROGRESS,
    Part.PROGRESS: _PROGRESS,
    Part.HISTORY: _HISTORY,
    Part.OWN_RUN: _HISTORY,
    notes.HistoryNotPruned: _HISTORY,
    notes.AcceptanceWithoutEffect: _POLICY,
    notes.SimilarPrefix: "no key of a world lies beside its prefix",
    notes.KeysLeftOut: "only `show` leaves keys out",
    held.FreedBefore: "no run follows the one that frees locks; tests/unit/remediation has some",
    notes.NamedData: "no world names a key",
    str: "an adapter's own message: the fake cluster has none",
    Advice.NOTHING_TO_DO_LEASE_ENDED: "a report leaves out sessions that have ended",
    Part.KEYS_AT_END: "the fake cluster answers every read of keys",
    keys.QueueCut: "every world is scanned whole; tests/unit/locks/recipes cut queues",
    UndeterminedReason.QUEUE_CUT: "as QueueCut",
    Advice.SCAN_WHOLE_LOCK: "as QueueCut",
    UndeterminedReason.READ_TIMED_OUT: _ANSWERED,
    UndeterminedReason.READ_FAILED: _ANSWERED,
    UndeterminedReason.NO_TTL: _ANSWERED,
    UndeterminedReason.RUN_ENDED: _ANSWERED,
    queue.NoSingleBreak: "no cycle of a world needs two ends; test_wait_graph.py has some",
    Advice.END_SESSIONS_ONE_BY_ONE: "as NoSingleBreak",
}
"""Each with its reason; one that occurs nevertheless fails the audit."""

SELDOM: frozenset[Sentence] = frozenset(
    {
        UndeterminedReason.NO_LEASE,
        UndeterminedReason.BLOCKED_BY_OTHER_KIND,
        keys.LeasesLeftBehind,
    }
)
"""
A key of a kind that is likely or stated, without a lease or below the name of a lock; and one with
hundreds of leases.

The audit judges them where they occur; tests/unit/analysis and a scene bring them about.
"""

ASKS_ONLY: frozenset[Sentence] = frozenset(
    {
        Advice.NOTHING,
        Advice.NOTHING_TO_DO_FOR_ONE,
        Advice.FIND_PURPOSE_OF_KEY,
        Advice.FIND_PURPOSE_OF_BLOCKING_KEY,
        Advice.DELETE_KEY,
        Advice.DELETE_REGISTRATION,
        Advice.FREE_AND_FIX,
        Advice.STATE_LIMIT,
        Advice.STATE_KIND,
        Advice.ASK_HOLDER,
        Advice.FIND_SERVICE,
        Advice.FIND_ELECTIONS,
        Advice.STOP_OLD_HOLDER,
        Advice.FREE_OTHER_LOCK_FIRST,
        Advice.SCAN_AGAIN,
        Advice.LET_RUN_END,
        Advice.SCAN_AGAIN_KEY_ENDS,
        Advice.SCAN_AGAIN_PAST_LIMIT,
        Advice.SCAN_AGAIN_STEADY_LEADER,
        Advice.CLOSE_SESSIONS,
        Advice.CLOSE_SESSIONS_UNLESS_POOLED,
        Advice.CLOSE_SESSIONS_UNLESS_SCALED_UP,
        Advice.FIND_FAILING_REVOKES,
        Advice.FIND_FAILING_REVOKES_AND_REVOKE,
        Advice.COMPARE_LEASE_LISTS,
        Advice.COMPARE_MEMBERS,
        Advice.RENEW_EARLIER,
        Advice.SHORTEN_TTL,
        Advice.KEEP_ONE_LEASE,
        Advice.RESIGN,
        Advice.RELEASE_EACH_LOCK,
        Advice.REGISTER_ONCE,
        Advice.NEVER_LOCK_ABOVE,
        Advice.END_NAMED_SESSION,
    }
)
"""Advice that says what to do, and no fact besides its verdict."""
