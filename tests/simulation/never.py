"""Statements without a predicate: those that no world produces, and those that claim nothing."""

from lockdoctor.core.evidence import (
    code,
    keys,
    leads,
    processes,
    renewals,
    short_holds,
)
from lockdoctor.core.evidence import coverage as coverage_gaps
from lockdoctor.core.evidence import holds as held
from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.evidence.holder_activity import HolderActivity
from lockdoctor.core.evidence.keys import NoLeader
from lockdoctor.core.model.verdict import Advice, UndeterminedReason, VerdictKind
from lockdoctor.core.report import notes
from lockdoctor.core.report.duplicate_candidates import RepeatedValue
from lockdoctor.core.report.notes import KeysOutside
from tests.simulation.predicates.registry import Sentence

_PROCESSES = "no world has processes to profile; tests/unit/processes has recordings of real ones"
_ADDRESSES = "no world has a network to capture; tests/support/data/captures has recordings"
_HISTORY = "a world's history never fails; tests/unit/history covers failures"
_PROGRESS = "no world configures a progress check; tests/unit/scan covers them"
_ANSWERED = "the fake cluster answers or denies every request; tests/unit/core covers the rest"
_POLICY = "no world has accepted findings; tests/unit/commands/check covers them"

_MAP = "no world has the prefix /; tests/unit/core/report/test_cluster_map.py covers it"

NEVER: dict[Sentence, str] = {
    KeysOutside: _MAP,
    processes.KeptAliveBy: _PROCESSES,
    processes.SessionDropped: _PROCESSES,
    HolderActivity: _PROCESSES,
    leads.CodeLead: _PROCESSES,
    leads.CodeCallers: _PROCESSES,
    leads.CodeMentions: _PROCESSES,
    leads.SharedSession: _PROCESSES,
    processes.KeptAliveFrom: _ADDRESSES,
    processes.WrittenFrom: _ADDRESSES,
    processes.OpenerEnded: _PROCESSES,
    processes.OpenerParked: _PROCESSES,
    **dict.fromkeys((code.LeakingCode, code.StillRunning, code.CodeUndecided), _PROCESSES),
    Advice.CLOSE_SESSIONS_UNLESS_KEPT: _PROCESSES,
    processes.ProcessSessions: _PROCESSES,
    processes.UnattributedSessions: _PROCESSES,
    processes.ServerCounted: _PROCESSES,
    coverage_gaps.ProcessPart: _PROCESSES,
    coverage_gaps.GoPart: _PROCESSES,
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
    notes.HistoryReplaced: _HISTORY,
    notes.AcceptanceWithoutEffect: _POLICY,
    notes.UnmatchedTable: _POLICY,
    notes.SimilarPrefix: "no key of a world lies beside its prefix",
    notes.EarlierKey: "no world names a lease",
    notes.LeaseOfData: "no world names a lease",
    notes.KeysOmitted: "only `show` leaves keys out",
    held.FreedBefore: "no run follows the one that frees locks; tests/unit/remediation has some",
    renewals.Quarantined: "as FreedBefore",
    notes.SharedName: "the clients of a lock all use one layout",
    notes.KeyIsData: "no world names a key",
    str: "an adapter's own message: the fake cluster has none",
    Advice.NOTHING_TO_DO_LEASE_ENDED: "a report leaves out sessions that have ended",
    Part.KEYS_AT_END: "the fake cluster answers every read of keys",
    Part.LEASE_USE: "only `revoke --sessions` has it; tests/unit/remediation covers it",
    keys.QueueCut: "every world is scanned whole; tests/unit/core cuts queues",
    UndeterminedReason.QUEUE_CUT: "as QueueCut",
    Advice.SCAN_WHOLE_LOCK: "as QueueCut",
    UndeterminedReason.READ_TIMED_OUT: _ANSWERED,
    UndeterminedReason.READ_FAILED: _ANSWERED,
    UndeterminedReason.NO_TTL: _ANSWERED,
    UndeterminedReason.RUN_ENDED: _ANSWERED,
}
"""Statements that no world produces, with the reason. The simulation fails if one occurs."""

SELDOM: frozenset[Sentence] = frozenset(
    {
        UndeterminedReason.NO_LEASE,
        UndeterminedReason.BLOCKED_BY_OTHER_KIND,
        keys.LeasesLeftBehind,
        held.ReportedBefore,
        short_holds.ShortHolds,
        short_holds.SlowExpiry,
        RepeatedValue,
        VerdictKind.NO_LEADER,
        NoLeader,
        notes.UnleasedLockNames,
    }
)
"""
Statements that are too rare in random worlds to require a minimum count.

They need a key of a likely or configured kind that has no lease or lies under a lock's name, or a
key with hundreds of leases, or hours of checks, or a long TTL, or busy peers, or a Patroni that
loses only its leader. The simulation checks them when they occur; unit tests and a fixed scene
produce them on purpose.
"""

ASKS_ONLY: frozenset[Sentence] = frozenset(
    {
        Advice.NOTHING,
        Advice.ASK_CANDIDATES,
        Advice.NOTHING_TO_DO_FOR_ONE,
        Advice.FIND_PURPOSE_OF_KEY,
        Advice.FIND_PURPOSE_OF_BLOCKING_KEY,
        Advice.DELETE_KEY,
        Advice.DELETE_REGISTRATION,
        Advice.FREE_AND_FIX,
        Advice.REVOKE_AND_FIX,
        Advice.FIT_TTL_TO_JOB,
        Advice.STATE_LIMIT,
        Advice.STATE_KIND,
        Advice.ASK_HOLDER,
        Advice.WAIT_OR_REVOKE,
        Advice.FIND_SERVICE,
        Advice.FIND_ELECTIONS,
        Advice.STOP_OLD_HOLDER,
        Advice.KEEP_WAITERS_ALIVE,
        Advice.UNLOCK_THEN_KEEP_ALIVE,
        Advice.FREE_OTHER_LOCK_FIRST,
        Advice.LET_HOLDER_FINISH,
        Advice.SCAN_AGAIN,
        Advice.LET_RUN_END,
        Advice.SCAN_AGAIN_KEY_ENDS,
        Advice.SCAN_AGAIN_PAST_LIMIT,
        Advice.SCAN_AGAIN_STEADY_LEADER,
        Advice.UNLOCK_OWN_KEY,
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
        Advice.CHECK_EACH_HOLDER,
    }
)
"""Advice that only recommends an action, and claims nothing beyond its verdict."""
