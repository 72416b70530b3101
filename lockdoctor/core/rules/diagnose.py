"""Apply the rules to one lock, in order of precedence."""

from lockdoctor.core.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.rules import lease_rules, lock_rules, orphaned_leases, stuck_holds
from lockdoctor.core.rules.lock_context import LockContext, StateRule

STATE_RULES: tuple[StateRule, ...] = (
    lock_rules.detect_eternal_lock,
    lock_rules.detect_eternal_registration,
    lease_rules.detect_dangling_holder,
    lease_rules.detect_overdue_lease,
    lease_rules.classify_quarantined,
    lease_rules.classify_finished_task,
    orphaned_leases.detect_leaked_lock,
    lease_rules.detect_reset_by_elections,
    orphaned_leases.detect_likely_leak,
    stuck_holds.detect_unrenewed_hold,
    lease_rules.classify_slow_lease,
    lock_rules.detect_expiring,
    # The four rules that can classify a lock with ordinary keepalives as healthy:
    lock_rules.clear_if_released,
    lock_rules.clear_if_held_by_design,
    lock_rules.clear_if_within_limit,
    lock_rules.clear_if_usual_length,
    orphaned_leases.detect_suspected_leak,
    stuck_holds.detect_much_longer_hold,
    lock_rules.report_undetermined,
)
"""The rules for a lock's state. The first verdict wins, and the last rule always returns one."""

OTHER_RULES = (
    lease_rules.detect_lost_lock,
    lock_rules.detect_duplicate_candidate,
    lock_rules.detect_stalled_holder,
    lock_rules.detect_blocked_queue,
    lock_rules.detect_eternal_waiter,
    lease_rules.detect_dangling_waiter,
    lease_rules.detect_expiring_waiters,
    lease_rules.detect_late_renewal,
    lease_rules.detect_long_ttl,
    lease_rules.detect_leases_left_behind,
    lease_rules.detect_shared_lease,
)
"""Rules for additional problems. All of them run, and each is passed the lock's state verdict."""


SUPERSEDE_OK_STATE = frozenset(
    {VerdictKind.LOST_LOCK, VerdictKind.SELF_DEADLOCK, VerdictKind.STALLED_HOLDER}
)
"""If one of these is a warning or worse, the lock's state verdict is dropped if it is OK."""


def diagnose(context: LockContext) -> tuple[Verdict, ...]:
    """
    Return the verdicts on one lock, worst first.

    A lock that was lost, or whose holder is stalled, is not also reported as healthy.
    """
    state = next(verdict for rule in STATE_RULES if (verdict := rule(context)))
    state = stuck_holds.note_limit_ahead(context, state)
    others = [verdict for rule in OTHER_RULES if (verdict := rule(context, state))]
    if state.severity is Severity.OK and any(
        verdict.severity and verdict.kind in SUPERSEDE_OK_STATE for verdict in others
    ):
        return tuple(sorted(others, key=lambda verdict: -verdict.severity))
    verdicts = [state, *others]
    if state.severity and state.confidence is Confidence.POSSIBLE:
        # List a lost lock before a merely possible finding on its next holder. The sort by severity
        # below is stable, so it keeps this order for equal severities.
        verdicts.sort(key=lambda verdict: verdict.kind is not VerdictKind.LOST_LOCK)
    return tuple(sorted(verdicts, key=lambda verdict: -verdict.severity))
