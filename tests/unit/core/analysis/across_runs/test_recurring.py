"""Findings that persist from prior runs."""

from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.recurring import RecurringFindings, identify_finding
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import SeenInEarlierRuns
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.prior_runs import PriorFinding, PriorRuns
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_verdict

ORDERS = LockId(b"/my-lock/orders", Recipe.GO_MUTEX)
HOLD = a_key().hold


def recurring_from(*findings: PriorFinding) -> RecurringFindings:
    return RecurringFindings(PriorRuns(runs=3, findings=findings), now=1000.0)


def a_prior_finding(
    kind: VerdictKind = VerdictKind.LEAKED_LOCK, hold: Hold | None = HOLD
) -> PriorFinding:
    return PriorFinding(kind=kind, lock=ORDERS, hold=hold, since_at=400.0, runs=2)


def a_prior_session_leak(*leases: int) -> PriorFinding:
    kind, ids = VerdictKind.LEAKED_SESSION, tuple(map(LeaseId, leases))
    return PriorFinding(kind=kind, lock=None, leases=ids, since_at=400.0, runs=2)


def a_leak_of(*leases: int) -> Verdict:
    verdict = a_verdict(VerdictKind.LEAKED_SESSION, leases=tuple(map(LeaseId, leases)))
    return replace(verdict, lock=None, key=None)


def evidence(*before: PriorFinding) -> tuple[Evidence, ...]:
    """Return the evidence of a leaked lock, given the previous run's findings."""
    report = a_lock_report(None, a_verdict(VerdictKind.LEAKED_LOCK))
    return recurring_from(*before).add_durations(report).verdict.evidence


def test_repeated_finding_reports_its_run_count_and_duration() -> None:
    assert SeenInEarlierRuns(runs=3, for_s=600.0, since_at=400.0) in evidence(a_prior_finding())


def test_finding_with_another_verdict_or_hold_is_new() -> None:
    bare = evidence()

    assert evidence(a_prior_finding(VerdictKind.SUSPECTED_LEAK)) == bare
    assert evidence(a_prior_finding(hold=Hold(HOLD.key, HOLD.create_revision - 1))) == bare
    assert evidence(a_prior_finding(hold=None)) == bare


def test_session_leak_recurs_while_it_shares_a_lease_with_the_prior_one() -> None:
    verdict = recurring_from(a_prior_session_leak(1, 2, 3)).add_duration(a_leak_of(3, 4))

    assert SeenInEarlierRuns(runs=3, for_s=600.0, since_at=400.0) in verdict.evidence
    assert recurring_from(a_prior_session_leak(1, 2)).add_duration(a_leak_of(3, 4)) == a_leak_of(
        3, 4
    )


def test_finding_is_identified_by_its_hold_or_its_leases() -> None:
    lock = a_lock(waiters=2)
    waits = a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock, key=lock.waiters[0].key)

    assert identify_finding(waits, a_lock_report(lock, waits)) == FindingSeen(
        VerdictKind.BLOCKED_QUEUE, ORDERS, hold=lock.waiters[0].hold
    )
    assert identify_finding(a_leak_of(7), None) == FindingSeen(
        VerdictKind.LEAKED_SESSION, None, leases=(LeaseId(7),)
    )


def test_duration_is_added_only_to_findings_and_is_never_negative() -> None:
    """The clock may have been set back."""
    healthy = a_verdict(VerdictKind.HEALTHY)
    before = replace(a_prior_finding(VerdictKind.HEALTHY), since_at=400.0)
    later = replace(a_prior_finding(), since_at=1000.5)

    assert recurring_from(before).add_duration(healthy, a_lock_report(None, healthy)) == healthy
    assert SeenInEarlierRuns(runs=3, for_s=0.0, since_at=1000.5) in evidence(later)
