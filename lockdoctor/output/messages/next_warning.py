"""Predict when `check` and `serve` will warn about a hold that is not a finding yet."""

import math

from lockdoctor.core.evidence.holds import WarnsAfter
from lockdoctor.core.evidence.renewals import Unobservable
from lockdoctor.core.formatting import MINUTES_FROM_S, duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from lockdoctor.core.report.findings import LockReport


def is_young_suspect(lock: LockReport) -> bool:
    """Return whether a lock is a suspect that has not been held long enough for a warning."""
    return lock.verdict.kind is VerdictKind.SUSPECTED_LEAK and not lock.verdict.severity


def has_excused_give_ups(lock: LockReport) -> bool:
    """
    Return whether waiters gave up on a lock that has a limit and no finding.

    While a hold is within its limit, waiters that give up do not cause a finding.
    """
    has_limit = lock.max_hold_s is not None and lock.lock.kind is Kind.LOCK
    return has_limit and lock.gave_up_count > 0 and not lock.verdict.severity


def time_to_warning_s(lock: LockReport) -> float:
    """
    Return the seconds until a hold becomes a warning; infinity if that is not expected.

    This applies to a suspect that has not been held long enough for a warning yet. It also applies
    to a hold that is still within its limit, if waiters have given up on it.
    """
    if lock.has_finding:  # a young suspect in a deadlock, for example, raises an alert already
        return math.inf
    if warns := first_evidence(lock.verdicts, WarnsAfter):
        return warns.after_s - lock.held_s
    if is_young_suspect(lock):
        return math.inf
    is_ending = lock.verdict.kind is VerdictKind.EXPIRING  # the lease may expire first
    if lock.max_hold_s is None or is_ending or not has_excused_give_ups(lock):
        return math.inf
    left_s = lock.max_hold_s - lock.held_s
    # A check is too short to reach the verdict `expiring`, but it can see that a keepalive is
    # overdue. Predict no warning if the lease would expire before the limit.
    unseen = first_evidence(lock.verdicts, Unobservable)
    if unseen and unseen.is_overdue and unseen.granted_s - unseen.unrenewed_for_s < left_s:
        return math.inf
    return left_s


def format_next_warning(left_s: float) -> str:
    """Return "warns in 52m", or "" for never."""
    if math.isinf(left_s):
        return ""
    # Round long waits to minutes, so that a live page does not change every second.
    step_s = 60 if left_s > MINUTES_FROM_S else 1
    return f"warns in {duration(max(1, round(left_s / step_s)) * step_s)}"
