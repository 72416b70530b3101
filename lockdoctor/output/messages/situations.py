"""Sort a finding by what its reader should do: its situation, and its evidence of a leak."""

import enum

from lockdoctor.core.evidence.code import LeakingCode, StillRunning
from lockdoctor.core.evidence.holds import FarBeyondPast, MovesByExpiry
from lockdoctor.core.locks.locks import Seniority
from lockdoctor.core.model.verdict import (
    LOCK_LEAKS,
    SESSION_LEAKS,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.output.messages.code_lines import find_code_answer, names_leaking_line
from lockdoctor.output.messages.findings import underlying_leak


class Situation(enum.Enum):
    """The category of a finding that determines which next steps are suggested."""

    HOLDER_EXITED = enum.auto()
    NOT_KEPT_ALIVE = enum.auto()
    """No recent keepalive was seen. The holder may be gone, paused, or renew rarely or never."""
    PRESUMED_LEADER = enum.auto()
    """The lock is named like a leader election. It is freed only after it exceeds a limit."""
    MAY_BE_WAITING = enum.auto()
    """
    The key may be a waiter. The steps are for an older key in its directory, the possible holder.
    """
    BEFORE_LIMIT = enum.auto()
    """The lock blocks others, but is not proven to be over its limit."""
    KNOWN_LEAK = enum.auto()
    """The hold has one of the `PROOFS`, and its holder is not a leader."""
    POSSIBLE_LEAK = enum.auto()
    """The holder may be a leader, or a long job."""
    SLOW_HOLDER = enum.auto()
    CYCLE = enum.auto()
    """The finding is on a whole cycle of waits. `cycle_steps` has the steps for its locks."""
    SESSION_LEAK = enum.auto()
    OTHER = enum.auto()

    __hash__ = object.__hash__  # Enum's own is Python code, and runs for each finding


RELEASABLE = frozenset({Situation.KNOWN_LEAK, Situation.POSSIBLE_LEAK})
"""The situations in which one command may free a lock together with a more severe one."""


def classify_finding(finding: Finding) -> Situation:
    """Return the first situation that applies to a finding."""
    verdict, lock = underlying_leak(finding)
    if lock is None:
        return Situation.SESSION_LEAK if verdict.kind in SESSION_LEAKS else Situation.OTHER
    if finding.is_cycle:
        return Situation.CYCLE
    if lock.has_holder_exited:
        return Situation.HOLDER_EXITED
    if verdict.kind in LOCK_LEAKS:
        return _classify_leak(verdict, lock)
    if not isinstance(verdict.reason, MovesByExpiry):
        is_slow = verdict.kind in {VerdictKind.BLOCKED_QUEUE, VerdictKind.STALLED_HOLDER}
        if lock.is_not_kept_alive or (is_slow and lock.slow_expiry is not None):
            return Situation.NOT_KEPT_ALIVE
        if is_slow:
            return Situation.SLOW_HOLDER
    return Situation.OTHER


def _classify_leak(verdict: Verdict, lock: LockReport) -> Situation:
    """Return the first excuse that a leak or suspect has, or else how certain it is."""
    if lock.is_presumed_leader:
        return Situation.PRESUMED_LEADER
    if lock.lock.seniority is Seniority.LATER:
        return Situation.MAY_BE_WAITING
    if verdict.kind is VerdictKind.SUSPECTED_LEAK and lock.max_hold_s is not None:
        return Situation.BEFORE_LIMIT
    finding = Finding(verdict, lock)
    is_doubtful = verdict.confidence is Confidence.POSSIBLE or lock.may_be_leader
    if is_doubtful and not (lock.has_own_proof or names_leaking_line(finding)):
        return Situation.POSSIBLE_LEAK
    return Situation.POSSIBLE_LEAK if is_unproven(finding) else Situation.KNOWN_LEAK


class LeakSign(enum.Enum):
    """
    The evidence that a hold has leaked, strongest first.

    Waiters are no such evidence: they show urgency, and queue behind a healthy job too.
    """

    OVER_LIMIT = enum.auto()
    RETURNED = enum.auto()
    """A stack shows that the function that acquired the lock has returned without releasing it."""
    OPEN_SESSIONS = enum.auto()
    FAR_LONGER = enum.auto()
    """Weak evidence: a healthy /jobs/backup is also held far longer than /jobs/poll."""
    CODE = enum.auto()
    """Weak evidence: a function that leaks on one path also acquires the locks of healthy jobs."""


PROOFS = {
    LeakSign.OVER_LIMIT: "over the limit",
    LeakSign.RETURNED: "with a leak in the code",
    LeakSign.OPEN_SESSIONS: "whose waiters leak sessions",
}
"""The evidence that justifies `revoke` without a condition. Each text completes "Free those"."""


def find_leak_sign(finding: Finding) -> LeakSign | None:
    """Return the best evidence that a hold has leaked, ignoring any excuse that it has."""
    verdict, lock = underlying_leak(finding)
    if lock is None:
        return None
    code, running = find_code_answer(finding), first_evidence([verdict], StillRunning)
    is_busy = running is not None and not running.parked_in  # so it may just be slow
    is_unusual = lock.is_much_longer or isinstance(verdict.reason, FarBeyondPast)
    signs = {
        LeakSign.OVER_LIMIT: verdict.kind is VerdictKind.LEAKED_LOCK,
        LeakSign.RETURNED: isinstance(code, LeakingCode) and code.rules_out_normal_use,
        LeakSign.OPEN_SESSIONS: lock.leaks_sessions and not is_busy,
        LeakSign.FAR_LONGER: is_unusual and not is_busy,
        LeakSign.CODE: names_leaking_line(finding),
    }
    return next((sign for sign, applies in signs.items() if applies), None)


def is_unproven(finding: Finding) -> bool:
    """Return whether a hold is suspect or blocking, and only the user can tell if it has leaked."""
    is_suspected = underlying_leak(finding).verdict.kind is VerdictKind.SUSPECTED_LEAK
    return is_suspected and find_leak_sign(finding) not in PROOFS


def has_waited(finding: Finding) -> bool:
    """Return whether a hold may be long only because its session has waited for another lock."""
    return finding.lock is not None and finding.lock.has_waited
