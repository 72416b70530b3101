"""Sort a finding by what can be said of it, which decides its sentence and its next steps."""

import enum

from lockdoctor.core.evidence.code import LeakingCode
from lockdoctor.core.evidence.holds import MovesByExpiry
from lockdoctor.core.locks.locks import Seniority
from lockdoctor.core.model.verdict import (
    LOCK_LEAKS,
    SESSION_LEAKS,
    Verdict,
    VerdictKind,
)
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.output.messages.code_lines import find_code_answer, names_leaking_line
from lockdoctor.output.messages.findings import underlying_leak


class Situation(enum.Enum):
    """The kinds of findings, with the strongest evidence first."""

    CYCLE = enum.auto()
    """The finding is on a whole cycle of waits."""
    OVER_LIMIT = enum.auto()
    OVER_LIMIT_OR_LEADER = enum.auto()
    HOLDER_EXITED = enum.auto()
    DROPPED = enum.auto()
    """The holder has dropped its Session or its Mutex, as one that locks for life does too."""
    RETURNED = enum.auto()
    """A stack shows that the function that acquired the lock has returned without releasing it."""
    HUNG = enum.auto()
    """No goroutine that has the lock has run for long. It may be waiting for something slow."""
    RETRIES = enum.auto()
    """A long hold in a cycle of waits that time out. Only a report's groups tell these apart."""
    LONG_HOLD = enum.auto()
    """
    The holder may be a leader, or a long job.

    Waiters prove no leak, since they queue behind a healthy job too. Nor does a hold that is far
    longer than its neighbors', or a function that leaks on one path but also serves healthy jobs.
    """
    BEFORE_LIMIT = enum.auto()
    """The lock blocks others, but is not proven to be over its limit."""
    MAY_BE_WAITING = enum.auto()
    """The key may be a waiter. The steps are for an older key in its directory."""
    PRESUMED_LEADER = enum.auto()
    """The lock is named like a leader election. It is freed only after it exceeds a limit."""
    NOT_KEPT_ALIVE = enum.auto()
    """No recent keepalive was seen. The holder may be gone, paused, or renew rarely or never."""
    SLOW_HOLDER = enum.auto()
    SESSION_LEAK = enum.auto()
    OTHER = enum.auto()
    RAN = enum.auto()
    """A long hold whose goroutine ran, or soon will. So does that of a retry loop."""

    __hash__ = object.__hash__  # Enum's own is Python code, and runs for each finding


PROVEN = frozenset({Situation.OVER_LIMIT, Situation.RETURNED})
"""The situations in which a hold is known to have leaked, and its holder is not a leader."""

UNPROVEN = frozenset({Situation.DROPPED, Situation.HUNG, Situation.LONG_HOLD, Situation.RAN})
"""The situations in which only the user can tell whether a hold has leaked."""

RELEASABLE = PROVEN | UNPROVEN | {Situation.OVER_LIMIT_OR_LEADER}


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
    """Return the first excuse that a leak or suspect has, or else its best evidence."""
    if lock.is_presumed_leader:
        return Situation.PRESUMED_LEADER
    if lock.lock.seniority is Seniority.LATER:
        return Situation.MAY_BE_WAITING
    finding = Finding(verdict, lock)
    if verdict.kind is VerdictKind.LEAKED_LOCK:
        may_lead = lock.may_be_leader and not (lock.has_own_proof or names_leaking_line(finding))
        return Situation.OVER_LIMIT_OR_LEADER if may_lead else Situation.OVER_LIMIT
    if lock.max_hold_s is not None:
        return Situation.BEFORE_LIMIT
    code = find_code_answer(finding)
    if isinstance(code, LeakingCode) and code.rules_out_normal_use:
        return Situation.RETURNED
    return _classify_long_hold(lock)


def _classify_long_hold(lock: LockReport) -> Situation:
    """Sort a hold that nothing else explains by what its holder is doing."""
    state = lock.holder_state
    if state is None or lock.cycle:
        return Situation.LONG_HOLD
    if state.is_probable_leak:
        return Situation.DROPPED
    if state.is_possible_hang:
        return Situation.HUNG
    return Situation.RAN if state.is_running else Situation.LONG_HOLD
