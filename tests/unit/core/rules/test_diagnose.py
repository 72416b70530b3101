"""Each rule of `diagnose`, tested just under, at and just over its threshold."""

import math
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import Held
from lockdoctor.core.evidence.keys import NoLease, OtherKeys, QueueCut, UnknownRecipe
from lockdoctor.core.evidence.queue import (
    EndingDetail,
    HandedOver,
    OnlyWaits,
    PossibleAbandonedKey,
    Waiters,
)
from lockdoctor.core.evidence.renewals import (
    Expired,
    KeyWithoutLease,
    LeaderChanged,
    LeaseEnded,
    ReadFailed,
    Renewed,
    Unobservable,
)
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity, WatchedEnd
from lockdoctor.core.inference.ttl_resets import RenewalTrace, build_trace
from lockdoctor.core.locks.leases import NO_LEASE, LeaseNotFound, Sample
from lockdoctor.core.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    UndeterminedReason,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lock_context import DanglingKey, LockContext
from tests.support.analysis.verdicts import state
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    NEVER_RENEWED,
    RENEWED_ONCE,
    SEEN_ONCE,
    WAITER,
    a_lock_context,
    an_expired_lock,
    changed,
    trace_at,
)
from tests.support.factories.reports import a_key, a_lease_sample, a_trace
from tests.support.simulated_lease import LEASE, SimulatedLease


def kinds(context: LockContext) -> list[VerdictKind]:
    return [verdict.kind for verdict in diagnose(context)]


def test_alerting_run_waits_for_the_max_hold_of_a_blocking_lock() -> None:
    patient = Thresholds(max_hold_s=300.0, is_alerting=True)
    context = a_lock_context(CONTENDED, thresholds=patient, age=HoldAge(at_least_s=299.0))

    assert kinds(context) == [VerdictKind.SUSPECTED_LEAK]
    assert not state(context).is_finding
    assert state(changed(context, age=HoldAge(at_least_s=300.0))).kind is VerdictKind.LEAKED_LOCK


def test_held_lock_with_waiter_is_suspected_leak() -> None:
    verdict = state(a_lock_context(CONTENDED))

    assert verdict.kind is VerdictKind.SUSPECTED_LEAK
    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.POSSIBLE)
    assert verdict.leases == (LEASE,)
    assert any(
        isinstance(evidence, Renewed) and evidence.renewals == 2 for evidence in verdict.evidence
    )


def test_one_renewal_without_max_hold_is_undetermined() -> None:
    verdict = state(a_lock_context(trace=RENEWED_ONCE, renewals_of_hold=1))

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert verdict.undetermined_reason is UndeterminedReason.FEW_RENEWALS
    assert isinstance(verdict.remedy, WatchLonger)


@pytest.mark.parametrize(
    ("at_least_s", "kind"),
    [
        (42.9, VerdictKind.UNDETERMINED),
        (43.0, VerdictKind.LEAKED_LOCK),
        (43.1, VerdictKind.LEAKED_LOCK),
    ],
)
def test_renewed_hold_is_leaked_once_it_reaches_max_hold(
    at_least_s: float, kind: VerdictKind
) -> None:
    limits = Thresholds(max_hold_s=43.0)
    verdict = state(
        a_lock_context(age=HoldAge(at_least_s=at_least_s), thresholds=limits, trace=RENEWED_ONCE)
    )

    assert verdict.kind is kind


@pytest.mark.parametrize("at_least_s", [299.9, 300.0, 9e6])
@pytest.mark.parametrize("suspects", [True, False])
def test_hold_of_any_age_is_not_leaked_without_a_configured_limit(
    at_least_s: float,
    suspects: bool,  # noqa: FBT001
) -> None:
    age = HoldAge(at_least_s=at_least_s, at_most_s=at_least_s + 10.0)
    for lock in (MUTEX, CONTENDED):
        verdicts = diagnose(
            a_lock_context(lock, age=age, thresholds=Thresholds(is_alerting=not suspects))
        )

        assert VerdictKind.LEAKED_LOCK not in [verdict.kind for verdict in verdicts]


def test_critical_hold_alone_acts_as_max_hold() -> None:
    limits = Thresholds(critical_hold_s=43.0)
    old, young = (
        a_lock_context(thresholds=limits),
        a_lock_context(thresholds=limits, age=HoldAge(at_least_s=42.9)),
    )

    assert (state(old).kind, state(old).severity) == (VerdictKind.LEAKED_LOCK, Severity.CRITICAL)
    assert state(young).kind is VerdictKind.UNDETERMINED


@pytest.mark.parametrize(
    ("foreign_kind", "kind"),
    [
        (Kind.LOCK, VerdictKind.LEAKED_LOCK),
        (Kind.UNKNOWN, VerdictKind.UNDETERMINED),
        (Kind.REGISTRATION, VerdictKind.UNDETERMINED),
        (Kind.ELECTION, VerdictKind.UNDETERMINED),
    ],
)
def test_foreign_holder_is_leaked_only_if_it_is_a_lock(
    foreign_kind: Kind, kind: VerdictKind
) -> None:
    """A registration under a mutex's prefix blocks the queue, but is not a leaked lock."""
    blocked = replace(CONTENDED, foreign_holder=True, foreign_kind=foreign_kind)
    context = a_lock_context(
        blocked, thresholds=Thresholds(max_hold_s=1.0), age=HoldAge(at_least_s=9e6)
    )

    assert state(context).kind is kind


def test_leaked_lock_is_critical_with_waiters_or_past_critical_hold() -> None:
    limits = Thresholds(max_hold_s=40.0, critical_hold_s=43.0)

    assert state(a_lock_context(CONTENDED, thresholds=Thresholds(max_hold_s=1.0))).severity == 2
    assert state(a_lock_context(thresholds=limits)).severity is Severity.CRITICAL
    assert state(a_lock_context(thresholds=replace(limits, critical_hold_s=43.1))).severity == 1


def test_old_hold_without_renewals_is_expiring() -> None:
    old = a_lock_context(trace=NEVER_RENEWED, thresholds=Thresholds(max_hold_s=1.0))

    assert kinds(old) == [VerdictKind.EXPIRING]


def test_hold_whose_renewals_stopped_is_expiring() -> None:
    life = SimulatedLease(60, 0.0, renewals=[20.0, 40.0])
    stopped = a_lock_context(
        trace=trace_at(life, 1.0, 21.0, 70.0), thresholds=Thresholds(max_hold_s=1.0)
    )

    assert kinds(stopped) == [VerdictKind.EXPIRING]


def test_hold_of_unknown_age_is_undetermined_with_max_hold_unless_it_blocks() -> None:
    limits = Thresholds(max_hold_s=3600.0)

    assert state(a_lock_context(thresholds=limits)).kind is VerdictKind.UNDETERMINED
    assert state(a_lock_context(CONTENDED, thresholds=limits)).kind is VerdictKind.SUSPECTED_LEAK


def test_hold_younger_than_max_hold_is_healthy() -> None:
    young, limits = HoldAge(at_least_s=43.0, at_most_s=200.0), Thresholds(max_hold_s=300.0)

    assert (
        state(a_lock_context(CONTENDED, age=young, thresholds=limits)).kind is VerdictKind.HEALTHY
    )


def test_lock_handed_over_during_the_scan_is_healthy() -> None:
    activity = QueueActivity(watched_s=43.0, releases=4, hand_overs=4)
    age = HoldAge(at_least_s=3.0, at_most_s=4.0)
    verdict = state(a_lock_context(CONTENDED, activity=activity, age=age, is_new_hold=True))

    assert verdict.kind is VerdictKind.HEALTHY
    assert HandedOver(releases=4, watched_s=43.0) in verdict.evidence


def test_newly_acquired_lock_without_renewals_is_undetermined() -> None:
    acquired = a_lock_context(
        age=HoldAge(at_least_s=0.0, at_most_s=43.0), is_new_hold=True, renewals_of_hold=0
    )
    verdict = state(acquired)

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert Held(at_least_s=0.0, at_most_s=43.0) in verdict.evidence
    limited = acquired._replace(thresholds=Thresholds(max_hold_s=20.0))
    assert state(limited).kind is VerdictKind.UNDETERMINED
    elected = changed(limited, trace=replace(SEEN_ONCE, unconfirmed=1, term_changed=True))
    assert state(elected).kind is VerdictKind.UNDETERMINED


def test_released_lock_is_healthy() -> None:
    released = a_lock_context(is_released=True, age=None, trace=RENEWED_ONCE)

    assert kinds(released) == [VerdictKind.HEALTHY]


def test_lock_whose_lease_expired_is_expiring_not_released() -> None:
    life = SimulatedLease(10, 0.0)
    ended = an_expired_lock(trace_at(life, 1.0, 7.0, 12.0))
    verdict = state(ended)

    assert (verdict.kind, verdict.confidence) == (VerdictKind.EXPIRING, Confidence.PROVEN)
    assert any(isinstance(evidence, LeaseEnded) for evidence in verdict.evidence)


def test_key_that_outlives_its_lease_is_undetermined_not_expiring() -> None:
    gone = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)
    lease_trace = build_trace(
        LEASE,
        [SimulatedLease(10, 0.0).read(1.0, asked_s=0.0, answered_s=0.0), gone],
        Leadership.from_samples([]),
    )

    assert kinds(a_lock_context(trace=lease_trace)) == [VerdictKind.UNDETERMINED]


@pytest.mark.parametrize("kind", [Kind.ELECTION, Kind.REGISTRATION])
def test_election_or_registration_is_healthy_at_any_age(kind: Kind) -> None:
    lock = replace(CONTENDED, kind=kind)
    old = a_lock_context(
        lock,
        age=HoldAge(at_least_s=9e6),
        waited_s=(9e6,),
        thresholds=Thresholds(max_hold_s=1.0, critical_hold_s=1.0, max_wait_s=1.0),
    )

    assert kinds(old) == [VerdictKind.HEALTHY]


def test_key_of_unknown_kind_is_undetermined_until_its_kind_is_set() -> None:
    lock = replace(MUTEX, recipe=Recipe.SINGLE_KEY, kind=Kind.UNKNOWN)
    limits = Thresholds(max_hold_s=1.0, critical_hold_s=1.0, max_wait_s=1.0, max_ttl_s=1.0)
    verdict = state(a_lock_context(lock, age=HoldAge(at_least_s=9e6), thresholds=limits))
    configured = a_lock_context(
        replace(lock, kind=Kind.LOCK), age=HoldAge(at_least_s=9e6), thresholds=limits
    )

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert UnknownRecipe() in verdict.evidence
    assert verdict.remedy is Advice.STATE_KIND
    assert state(configured).kind is VerdictKind.LEAKED_LOCK


def test_partly_scanned_queue_is_undetermined() -> None:
    """The scanned prefix may exclude older contenders."""
    verdict = state(
        a_lock_context(replace(CONTENDED, queue_is_whole=False), age=HoldAge(at_least_s=9e6))
    )

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert QueueCut() in verdict.evidence


def test_unreadable_lease_is_undetermined() -> None:
    verdict = state(a_lock_context(trace=None, unread="permission denied"))

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert ReadFailed(reason="permission denied") in verdict.evidence


def bare(lock: Lock, key: LockKey, **changes: Any) -> LockContext:
    return a_lock_context(replace(lock, holder=key), trace=None, **changes)


def test_lock_key_without_a_lease_is_eternal_and_critical_with_waiters() -> None:
    key = replace(HOLDER, lease_id=NO_LEASE)
    alone, waited_for = state(bare(MUTEX, key)), state(bare(CONTENDED, key))

    assert (alone.kind, alone.severity) == (VerdictKind.ETERNAL_LOCK, Severity.WARNING)
    assert alone.confidence is Confidence.PROVEN
    assert alone.leases == ()
    assert waited_for.severity is Severity.CRITICAL


def test_plain_key_without_a_lease_is_eternal_only_if_configured_as_a_lock() -> None:
    plain = Lock(name=b"/l/x", recipe=Recipe.UNLEASED_KEY, kind=Kind.UNKNOWN, holder=None)
    key = a_key(b"/l/x", lease_id=NO_LEASE)
    verdict = state(bare(plain, key))

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert verdict.evidence[0] == NoLease(in_lock_shape=False)
    assert state(bare(replace(plain, kind=Kind.LOCK), key)).kind is VerdictKind.ETERNAL_LOCK
    assert not state(bare(replace(plain, kind=Kind.REGISTRATION), key)).is_finding


@pytest.mark.parametrize(
    "recipe",
    [Recipe.GO_ELECTION, Recipe("node-election"), Recipe("vitess-election"), Recipe("patroni")],
)
@pytest.mark.parametrize("waiters", [(), (WAITER,)])
def test_leader_key_without_a_lease_is_eternal_and_critical(
    recipe: Recipe, waiters: tuple[LockKey, ...]
) -> None:
    """If the leader's process dies, no candidate can take over."""
    election = replace(MUTEX, recipe=recipe, kind=Kind.ELECTION, waiters=waiters)
    verdict = state(bare(election, replace(HOLDER, lease_id=NO_LEASE)))

    assert (verdict.kind, verdict.severity, verdict.confidence) == (
        VerdictKind.ETERNAL_LOCK,
        Severity.CRITICAL,
        Confidence.PROVEN,
    )


def test_candidate_without_a_lease_is_a_warning_beside_a_healthy_leader() -> None:
    """It blocks no one yet, but would lead forever once elected."""
    candidate = replace(WAITER, lease_id=NO_LEASE)
    election = replace(MUTEX, kind=Kind.ELECTION, waiters=(candidate,))
    verdict, leader = diagnose(a_lock_context(election, waited_s=(43.0,)))

    assert (verdict.kind, verdict.severity) == (VerdictKind.ETERNAL_LOCK, Severity.WARNING)
    assert (verdict.key, verdict.leases) == (candidate.key, ())
    assert verdict.evidence == (NoLease(in_lock_shape=True), OnlyWaits(at_least_s=43.0))
    assert (leader.kind, leader.key) == (VerdictKind.HEALTHY, HOLDER.key)


def test_waiter_without_a_lease_does_not_hide_a_leaked_holder() -> None:
    waiter = replace(WAITER, lease_id=NO_LEASE)
    context = a_lock_context(
        replace(MUTEX, waiters=(waiter,)),
        thresholds=Thresholds(max_hold_s=60.0),
        age=HoldAge(at_least_s=90.0),
    )
    leaked, eternal = diagnose(context)

    assert (leaked.kind, leaked.severity, leaked.key) == (
        VerdictKind.LEAKED_LOCK,
        Severity.CRITICAL,
        HOLDER.key,
    )
    assert (eternal.kind, eternal.key) == (VerdictKind.ETERNAL_LOCK, waiter.key)
    assert eternal.remedy is Advice.DELETE_KEY
    assert not any(isinstance(evidence, Held) for evidence in eternal.evidence)


def test_data_key_blocking_a_mutex_is_critical_but_not_marked_for_deletion() -> None:
    """Go's Mutex waits for every older key under its prefix."""
    key = a_key(b"/l/q/config", lease_id=NO_LEASE, create_revision=1)
    blocked = replace(CONTENDED, foreign_holder=True, foreign_kind=Kind.UNKNOWN)
    verdict = state(bare(blocked, key))

    assert (verdict.kind, verdict.severity) == (VerdictKind.ETERNAL_LOCK, Severity.CRITICAL)
    assert verdict.evidence[0] == NoLease(in_lock_shape=False)
    assert verdict.remedy is Advice.FIND_PURPOSE_OF_KEY


@pytest.mark.parametrize(("waited_s", "blocked"), [(299.9, False), (300.0, True)])
def test_wait_that_reaches_max_wait_is_a_blocked_queue(waited_s: float, blocked: bool) -> None:  # noqa: FBT001
    young = HoldAge(at_least_s=1.0, at_most_s=2.0)
    limits = Thresholds(max_hold_s=300.0, max_wait_s=300.0)
    context = a_lock_context(CONTENDED, age=young, waited_s=(0.0, waited_s), thresholds=limits)

    assert (VerdictKind.BLOCKED_QUEUE in kinds(context)) is blocked
    if blocked:
        assert diagnose(context)[0].key == WAITER.key


def test_leaked_lock_is_not_also_reported_as_a_blocked_queue() -> None:
    limits = Thresholds(max_hold_s=300.0)
    context = a_lock_context(
        CONTENDED, waited_s=(9e6,), age=HoldAge(at_least_s=9e6), thresholds=limits
    )

    assert kinds(context) == [VerdictKind.LEAKED_LOCK]
    assert any(isinstance(evidence, Waiters) for evidence in diagnose(context)[0].evidence)


@pytest.mark.parametrize(("renewed_at", "late"), [(20.0, False), (26.0, True)])
def test_renewal_with_under_a_sixth_of_the_ttl_left_is_late(renewed_at: float, late: bool) -> None:  # noqa: FBT001
    life = SimulatedLease(30, 0.0, renewals=[renewed_at, 45.0])
    lease_trace = trace_at(life, 1.0, renewed_at - 0.1, 40.0)

    unknown = replace(MUTEX, recipe=Recipe.LEASED_KEY, kind=Kind.UNKNOWN)

    assert (VerdictKind.LATE_RENEWAL in kinds(a_lock_context(trace=lease_trace))) is late
    assert VerdictKind.LATE_RENEWAL not in kinds(a_lock_context(unknown, trace=lease_trace))


@pytest.mark.parametrize(("granted", "too_long"), [(600, False), (601, True)])
def test_granted_ttl_over_max_ttl_is_long_ttl(granted: int, too_long: bool) -> None:  # noqa: FBT001
    lease_trace = trace_at(SimulatedLease(granted, 0.0), 1.0)

    assert (VerdictKind.LONG_TTL in kinds(a_lock_context(trace=lease_trace))) is too_long


def test_every_verdict_has_evidence_and_a_remedy() -> None:
    for context in (
        a_lock_context(),
        a_lock_context(trace=None),
        a_lock_context(CONTENDED),
        a_lock_context(is_released=True),
    ):
        for verdict in diagnose(context):
            assert verdict.remedy
            assert verdict.evidence


def test_renewals_before_the_hold_began_do_not_make_it_a_suspect() -> None:
    fresh = a_lock_context(renewals_of_hold=0, age=HoldAge(at_least_s=0.0))

    assert kinds(fresh) == [VerdictKind.UNDETERMINED]


def late(first: float, last: float) -> RenewalTrace:
    """Return the trace of a 10s lease that etcd fails to revoke, sampled at two times."""
    samples: list[Sample] = [
        a_lease_sample(at=at, remaining_ttl_s=math.trunc(10 - at), granted_ttl_s=10, lease_id=LEASE)
        for at in (first, last)
    ]
    return a_trace(samples=samples, lease_id=LEASE)


@pytest.mark.parametrize(
    ("last", "kind"),
    [
        (15.9, VerdictKind.EXPIRING),
        (16.0, VerdictKind.OVERDUE),
        (16.1, VerdictKind.OVERDUE),
    ],
)
def test_lease_seen_expired_twice_five_seconds_apart_is_overdue(
    last: float, kind: VerdictKind
) -> None:
    verdict = state(a_lock_context(trace=late(11.0, last), renewals_of_hold=0))

    assert verdict.kind is kind


def test_overdue_lease_is_critical_with_waiters() -> None:
    alone = state(a_lock_context(trace=late(11.0, 22.0)))
    blocking = state(a_lock_context(CONTENDED, trace=late(11.0, 22.0)))

    assert (alone.severity, alone.confidence) == (Severity.WARNING, Confidence.PROVEN)
    assert (blocking.severity, blocking.leases) == (Severity.CRITICAL, (LEASE,))
    assert Expired(leases=1, for_s=12.0) in blocking.evidence


def test_dangling_holder_key_with_waiters_is_critical() -> None:
    verdict = state(a_lock_context(CONTENDED, dangling=DanglingKey(HOLDER, 7.0)))

    assert (verdict.kind, verdict.severity) == (VerdictKind.DANGLING, Severity.CRITICAL)
    assert verdict.key == HOLDER.key
    assert KeyWithoutLease(for_s=7.0) in verdict.evidence


def test_dangling_waiter_key_is_reported_beside_the_holders_verdict() -> None:
    old, limits = HoldAge(at_least_s=300.0), Thresholds(max_hold_s=300.0)
    context = a_lock_context(
        CONTENDED, age=old, thresholds=limits, dangling=DanglingKey(WAITER, 7.0)
    )
    verdicts = diagnose(context)

    assert [(v.kind, v.severity) for v in verdicts] == [
        (VerdictKind.LEAKED_LOCK, Severity.CRITICAL),
        (VerdictKind.DANGLING, Severity.WARNING),
    ]
    assert verdicts[1].key == WAITER.key


def carrying(*keys: bytes) -> RenewalTrace:
    """Return the trace of a renewed lease with the holder's key and `keys` attached."""
    ttls = ((0.0, 44), (21.8, 57), (42.0, 56))
    return a_trace(
        samples=[
            a_lease_sample(at=at, remaining_ttl_s=left, lease_id=LEASE, attached_keys=attached)
            for (at, left), attached in zip(
                ttls, (tuple(sorted((HOLDER.key, *keys))), None, None), strict=True
            )
        ],
        lease_id=LEASE,
    )


def test_lease_with_keys_outside_the_lock_is_shared() -> None:
    """Revoking the lease would delete those keys too."""
    context = a_lock_context(CONTENDED, trace=carrying(b"/x", b"/l/other"))
    verdicts = diagnose(context)

    assert [(v.kind, v.severity) for v in verdicts] == [
        (VerdictKind.SUSPECTED_LEAK, Severity.WARNING),
        (VerdictKind.SHARED_LEASE, Severity.OK),
    ]
    evidence = OtherKeys(count=2, keys=(b"/l/other", b"/x"))
    assert verdicts[1].evidence == (evidence,)
    assert evidence in verdicts[0].evidence


def test_lease_with_only_the_locks_keys_is_not_shared() -> None:
    assert kinds(a_lock_context(trace=carrying())) == [VerdictKind.SUSPECTED_LEAK]
    assert kinds(a_lock_context(CONTENDED, trace=carrying(WAITER.key))) == [
        VerdictKind.SUSPECTED_LEAK
    ]


def test_shared_lease_evidence_counts_all_keys_and_lists_twenty() -> None:
    keys = [b"/x/%04d" % number for number in range(3000)]
    (evidence,) = diagnose(a_lock_context(trace=carrying(*keys)))[1].evidence

    assert evidence == OtherKeys(count=3000, keys=tuple(keys[:20]))


def test_key_of_unknown_kind_is_not_reported_as_shared_lease() -> None:
    """A broker can keep dozens of keys on one lease, and none of them is a lock."""
    broker = replace(MUTEX, recipe=Recipe.LEASED_KEY, kind=Kind.UNKNOWN)

    assert kinds(a_lock_context(broker, trace=carrying(b"/x"))) == [VerdictKind.UNDETERMINED]


@pytest.mark.parametrize(
    ("changes", "evidence"),
    [
        ({"unclosed": 2}, [PossibleAbandonedKey(2, gave_up_elsewhere=False)]),
        ({"gave_up_elsewhere": True}, [PossibleAbandonedKey(0, gave_up_elsewhere=True)]),
        ({}, []),
    ],
)
def test_unclosed_attempts_add_possible_abandoned_key_evidence(
    changes: dict[str, Any], evidence: list[Evidence]
) -> None:
    """If waiters give up without closing their sessions, the holder may be one of them."""
    for limits in (Thresholds(), Thresholds(max_hold_s=43.0)):
        verdict = state(a_lock_context(CONTENDED, thresholds=limits, **changes))

        assert [e for e in verdict.evidence if isinstance(e, PossibleAbandonedKey)] == evidence


def test_ttl_increases_across_a_leader_change_are_undetermined() -> None:
    verdict = state(a_lock_context(trace=replace(SEEN_ONCE, unconfirmed=2, term_changed=True)))

    assert verdict.kind is VerdictKind.UNDETERMINED
    assert verdict.evidence[0] == LeaderChanged(discarded=2)
    assert verdict.remedy is Advice.SCAN_AGAIN_STEADY_LEADER


def test_short_window_is_undetermined_and_suggests_a_longer_one() -> None:
    verdict = state(a_lock_context(trace=SEEN_ONCE))

    evidence = verdict.evidence[0]
    assert isinstance(evidence, Unobservable)
    assert (evidence.needed_s, evidence.granted_s) == (44.0, 60)
    assert verdict.undetermined_reason is UndeterminedReason.NO_RENEWAL_SEEN
    assert verdict.remedy == WatchLonger(44)


def test_lost_lock_does_not_hide_findings_on_the_current_holder() -> None:
    limits = Thresholds(progress=b"/jobs/", max_stall_s=1.0, critical_hold_s=43.0)
    lost = WatchedEnd(HOLDER, 17.0, 90, EndingDetail.EXPIRED, trace=a_trace(lease_id=LEASE))
    leaked = a_lock_context(ended=(lost,), thresholds=Thresholds(max_hold_s=43.0))
    election = replace(MUTEX, kind=Kind.ELECTION)

    assert kinds(leaked) == [VerdictKind.LEAKED_LOCK, VerdictKind.LOST_LOCK]
    assert kinds(a_lock_context(election, ended=(lost,))) == [VerdictKind.LOST_LOCK]
    assert kinds(a_lock_context(election, ended=(lost,), thresholds=limits, stalled_s=43.0)) == [
        VerdictKind.STALLED_HOLDER,
        VerdictKind.LOST_LOCK,
    ]
