"""What each verdict on a lease rests on, in full, and what it advises."""

from __future__ import annotations

import math
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.diagnose import diagnose
from lockdoctor.analysis.lease_rules import analyze_expiry, lost_lock, reset_by_elections
from lockdoctor.analysis.lock_context import Dangling, LockContext, WatchedEnd
from lockdoctor.analysis.session_rules import renewed
from lockdoctor.evidence.holds import Held
from lockdoctor.evidence.keys import OtherKeys
from lockdoctor.evidence.queue import EndOfHold, HoldExpired, Waiters
from lockdoctor.evidence.renewals import (
    Expired,
    KeyWithoutLease,
    LateRenewal,
    ListedNotFound,
    LongTtl,
    ResetByLeaders,
    SlowByDesign,
)
from lockdoctor.inference.deadlines import CONFIRM_AFTER_S, Leadership
from lockdoctor.inference.holds import HoldAge
from lockdoctor.inference.lookup_schedule import LATE_SHARE
from lockdoctor.inference.queue_activity import EndedHold
from lockdoctor.inference.renewals import RenewalTrace, trace
from lockdoctor.locks.leases import LeaseId, LeaseNotFound, Sample
from lockdoctor.locks.locks import Kind, Renewal
from lockdoctor.locks.policy import Thresholds
from lockdoctor.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind, WatchLonger
from tests.support.factories.contexts import CONTENDED, HOLDER, KEPT, MUTEX, WAITER, a_case, seen
from tests.support.factories.reports import a_key, a_trace, an_observation
from tests.support.simulated_lease import LEASE, SimulatedLease

ANY_TTL = Thresholds(max_ttl_s=math.inf)


def of_kind(context: LockContext, kind: VerdictKind) -> Verdict:
    """The verdict of this kind, the only one."""
    (verdict,) = (each for each in diagnose(context) if each.kind is kind)
    return verdict


def gone(lease: int, *times: float) -> RenewalTrace:
    """A lease that look-ups found gone."""
    samples = [
        LeaseNotFound(lease_id=LeaseId(lease), asked_at=at, answered_at=at, raft_term=2)
        for at in times
    ]
    return trace(LeaseId(lease), samples, Leadership.of([]))


def late(lease: int, *left: tuple[float, int]) -> RenewalTrace:
    """A lease of 10 s whose remaining TTL is below zero."""
    samples: list[Sample] = [
        an_observation(at=at, remaining_ttl_s=ttl, granted_ttl_s=10, lease_id=lease)
        for at, ttl in left
    ]
    return a_trace(samples=samples, lease_id=lease)


def test_leases_that_etcd_does_not_end_are_one_finding() -> None:
    """How many, and the latest; revokes fail somewhere."""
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
        evidence=(Expired(leases=2, for_s=9.0),),
        remedy=Advice.FIND_FAILING_REVOKES,
    )


def test_leases_that_only_a_list_has_are_one_finding() -> None:
    """Listed at least five seconds after two look-ups found them gone; members are to compare."""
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
        evidence=(ListedNotFound(leases=2, for_s=10.0),),
        remedy=Advice.COMPARE_LEASE_LISTS,
    )


def test_a_dangling_key_is_to_be_compared_on_all_members() -> None:
    """How long it outlived its lease, the hold, and who waits behind it."""
    context = a_case(CONTENDED, dangling=Dangling(HOLDER, 7.0), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.DANGLING)

    assert verdict.remedy is Advice.COMPARE_MEMBERS
    assert verdict.evidence == (
        KeyWithoutLease(for_s=7.0),
        Held(at_least_s=43.0, at_most_s=None),
        Waiters(1, longest_at_least_s=9.0),
    )


def test_an_overdue_holder_can_be_revoked_by_hand() -> None:
    """Its lease is named as one, beside its queue and its hold."""
    context = a_case(CONTENDED, trace=late(LEASE, (11.0, -1), (22.0, -12)), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.OVERDUE)

    assert verdict.remedy is Advice.FIND_FAILING_REVOKES_AND_REVOKE
    assert verdict.evidence == (
        Expired(leases=1, for_s=12.0),
        Waiters(1, longest_at_least_s=9.0),
        Held(at_least_s=43.0, at_most_s=None),
    )


def test_a_late_renewal_says_how_little_was_left() -> None:
    """At most so much of the granted TTL, and how often it was renewed."""
    life = SimulatedLease(30, 0.0, renewals=[26.0, 45.0])
    found = seen(life, 1.0, 25.9, 40.0)
    verdict = of_kind(a_case(trace=found), VerdictKind.LATE_RENEWAL)

    late_by = found.late_by()
    assert late_by is not None
    assert verdict.remedy is Advice.RENEW_EARLIER
    assert verdict.evidence == (LateRenewal(late_by, 30), renewed(found))


@pytest.mark.parametrize(("over_s", "is_late"), [(-0.1, True), (0.0, True), (0.1, False)])
def test_a_sixth_of_the_ttl_is_late(over_s: float, is_late: bool) -> None:  # noqa: FBT001
    """At the sixth itself it is late still."""
    life = SimulatedLease(30, 0.0, renewals=[26.0, 45.0])
    found = seen(life, 1.0, 25.9, 40.0)
    found = replace(
        found, increases=(replace(found.increases[0], left_s=30 * LATE_SHARE + over_s),)
    )

    kinds = [verdict.kind for verdict in diagnose(a_case(trace=found))]
    assert (VerdictKind.LATE_RENEWAL in kinds) is is_late


def test_a_long_ttl_is_compared_with_the_limit() -> None:
    """It is to be shortened."""
    verdict = of_kind(a_case(trace=seen(SimulatedLease(601, 0.0), 1.0)), VerdictKind.LONG_TTL)

    assert verdict.remedy is Advice.SHORTEN_TTL
    assert verdict.evidence == (LongTtl(601, 600.0),)


def test_a_lock_of_a_client_that_never_renews_ends_with_its_lease() -> None:
    """As ShedLock's does: no longer watch would show a renewal."""
    lock = replace(MUTEX, renewal=Renewal.NEVER)
    trace = seen(SimulatedLease(3600, 0.0), 1.0)
    (verdict,) = diagnose(a_case(lock, trace=trace, thresholds=ANY_TTL))

    assert (verdict.kind, verdict.severity) == (VerdictKind.EXPIRING, Severity.OK)
    assert verdict.remedy is Advice.NOTHING_TO_DO_EXPIRES
    assert trace.last is not None
    assert SlowByDesign(3600, trace.last.answered_at + trace.left_s) in verdict.evidence


@pytest.mark.parametrize(
    ("kind", "waiters", "after_s", "expected"),
    [
        (Kind.LOCK, 0, 1.0, VerdictKind.UNDETERMINED),
        (Kind.LOCK, 1, 1.0, VerdictKind.UNDETERMINED),
        (Kind.LOCK, 0, 30_000.0, VerdictKind.EXPIRING),
        (Kind.REGISTRATION, 0, 30_000.0, VerdictKind.HEALTHY),
    ],
)
def test_a_lease_that_is_renewed_after_hours_needs_no_longer_watch(
    kind: Kind, waiters: int, after_s: float, expected: VerdictKind
) -> None:
    """As those of Vitess' named locks and of flannel's machines, of a day each."""
    lock = replace(MUTEX, renewal=Renewal.RARE, kind=kind, waiters=(WAITER,) * waiters)
    trace = seen(SimulatedLease(86_400, 0.0), 0.5, after_s)
    (verdict,) = diagnose(a_case(lock, trace=trace, thresholds=ANY_TTL))

    assert (verdict.kind, verdict.severity) == (expected, Severity.OK)
    assert not isinstance(verdict.remedy, WatchLonger)


def test_a_shared_lease_names_the_keys_that_go_with_it() -> None:
    """Whoever revokes the lease deletes them."""
    samples: list[Sample] = [
        an_observation(at=at, remaining_ttl_s=left, lease_id=LEASE, attached_keys=keys)
        for at, left, keys in ((0.0, 44, (HOLDER.key, b"/x")), (21.8, 57, None), (42.0, 56, None))
    ]
    context = a_case(trace=a_trace(samples=samples, lease_id=LEASE))
    verdict = of_kind(context, VerdictKind.SHARED_LEASE)

    assert verdict.remedy is Advice.KEYS_GO_WITH_LEASE
    assert verdict.evidence == (OtherKeys(count=1, keys=(b"/x",)),)
    assert all(each.kind is not VerdictKind.SHARED_LEASE for each in diagnose(a_case(trace=KEPT)))


def under_terms(*seen_left: tuple[float, int, int], took_s: float = 0.0) -> RenewalTrace:
    """Look-ups of a lease of 30 s: the moment, the remaining TTL, and the raft term."""
    samples: list[Sample] = [
        an_observation(
            at=at,
            remaining_ttl_s=left,
            granted_ttl_s=30,
            lease_id=LEASE,
            raft_term=term,
            took_s=took_s,
        )
        for at, left, term in seen_left
    ]
    return trace(LEASE, samples, Leadership.of(samples))


def reset(**changes: Any) -> LockContext:
    """A hold past its limit of 43 s, whose lease only a new leader can have set back."""
    limits = Thresholds(max_hold_s=43.0)
    found = under_terms((0.0, 17, 2), (31.0, 29, 3))
    return a_case(**{"trace": found, "thresholds": limits, "renewals_of_hold": 0, **changes})


@pytest.mark.parametrize(
    ("left_s", "took_s", "confidence"),
    [
        (17, 0.0, Confidence.LIKELY),
        (17, 0.5, Confidence.POSSIBLE),
        (18, 0.0, Confidence.POSSIBLE),
    ],
)
def test_a_hold_that_elections_keep_is_likely_if_its_client_was_overdue(
    left_s: int, took_s: float, confidence: Confidence
) -> None:
    """A client that renews every 10 s is overdue after 11.5 s."""
    found = under_terms((1.0, left_s, 2), (32.0, 29, 3), took_s=took_s)
    verdict = of_kind(
        reset(lock=CONTENDED, trace=found, waited_s=(9.0,)), VerdictKind.RESET_BY_ELECTIONS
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
        {"trace": under_terms((0.0, 5, 2), (10.0, 28, 2), (12.0, 26, 2), (43.0, 29, 3))},
        {
            "trace": trace(
                LEASE,
                [*reset().lease.trace.samples, *gone(LEASE, 70.0).samples],  # type: ignore[union-attr]
                Leadership.of([]),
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
        "renewed",
        "gone",
    ],
)
def test_elections_are_blamed_only_for_a_hold_past_its_limit_without_a_renewal(
    changes: dict[str, Any],
) -> None:
    """Each of these facts explains the hold, or leaves the question open."""
    assert reset_by_elections(reset(**changes)) is None


def stopped(at: float, left_s: int) -> RenewalTrace:
    """A lease of 10 s that was renewed once, and its remaining TTL at the last look-up."""
    samples: list[Sample] = [
        an_observation(at=moment, remaining_ttl_s=left, granted_ttl_s=10, lease_id=LEASE)
        for moment, left in ((0.0, 4), (5.0, 9), (at, left_s))
    ]
    return a_trace(samples=samples, lease_id=LEASE)


BEFORE = a_key(lock=b"/l/q", lease_id=5, create_revision=1)


def expired(found: RenewalTrace | None, how: EndOfHold = EndOfHold.EXPIRED) -> WatchedEnd:
    """The end of the hold before the present one, seen at 17.0."""
    return WatchedEnd(EndedHold(BEFORE, 17.0, with_others=False), how, found)


@pytest.mark.parametrize(
    ("at", "left_s", "confidence"),
    [(15.0, 0, Confidence.LIKELY), (16.0, -1, Confidence.PROVEN)],
)
def test_a_lock_is_lost_if_a_renewed_lease_expired(
    at: float, left_s: int, confidence: Confidence
) -> None:
    """It is proven where a look-up still found the lease after its end; the last loss counts."""
    found = stopped(at, left_s)
    earlier = WatchedEnd(
        EndedHold(WAITER, 16.5, with_others=False), EndOfHold.EXPIRED, stopped(14.0, 0)
    )
    context = a_case(CONTENDED, ended=(earlier, expired(found)), waited_s=(9.0,))
    verdict = of_kind(context, VerdictKind.LOST_LOCK)

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, confidence)
    assert (verdict.key, verdict.remedy) == (BEFORE.key, Advice.STOP_OLD_HOLDER)
    assert verdict.evidence == (
        HoldExpired(
            seen_at=17.0,
            unrenewed_for_s=found.unrenewed_for_s,
            granted_s=10,
            is_certain=left_s < 0,
        ),
        renewed(found),
        Waiters(1, longest_at_least_s=9.0),
    )


@pytest.mark.parametrize(
    ("kind", "ended"),
    [
        (Kind.REGISTRATION, expired(stopped(16.0, -1))),
        (Kind.LOCK, expired(stopped(16.0, -1), EndOfHold.REVOKED)),
        (Kind.LOCK, expired(None)),
        (Kind.LOCK, expired(late(LEASE, (16.0, -1)))),
    ],
    ids=["no lock", "revoked", "not read", "never renewed"],
)
def test_a_lock_is_not_lost_without_a_renewal_and_an_expiry(kind: Kind, ended: WatchedEnd) -> None:
    """A client released it, or wanted it for its TTL only."""
    context = a_case(replace(MUTEX, kind=kind), ended=(ended,))

    assert lost_lock(context, diagnose(a_case())[0]) is None
