"""The conditions, evidence and remedy of each lease verdict."""

import math
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import Held
from lockdoctor.core.evidence.keys import LeasesLeftBehind, OtherKeys
from lockdoctor.core.evidence.queue import EndingDetail, HoldExpired, Waiters, WaitersNotRenewed
from lockdoctor.core.evidence.renewals import (
    Expired,
    KeyWithoutLease,
    LateRenewal,
    ListedNotFound,
    LongTtl,
    ResetByLeaders,
    SlowByDesign,
)
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.inference.sample_schedule import LATE_RENEWAL_FRACTION
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import QUARANTINE_MARK, LeaseId, LeaseNotFound, Sample
from lockdoctor.core.locks.locks import Kind, Renewal
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    Verdict,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lease_rules import (
    analyze_expiry,
    detect_lost_lock,
    detect_reset_by_elections,
)
from lockdoctor.core.rules.lock_context import DanglingKey, LockContext
from lockdoctor.core.rules.renewal_evidence import describe_renewals
from tests.support.analysis.verdicts import of_kind
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    NEVER_RENEWED,
    RENEWED_TWICE,
    SEEN_ONCE,
    WAITER,
    a_lock_context,
    changed,
    trace_at,
)
from tests.support.factories.reports import a_key, a_lease_sample, a_trace
from tests.support.simulated_lease import LEASE, SimulatedLease

ANY_TTL = Thresholds(max_ttl_s=math.inf)


def gone(lease: int, *times: float) -> RenewalTrace:
    """Return the trace of a lease that was not found at these times."""
    samples = [
        LeaseNotFound(lease_id=LeaseId(lease), asked_at=at, answered_at=at, raft_term=2)
        for at in times
    ]
    return build_trace(LeaseId(lease), samples, Leadership.from_samples([]))


def late(lease: int, *left: tuple[float, int]) -> RenewalTrace:
    """Return the trace of a 10s lease whose remaining TTL is negative."""
    samples: list[Sample] = [
        a_lease_sample(at=at, remaining_ttl_s=ttl, granted_ttl_s=10, lease_id=lease)
        for at, ttl in left
    ]
    return a_trace(samples=samples, lease_id=lease)


def test_overdue_leases_are_one_finding() -> None:
    traces = {
        LeaseId(3): late(3, (1.0, -1), (8.0, -8)),
        LeaseId(2): late(2, (1.0, -2), (8.0, -9)),
        LeaseId(1): late(1, (8.0, -9)),
    }
    (verdict,) = analyze_expiry(traces, [LeaseId(n) for n in (1, 2, 3, 4)], {})

    assert verdict == Verdict(
        kind=VerdictKind.OVERDUE,
        severity=Severity.WARNING,
        confidence=Confidence.PROVEN,
        leases=(LeaseId(2), LeaseId(3)),
        reason=Expired(leases=2, for_s=9.0),
        evidence=(Expired(leases=2, for_s=9.0),),
        remedy=Advice.FIND_FAILING_REVOKES,
    )


def test_listed_leases_that_lookups_cannot_find_are_one_ghost_finding() -> None:
    traces = {
        LeaseId(1): gone(1, 0.0, 10.0),
        LeaseId(2): gone(2, 5.0, 10.0),
        LeaseId(3): gone(3, 5.1, 11.0),
        LeaseId(4): gone(4, 0.0),
    }
    listed_at = 5.0 + CONFIRM_AFTER_S
    (verdict,) = analyze_expiry(traces, [], {LeaseId(n): listed_at for n in (1, 2, 3, 4, 5)})

    assert verdict == Verdict(
        kind=VerdictKind.GHOST_LEASE,
        severity=Severity.WARNING,
        confidence=Confidence.PROVEN,
        leases=(LeaseId(1), LeaseId(2)),
        reason=ListedNotFound(leases=2, for_s=10.0),
        evidence=(ListedNotFound(leases=2, for_s=10.0),),
        remedy=Advice.COMPARE_LEASE_LISTS,
    )


def test_dangling_key_advises_comparing_members() -> None:
    context = a_lock_context(CONTENDED, dangling=DanglingKey(HOLDER, 7.0), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.DANGLING)

    assert verdict.remedy is Advice.COMPARE_MEMBERS
    assert verdict.evidence == (
        KeyWithoutLease(for_s=7.0),
        Held(at_least_s=43.0, at_most_s=None),
        Waiters(1, longest_at_least_s=9.0),
    )


def test_overdue_holder_advises_a_manual_revoke() -> None:
    context = a_lock_context(CONTENDED, trace=late(LEASE, (11.0, -1), (22.0, -12)), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.OVERDUE)

    assert verdict.remedy is Advice.FIND_FAILING_REVOKES_AND_REVOKE
    assert verdict.evidence == (
        Expired(leases=1, for_s=12.0),
        Waiters(1, longest_at_least_s=9.0),
        Held(at_least_s=43.0, at_most_s=None),
    )


def test_late_renewal_reports_the_ttl_that_was_left() -> None:
    life = SimulatedLease(30, 0.0, renewals=[26.0, 45.0])
    lease_trace = trace_at(life, 1.0, 25.9, 40.0)
    verdict = of_kind(a_lock_context(trace=lease_trace), VerdictKind.LATE_RENEWAL)

    late_by = lease_trace.lowest_ttl_before_renewal_s()
    assert late_by is not None
    assert verdict.remedy is Advice.RENEW_EARLIER
    assert verdict.evidence == (LateRenewal(late_by, 30), describe_renewals(lease_trace))


@pytest.mark.parametrize(("over_s", "is_late"), [(-0.1, True), (0.0, True), (0.1, False)])
def test_renewal_with_at_most_a_sixth_of_the_ttl_left_is_late(over_s: float, is_late: bool) -> None:  # noqa: FBT001
    life = SimulatedLease(30, 0.0, renewals=[26.0, 45.0])
    lease_trace = trace_at(life, 1.0, 25.9, 40.0)
    lease_trace = replace(
        lease_trace,
        increases=(
            replace(lease_trace.increases[0], remaining_s=30 * LATE_RENEWAL_FRACTION + over_s),
        ),
    )

    kinds = [verdict.kind for verdict in diagnose(a_lock_context(trace=lease_trace))]
    assert (VerdictKind.LATE_RENEWAL in kinds) is is_late


def test_long_ttl_reports_the_limit_and_advises_shortening() -> None:
    verdict = of_kind(
        a_lock_context(trace=trace_at(SimulatedLease(601, 0.0), 1.0)), VerdictKind.LONG_TTL
    )

    assert verdict.remedy is Advice.SHORTEN_TTL
    assert verdict.evidence == (LongTtl(601, 600.0),)


def test_lock_of_a_recipe_that_never_renews_is_expiring() -> None:
    """ShedLock works this way, so a longer scan would show no renewal either."""
    lock = replace(MUTEX, renewal=Renewal.NEVER)
    trace = trace_at(SimulatedLease(3600, 0.0), 1.0)
    (verdict,) = diagnose(a_lock_context(lock, trace=trace, thresholds=ANY_TTL))

    assert (verdict.kind, verdict.severity) == (VerdictKind.EXPIRING, Severity.OK)
    assert verdict.remedy is Advice.NOTHING_TO_DO_EXPIRES
    assert trace.last is not None
    assert SlowByDesign(3600, trace.last.answered_at + trace.remaining_s) in verdict.evidence


@pytest.mark.parametrize(
    ("kind", "waiters", "after_s", "expected"),
    [
        (Kind.LOCK, 0, 1.0, VerdictKind.UNDETERMINED),
        (Kind.LOCK, 1, 1.0, VerdictKind.UNDETERMINED),
        (Kind.LOCK, 0, 30_000.0, VerdictKind.EXPIRING),
        (Kind.REGISTRATION, 0, 30_000.0, VerdictKind.HEALTHY),
    ],
)
def test_rarely_renewed_lease_does_not_suggest_a_longer_scan(
    kind: Kind, waiters: int, after_s: float, expected: VerdictKind
) -> None:
    """Vitess named locks and flannel subnets use leases of one day."""
    lock = replace(MUTEX, renewal=Renewal.RARE, kind=kind, waiters=(WAITER,) * waiters)
    trace = trace_at(SimulatedLease(86_400, 0.0), 0.5, after_s)
    (verdict,) = diagnose(a_lock_context(lock, trace=trace, thresholds=ANY_TTL))

    assert (verdict.kind, verdict.severity) == (expected, Severity.OK)
    assert not isinstance(verdict.remedy, WatchLonger)


def test_shared_lease_lists_the_keys_that_a_revoke_would_delete() -> None:
    samples: list[Sample] = [
        a_lease_sample(at=at, remaining_ttl_s=left, lease_id=LEASE, attached_keys=keys)
        for at, left, keys in ((0.0, 44, (HOLDER.key, b"/x")), (21.8, 57, None), (42.0, 56, None))
    ]
    context = a_lock_context(trace=a_trace(samples=samples, lease_id=LEASE))
    verdict = of_kind(context, VerdictKind.SHARED_LEASE)

    assert verdict.remedy is Advice.KEYS_GO_WITH_LEASE
    assert verdict.evidence == (OtherKeys(count=1, keys=(b"/x",)),)
    assert all(
        other.kind is not VerdictKind.SHARED_LEASE
        for other in diagnose(a_lock_context(trace=RENEWED_TWICE))
    )


def under_terms(*seen_left: tuple[float, int, int], took_s: float = 0.0) -> RenewalTrace:
    """Return the trace of a 30s lease from (time, remaining TTL, raft term) samples."""
    samples: list[Sample] = [
        a_lease_sample(
            at=at,
            remaining_ttl_s=left,
            granted_ttl_s=30,
            lease_id=LEASE,
            raft_term=term,
            took_s=took_s,
        )
        for at, left, term in seen_left
    ]
    return build_trace(LEASE, samples, Leadership.from_samples(samples))


def reset(**changes: Any) -> LockContext:
    """Return a hold at its 43s limit whose TTL was reset only across a leader change."""
    limits = Thresholds(max_hold_s=43.0)
    lease_trace = under_terms((0.0, 17, 2), (31.0, 29, 3))
    return a_lock_context(
        **{"trace": lease_trace, "thresholds": limits, "renewals_of_hold": 0, **changes}
    )


@pytest.mark.parametrize(
    ("left_s", "took_s", "confidence"),
    [
        (17, 0.0, Confidence.LIKELY),
        (17, 0.5, Confidence.POSSIBLE),
        (18, 0.0, Confidence.POSSIBLE),
    ],
)
def test_reset_by_elections_is_likely_if_a_renewal_was_overdue(
    left_s: int, took_s: float, confidence: Confidence
) -> None:
    """A client that renews every 10s is overdue after 11.5s."""
    lease_trace = under_terms((1.0, left_s, 2), (32.0, 29, 3), took_s=took_s)
    verdict = of_kind(
        reset(lock=CONTENDED, trace=lease_trace, waited_s=(9.0,)), VerdictKind.RESET_BY_ELECTIONS
    )

    assert (verdict.severity, verdict.confidence) == (Severity.CRITICAL, confidence)
    assert verdict.remedy is Advice.FIND_ELECTIONS
    assert verdict.evidence == (
        ResetByLeaders(
            leader_changes=1,
            over_s=31.0 + took_s,
            unrenewed_for_s=29.0 - left_s - took_s,
            granted_s=30,
        ),
        Held(at_least_s=43.0, at_most_s=None),
        Waiters(1, longest_at_least_s=9.0),
    )
    assert of_kind(reset(), VerdictKind.RESET_BY_ELECTIONS).severity is Severity.WARNING


@pytest.mark.parametrize(
    "changes",
    [
        {"lock": replace(MUTEX, kind=Kind.ELECTION)},
        {"is_released": True},
        {"trace": None},
        {"trace": gone(LEASE, 0.0)},
        {"thresholds": Thresholds()},
        {"age": None},
        {"age": HoldAge(at_least_s=42.9)},
        {"trace": under_terms((0.0, 17, 2), (30.0, 29, 3))},
        {"trace": under_terms((0.0, 29, 2), (31.0, -2, 2))},
        {"trace": under_terms((0.0, 29, 2), (31.0, -2, 3))},
        {"trace": under_terms((0.0, 5, 2), (10.0, 28, 2), (12.0, 26, 2), (43.0, 29, 3))},
        {
            "trace": build_trace(
                LEASE,
                [*reset().lease.trace.samples, *gone(LEASE, 70.0).samples],  # type: ignore[union-attr]
                Leadership.from_samples([]),
            )
        },
    ],
    ids=[
        "by design",
        "released",
        "not read",
        "never found",
        "no limit",
        "no age",
        "young",
        "within one TTL",
        "no leader change",
        "no TTL reset",
        "renewed",
        "gone",
    ],
)
def test_reset_by_elections_needs_an_unrenewed_hold_past_its_limit(
    changes: dict[str, Any],
) -> None:
    assert detect_reset_by_elections(reset(**changes)) is None


def stopped(at: float, left_s: int) -> RenewalTrace:
    """Return the trace of a 10s lease, renewed once, that has `left_s` left at time `at`."""
    samples: list[Sample] = [
        a_lease_sample(at=moment, remaining_ttl_s=left, granted_ttl_s=10, lease_id=LEASE)
        for moment, left in ((0.0, 4), (5.0, 9), (at, left_s))
    ]
    return a_trace(samples=samples, lease_id=LEASE)


BEFORE = a_key(lock=b"/l/q", lease_id=5, create_revision=1)


def expired(
    lease_trace: RenewalTrace | None, how: EndingDetail = EndingDetail.EXPIRED
) -> WatchedEnd:
    """Return the end of the previous hold, seen at 17s."""
    return WatchedEnd(BEFORE, 17.0, 91, how, trace=lease_trace)


@pytest.mark.parametrize(
    ("at", "left_s", "confidence"),
    [(15.0, 0, Confidence.LIKELY), (16.0, -1, Confidence.PROVEN)],
)
def test_lock_is_lost_if_its_renewed_lease_expired(
    at: float, left_s: int, confidence: Confidence
) -> None:
    """It is proven if a sample showed a negative TTL. Only the latest loss is reported."""
    lease_trace = stopped(at, left_s)
    earlier = WatchedEnd(WAITER, 16.5, 90, EndingDetail.EXPIRED, trace=stopped(14.0, 0))
    context = a_lock_context(CONTENDED, ended=(earlier, expired(lease_trace)), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.LOST_LOCK)

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, confidence)
    assert (verdict.key, verdict.remedy) == (BEFORE.key, Advice.STOP_OLD_HOLDER)
    assert verdict.evidence == (
        HoldExpired(
            seen_at=17.0,
            unrenewed_for_s=lease_trace.unrenewed_for_s,
            granted_s=10,
            is_certain=left_s < 0,
            lease=lease_trace.lease_id,
        ),
        describe_renewals(lease_trace),
        Waiters(1, longest_at_least_s=9.0),
    )


@pytest.mark.parametrize(
    ("kind", "ended"),
    [
        (Kind.REGISTRATION, expired(stopped(16.0, -1))),
        (Kind.LOCK, expired(stopped(16.0, -1), EndingDetail.REVOKED)),
        (Kind.LOCK, expired(None)),
        (Kind.LOCK, expired(late(LEASE, (16.0, -1)))),
    ],
    ids=["no lock", "revoked", "not read", "never renewed"],
)
def test_lock_is_not_lost_without_both_a_renewal_and_an_expiry(
    kind: Kind, ended: WatchedEnd
) -> None:
    context = a_lock_context(replace(MUTEX, kind=kind), ended=(ended,))

    assert detect_lost_lock(context, diagnose(a_lock_context())[0]) is None


def severities(context: LockContext) -> dict[VerdictKind, Severity]:
    return {verdict.kind: verdict.severity for verdict in diagnose(context)}


CHECK = Thresholds(is_alerting=True)
LOSS = expired(stopped(16.0, -1))
UNRENEWED_LOSS = expired(late(LEASE, (16.0, -1)))._replace(blocked_s=9.0)
RECOVERY = WatchedEnd(WAITER, 10.0, 90, EndingDetail.EXPIRED)
"""The end of a flagged hold, after the keepalive of `LOSS`."""


@pytest.mark.parametrize(
    ("ended", "changes", "severity"),
    [
        pytest.param((LOSS,), {"thresholds": CHECK}, Severity.OK, id="check"),
        pytest.param((LOSS,), {"flagged": {BEFORE.hold}}, None, id="flagged holder"),
        pytest.param((RECOVERY, LOSS), {}, None, id="its waiter"),
        pytest.param((RECOVERY, UNRENEWED_LOSS), {}, None, id="its unrenewed waiter"),
        pytest.param((RECOVERY._replace(seen_at=0.0), LOSS), {}, Severity.WARNING, id="later loss"),
        pytest.param((UNRENEWED_LOSS,), {}, Severity.WARNING, id="unrenewed and blocking"),
        pytest.param(
            (UNRENEWED_LOSS,), {"lock": replace(MUTEX, renewal=Renewal.NEVER)}, None, id="by design"
        ),
    ],
)
def test_scan_warns_of_an_expiry_unless_it_is_a_recovery_or_by_design(ended, changes, severity):
    context = changed(a_lock_context(ended=ended, flagged={WAITER.hold}), **changes)

    assert severities(context).get(VerdictKind.LOST_LOCK) is severity


def test_old_holder_that_has_exited_need_not_be_stopped():
    context = a_lock_context(ended=(expired(replace(LOSS.trace, has_client_exited=True)),))

    assert of_kind(context, VerdictKind.LOST_LOCK).remedy is Advice.NOTHING_TO_DO_LOCK_FREED


OVERDUE_WAITER = a_lock_context(
    replace(CONTENDED, kind=Kind.ELECTION), unrenewed_waiters=WaitersNotRenewed(30.0, 1)
)
EXPIRED_WAITER = a_lock_context(
    replace(MUTEX, kind=Kind.ELECTION), activity=QueueActivity(expired_waiters=1)
)
YOUNG_WAITER = changed(OVERDUE_WAITER, unrenewed_waiters=None)


@pytest.mark.parametrize(
    ("context", "is_reported"),
    [
        (OVERDUE_WAITER, True),
        (EXPIRED_WAITER, True),
        (changed(YOUNG_WAITER, expiring_waiter_runs=2), False),
        (changed(EXPIRED_WAITER, has_live_waiter=True), False),
        (changed(OVERDUE_WAITER, trace=SEEN_ONCE), False),
        (changed(OVERDUE_WAITER, lock=CONTENDED), False),
        (changed(OVERDUE_WAITER, lock=replace(CONTENDED, kind=Kind.UNKNOWN)), False),
        (changed(OVERDUE_WAITER, ended=(LOSS,), flagged={BEFORE.hold}), False),
    ],
    ids=["overdue", "expired", "young", "one alive", "no keepalive", "suspect", "data", "recovery"],
)
def test_scan_warns_of_expiring_waiters_behind_a_healthy_holder(context, is_reported):
    severity = severities(context).get(VerdictKind.EXPIRING_WAITERS)

    assert severity is (Severity.WARNING if is_reported else None)


@pytest.mark.parametrize(
    ("context", "earlier_runs", "severity"),
    [
        (OVERDUE_WAITER, 0, Severity.OK),
        (OVERDUE_WAITER, 1, Severity.WARNING),
        (changed(OVERDUE_WAITER, trace=SEEN_ONCE), 1, Severity.WARNING),
        (changed(OVERDUE_WAITER, trace=NEVER_RENEWED), 1, None),
        (YOUNG_WAITER, 1, None),
        (YOUNG_WAITER, 2, Severity.WARNING),
        (EXPIRED_WAITER, 1, None),
        (EXPIRED_WAITER, 2, Severity.WARNING),
        (changed(EXPIRED_WAITER, activity=QueueActivity()), 2, None),
    ],
)
def test_check_warns_of_expiring_waiters_from_its_second_run(context, earlier_runs, severity):
    """The alert then stays while they queue again, and ends when no waiter has been seen."""
    context = changed(context, thresholds=CHECK, expiring_waiter_runs=earlier_runs)

    assert severities(context).get(VerdictKind.EXPIRING_WAITERS) is severity


def test_dangling_holder_without_waiters_is_a_warning():
    context = a_lock_context(dangling=DanglingKey(HOLDER, 7.0))

    assert severities(context) == {VerdictKind.DANGLING: Severity.WARNING}


QUARANTINED = replace(SEEN_ONCE, lease_id=LeaseId(QUARANTINE_MARK << 32))


def test_move_to_a_quarantine_lease_is_not_a_keepalive():
    context = a_lock_context(trace=QUARANTINED, rewrites=1, thresholds=Thresholds(max_hold_s=1.0))

    assert severities(context) == {VerdictKind.EXPIRING: Severity.OK}
    assert VerdictKind.LEAKED_LOCK in severities(changed(context, trace=SEEN_ONCE))


@pytest.mark.parametrize(
    "changes",
    [
        {"trace": late(LEASE, (11.0, -1), (22.0, -12))},
        {"trace": QUARANTINED},
        {"trace": SEEN_ONCE, "lock": replace(MUTEX, renewal=Renewal.NEVER)},
    ],
    ids=["overdue", "quarantined", "never renewed"],
)
def test_released_lock_is_not_classified_by_its_old_lease(changes):
    context = a_lock_context(is_released=True, age=None, **changes)

    assert severities(context) == {VerdictKind.HEALTHY: Severity.OK}


@pytest.mark.parametrize(
    ("kind", "waiters", "at", "is_healthy"),
    [
        (Kind.ELECTION, (), 1.0, True),
        (Kind.ELECTION, (WAITER,), 1.0, False),
        (Kind.ELECTION, (), 30_000.0, False),
        (Kind.REGISTRATION, (), 86_399.5, True),
        (Kind.REGISTRATION, (), 86_401.1, False),
        (Kind.REGISTRATION, (), 90_000.0, False),
    ],
    ids=["sole leader", "contended", "overdue", "last second", "expired", "gone"],
)
def test_rarely_renewed_lease_is_at_best_possibly_healthy(kind, waiters, at, is_healthy):
    lock = replace(MUTEX, renewal=Renewal.RARE, kind=kind, waiters=waiters)
    (verdict,) = diagnose(
        a_lock_context(lock, trace=trace_at(SimulatedLease(86_400, 0.0), 0.5, at))
    )

    assert (verdict.kind is VerdictKind.HEALTHY) is is_healthy
    assert (verdict.confidence is Confidence.POSSIBLE) is is_healthy


@pytest.mark.parametrize(
    ("ago_s", "is_dense", "severity"),
    [(3590.0, True, Severity.WARNING), (3610.0, True, None), (50.0, False, None)],
)
def test_late_renewal_warns_for_an_hour_if_densely_sampled(ago_s, is_dense, severity):
    life = SimulatedLease(30, 0.0, renewals=range(28, 3700, 10))
    trace = replace(trace_at(life, 27.9, 29.0, 28.0 + ago_s), is_densely_sampled=is_dense)

    assert severities(a_lock_context(trace=trace)).get(VerdictKind.LATE_RENEWAL) is severity


def test_long_ttl_of_a_stuck_hold_advises_fitting_it_to_the_job():
    """With keepalives, a hold that is never released would not even expire."""
    trace = trace_at(SimulatedLease(601, 0.0), 1.0)
    context = a_lock_context(trace=trace, thresholds=Thresholds(max_hold_s=43.0))
    verdict = of_kind(context, VerdictKind.LONG_TTL)

    assert (verdict.severity, verdict.remedy) == (Severity.WARNING, Advice.FIT_TTL_TO_JOB)


@pytest.mark.parametrize(("leases", "severity"), [(99, None), (100, Severity.WARNING)])
def test_a_hundred_leases_left_behind_are_a_warning(leases, severity):
    left = LeasesLeftBehind(times=4, watched_s=43.0, granted_s=3600, leases=leases)

    assert severities(a_lock_context(left_behind=left)).get(VerdictKind.LONG_TTL) is severity
