"""The conditions, evidence and remedy of each lock verdict."""

import math
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import (
    Held,
    PageFailed,
    PageUnchanged,
    ProgressStopped,
    WithinLimit,
)
from lockdoctor.core.evidence.keys import ByDesign, NoLease, Rewritten
from lockdoctor.core.evidence.queue import (
    EndingDetail,
    HandedOver,
    HoldEnded,
    SameCandidate,
    Waiters,
)
from lockdoctor.core.evidence.renewals import LeaseEnded, NotRenewed, ReadFailed, TermUnconfirmed
from lockdoctor.core.evidence.short_holds import SlowExpiry
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import NO_LEASE, LeaseNotFound, NoSampleReason
from lockdoctor.core.locks.locks import Basis, Kind, Recipe
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.locks.progress_page import PageSample
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Severity,
    UndeterminedReason,
    VerdictKind,
)
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lock_context import LockContext
from lockdoctor.core.rules.lock_rules import (
    detect_duplicate_candidate,
    detect_expiring,
    detect_stalled_holder,
)
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal, describe_renewals
from tests.support.analysis.verdicts import of_kind, state
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    NEVER_RENEWED,
    RENEWED_ONCE,
    RENEWED_TWICE,
    SEEN_ONCE,
    a_lock_context,
    an_expired_lock,
    changed,
    trace_at,
)
from tests.support.factories.reports import a_key
from tests.support.simulated_lease import LEASE, SimulatedLease

RENEWED = describe_renewals(RENEWED_TWICE)
"""Evidence of two renewals in 44s."""
HELD = Held(at_least_s=43.0, at_most_s=None)


def test_renewal_evidence_has_count_duration_and_maximum_period() -> None:
    assert (RENEWED.renewals, RENEWED.watched_s) == (2, 44.0)
    assert RENEWED.at_most_every_s == 22.0


@pytest.mark.parametrize(
    ("value", "remedy"), [(b"", Advice.DELETE_KEY), (b"data", Advice.FIND_PURPOSE_OF_KEY)]
)
def test_eternal_lock_advises_deletion_unless_the_key_may_be_data(
    value: bytes, remedy: Advice
) -> None:
    """Any key under a mutex's prefix blocks it, but only the mutex's own are safe to delete."""
    lock = replace(MUTEX, holder=replace(HOLDER, lease_id=NO_LEASE))
    if value:
        lock = replace(lock, foreign_holder=True, foreign_kind=Kind.UNKNOWN)
    verdict = state(a_lock_context(lock, trace=None))

    assert (verdict.kind, verdict.remedy) == (VerdictKind.ETERNAL_LOCK, remedy)


def test_second_reader_without_a_lease_is_an_eternal_lock() -> None:
    reader = a_key(b"/l/q/read/2", lease_id=NO_LEASE)
    verdict = state(a_lock_context(replace(MUTEX, recipe=Recipe.RW_MUTEX, sharers=(reader,))))

    assert (verdict.kind, verdict.severity) == (VerdictKind.ETERNAL_LOCK, Severity.WARNING)
    assert (verdict.key, verdict.leases) == (reader.key, ())


def test_unrenewed_lock_is_likely_expiring() -> None:
    verdict = state(a_lock_context(CONTENDED, trace=NEVER_RENEWED, waited_s=(43.0,)))

    assert (verdict.kind, verdict.confidence) == (VerdictKind.EXPIRING, Confidence.LIKELY)
    assert verdict.remedy is Advice.NOTHING_TO_DO_UNLESS_RENEWED
    assert verdict.evidence == (
        describe_missing_renewal(NEVER_RENEWED, 60),
        Waiters(1, longest_at_least_s=43.0),
    )


def test_lock_freed_by_lease_expiry_is_proven_expiring() -> None:
    ran_out = trace_at(SimulatedLease(10, 0.0, renewals=[3.0, 6.0]), 1.0, 7.0, 18.0)
    context = an_expired_lock(replace(ran_out, unconfirmed=1))
    verdict = detect_expiring(context)

    assert verdict is not None
    assert ran_out.renewals
    assert (verdict.kind, verdict.confidence) == (VerdictKind.EXPIRING, Confidence.PROVEN)
    assert verdict.remedy is Advice.NOTHING_TO_DO_LOCK_FREED
    assert verdict.evidence == (
        describe_missing_renewal(ran_out, 10),
        LeaseEnded(),
        describe_renewals(ran_out),
        TermUnconfirmed(discarded=1),
    )


def test_lease_that_was_never_found_is_undetermined_not_expiring() -> None:
    gone = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)
    never = build_trace(LEASE, [gone], Leadership.from_samples([]))

    assert state(a_lock_context(trace=never)).kind is VerdictKind.UNDETERMINED
    assert state(a_lock_context(trace=NEVER_RENEWED, is_new_hold=True)).kind is VerdictKind.EXPIRING


def test_released_lock_whose_lease_survives_is_healthy() -> None:
    released = state(a_lock_context(is_released=True, age=None, trace=NEVER_RENEWED))

    assert (released.kind, released.remedy) == (VerdictKind.HEALTHY, Advice.NOTHING)


@pytest.mark.parametrize(
    ("context", "evidence"),
    [
        (a_lock_context(is_released=True, age=None), [HoldEnded(EndingDetail.UNKNOWN)]),
        (
            a_lock_context(
                is_released=True, age=None, activity=QueueActivity(watched_s=43.0, releases=4)
            ),
            [HandedOver(4, watched_s=43.0)],
        ),
        (a_lock_context(replace(MUTEX, kind=Kind.ELECTION)), [ByDesign("election"), RENEWED]),
        (
            a_lock_context(replace(MUTEX, kind=Kind.REGISTRATION), trace=SEEN_ONCE, rewrites=3),
            [ByDesign("registration"), Rewritten(3, 43.0)],
        ),
        (
            a_lock_context(
                replace(MUTEX, kind=Kind.REGISTRATION), trace=SEEN_ONCE, rewrites=3, age=None
            ),
            [ByDesign("registration"), Rewritten(3, 0)],
        ),
        (
            a_lock_context(
                age=HoldAge(at_least_s=43.0, at_most_s=200.0),
                thresholds=Thresholds(max_hold_s=300.0),
            ),
            [WithinLimit(300.0), Held(at_least_s=43.0, at_most_s=200.0), RENEWED],
        ),
    ],
)
def test_healthy_verdict_cites_a_release_the_kind_or_the_limit(
    context: LockContext, evidence: list[Evidence]
) -> None:
    verdict = state(context)

    assert (verdict.kind, verdict.remedy) == (VerdictKind.HEALTHY, Advice.NOTHING)
    assert list(verdict.evidence) == evidence


def test_undetermined_verdict_says_what_is_missing() -> None:
    unread = state(a_lock_context(trace=None))
    bare = replace(HOLDER, lease_id=NO_LEASE)
    likely = replace(MUTEX, kind=Kind.REGISTRATION, basis=Basis.LIKELY, holder=bare)
    registered = a_lock_context(likely, trace=None)
    gone = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)
    lost = build_trace(LEASE, [gone], Leadership.from_samples([]))

    assert unread.evidence[0] == ReadFailed(reason=NoSampleReason.NOT_FOLLOWED)
    assert state(registered).evidence[0] == NoLease(in_lock_shape=True)
    assert state(registered).remedy is Advice.FIND_SERVICE
    assert state(a_lock_context(trace=lost)).evidence[0] == LeaseEnded()
    few_renewals = state(a_lock_context(trace=RENEWED_ONCE, renewals_of_hold=1))
    assert few_renewals.undetermined_reason is UndeterminedReason.FEW_RENEWALS


def test_blocked_queue_lists_its_evidence_and_advises_asking_the_holder() -> None:
    context = a_lock_context(
        CONTENDED,
        age=HoldAge(at_least_s=1.0, at_most_s=2.0),
        waited_s=(300.0,),
        thresholds=Thresholds(max_hold_s=300.0, max_wait_s=300.0),
        activity=QueueActivity(watched_s=43.0, releases=3),
    )
    verdict = of_kind(context, VerdictKind.BLOCKED_QUEUE)

    assert verdict.remedy is Advice.ASK_HOLDER
    assert verdict.evidence == (
        Waiters(1, longest_at_least_s=300.0),
        HandedOver(3, watched_s=43.0),
        Held(at_least_s=1.0, at_most_s=2.0),
    )


def test_proven_registration_without_a_lease_is_eternal() -> None:
    bare = replace(MUTEX, kind=Kind.REGISTRATION, holder=replace(HOLDER, lease_id=NO_LEASE))
    verdict = state(a_lock_context(bare, trace=None))

    assert (verdict.kind, verdict.severity, verdict.confidence) == (
        VerdictKind.ETERNAL_REGISTRATION,
        Severity.WARNING,
        Confidence.PROVEN,
    )
    assert (verdict.remedy, verdict.evidence) == (
        Advice.DELETE_REGISTRATION,
        (NoLease(in_lock_shape=True),),
    )
    for lock, is_released in (
        (replace(bare, holder=HOLDER), False),
        (replace(bare, basis=Basis.LIKELY), False),
        (bare, True),
    ):
        assert not state(a_lock_context(lock, trace=None, is_released=is_released)).is_finding


ELECTION = replace(MUTEX, kind=Kind.ELECTION)
STALLS = Thresholds(progress=b"/jobs/", max_stall_s=40.0)


def a_page(error_status: int | None = None) -> PageSample:
    return PageSample(
        url="http://p/jobs",
        url_digest="p",
        content_digest="c",
        error_status=error_status,
        asked_at=8.0,
        answered_at=9.0,
    )


@pytest.mark.parametrize(
    ("changes", "evidence"),
    [
        ({"stalled_s": 40.0}, ProgressStopped(b"/jobs/", 40.0, 40.0)),
        ({"stalled_s": 99.0}, ProgressStopped(b"/jobs/", 43.0, 40.0)),
        ({"stalled_s": 41.0, "page": a_page()}, PageUnchanged("http://p/jobs", 41.0, 40.0)),
        ({"stalled_s": math.inf, "page": a_page(503)}, PageFailed("http://p/jobs", 503, 9.0)),
    ],
)
def test_stall_is_only_likely_by_keys_and_by_a_progress_url(
    changes: dict[str, Any], evidence: Evidence
) -> None:
    """Time before the hold began does not count."""
    lock = replace(CONTENDED, kind=Kind.ELECTION)
    context = a_lock_context(lock, thresholds=STALLS, waited_s=(9.0,), **changes)
    verdict = of_kind(context, VerdictKind.STALLED_HOLDER)

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.LIKELY)
    assert verdict.remedy is Advice.FIND_STALLED_WORK
    assert verdict.evidence == (evidence, HELD, RENEWED, Waiters(1, longest_at_least_s=9.0))


@pytest.mark.parametrize(
    ("critical_s", "severity"),
    [(None, Severity.WARNING), (43.1, Severity.WARNING), (43.0, Severity.CRITICAL)],
)
def test_stalled_holder_is_critical_at_critical_hold(
    critical_s: float | None, severity: Severity
) -> None:
    limits = replace(STALLS, critical_hold_s=critical_s)
    context = a_lock_context(ELECTION, thresholds=limits, stalled_s=40.0)

    assert of_kind(context, VerdictKind.STALLED_HOLDER).severity is severity


@pytest.mark.parametrize(
    "changes",
    [
        {"stalled_s": 39.9},
        {"age": HoldAge(at_least_s=39.9)},
        {"age": None},
        {"thresholds": Thresholds(progress=b"/jobs/")},
        {"trace": SEEN_ONCE},
        {"lock": replace(MUTEX, kind=Kind.REGISTRATION)},
        {"lock": replace(ELECTION, foreign_holder=True)},
    ],
    ids=["at work", "new", "no age", "no limit", "not renewed", "no holder", "blocked"],
)
def test_stall_needs_a_renewed_holder_idle_for_max_stall(changes: dict[str, Any]) -> None:
    stalled = {"lock": ELECTION, "thresholds": STALLS, "stalled_s": 99.0}

    assert (
        detect_stalled_holder(a_lock_context(**{**stalled, **changes}), state(a_lock_context()))
        is None
    )


@pytest.mark.parametrize(
    ("leader", "waiters", "place"),
    [
        (b"a:8080", [b"a:8080"], 0),
        (b"a:8080", [b"b:8080", b"a:8080"], 1),
        (b"a:8080", [b"a:8080", b"b:8080", b"a:8080"], 0),
        (b"a:8080", [b"a:8080", b"a:8080"], None),
        (b"a:8080", [b"b:8080"], None),
        (b"a", [b"a"], None),
        (b'{"model": "a"}', [b'{"model": "a"}'], None),
        (b"", [b""], None),
    ],
)
def test_candidate_with_the_leaders_value_is_a_likely_self_deadlock(
    leader: bytes, waiters: list[bytes], place: int | None
) -> None:
    """Unless several candidates all share the value, which then identifies none of them."""
    keys = [
        a_key(lock=b"/l/q", lease_id=70 + n, create_revision=20 + n, value=value)
        for n, value in enumerate(waiters)
    ]
    holder = a_key(lock=b"/l/q", lease_id=LEASE, value=leader)
    lock = replace(ELECTION, holder=holder, waiters=tuple(keys))
    deadlocks = [
        verdict
        for verdict in diagnose(a_lock_context(lock))
        if verdict.kind is VerdictKind.SELF_DEADLOCK
    ]

    assert [verdict.key for verdict in deadlocks] == ([] if place is None else [keys[place].key])
    for verdict in deadlocks:
        assert (verdict.severity, verdict.confidence, verdict.remedy) == (
            Severity.WARNING,
            Confidence.LIKELY,
            Advice.RESIGN,
        )
        assert verdict.evidence == (SameCandidate(), RENEWED, Waiters(len(keys), 0.0))


def test_same_candidate_needs_complete_values_and_a_renewed_leader() -> None:
    """An unrenewed leader key may belong to the candidate's previous process."""
    holder, waiter = (
        a_key(lock=b"/l/q", lease_id=lease, create_revision=lease, value=b"a:8080")
        for lease in (LEASE, 77)
    )
    lock = replace(ELECTION, holder=holder, waiters=(waiter,))
    truncated = replace(holder, value_size=9)
    for context in (
        a_lock_context(lock, trace=SEEN_ONCE),
        a_lock_context(replace(lock, kind=Kind.LOCK)),
        a_lock_context(replace(lock, foreign_holder=True)),
        a_lock_context(replace(lock, holder=None)),
        a_lock_context(replace(lock, holder=truncated)),
        a_lock_context(replace(lock, holder=truncated, waiters=(replace(waiter, value_size=9),))),
        a_lock_context(replace(lock, waiters=(replace(waiter, value_size=9),))),
    ):
        assert detect_duplicate_candidate(context, state(a_lock_context())) is None


@pytest.mark.parametrize(
    ("queue_is_whole", "is_released", "is_eternal"),
    [(True, False, True), (False, False, False), (True, True, False)],
)
def test_eternal_lock_must_be_fully_scanned_and_still_held(queue_is_whole, is_released, is_eternal):
    lock = replace(MUTEX, holder=replace(HOLDER, lease_id=NO_LEASE), queue_is_whole=queue_is_whole)
    verdict = state(a_lock_context(lock, trace=None, is_released=is_released))

    assert (verdict.kind is VerdictKind.ETERNAL_LOCK) is is_eternal
    assert verdict.is_finding is is_eternal


@pytest.mark.parametrize("changes", [{"rewrites": 1}, {"is_written_again": True}])
@pytest.mark.parametrize(
    ("at", "kind"), [(35.0, VerdictKind.HEALTHY), (58.0, VerdictKind.EXPIRING)]
)
def test_leader_that_rewrites_its_key_is_healthy_until_a_rewrite_is_overdue(changes, at, kind):
    trace = trace_at(SimulatedLease(60, 0.0), 1.0, at)

    assert state(a_lock_context(ELECTION, trace=trace, **changes)).kind is kind


def test_rewritten_key_does_not_excuse_a_leader_whose_keepalives_stopped():
    trace = trace_at(SimulatedLease(60, 0.0, renewals=[20.0]), 19.0, 21.0, 55.0)
    context = a_lock_context(ELECTION, trace=trace, is_written_again=True)

    assert state(context).kind is VerdictKind.EXPIRING


@pytest.mark.parametrize(
    ("lock", "is_new", "kind"),
    [
        (ELECTION, True, VerdictKind.HEALTHY),
        (ELECTION, False, VerdictKind.UNDETERMINED),
        (replace(ELECTION, queue_is_whole=False), True, VerdictKind.UNDETERMINED),
    ],
)
def test_leader_without_a_keepalive_is_healthy_only_if_just_elected(lock, is_new, kind):
    assert state(a_lock_context(lock, trace=SEEN_ONCE, is_new_hold=is_new)).kind is kind


@pytest.mark.parametrize(
    ("kind", "limit_s", "confidence"),
    [
        (Kind.LOCK, 50.0, Confidence.PROVEN),
        (Kind.LOCK, 49.9, None),
        (Kind.LOCK, None, Confidence.LIKELY),
        (Kind.UNKNOWN, 50.0, None),
        (Kind.UNKNOWN, None, None),
    ],
)
def test_young_lock_is_cleared_by_its_limit_or_else_its_usual_length(kind, limit_s, confidence):
    context = a_lock_context(
        replace(MUTEX, kind=kind),
        age=HoldAge(at_least_s=43.0, at_most_s=50.0),
        thresholds=Thresholds(max_hold_s=limit_s),
        usual_max_s=100.0,
    )
    verdict = state(context)

    assert (verdict.confidence if verdict.kind is VerdictKind.HEALTHY else None) is confidence


def behind_unrenewed(ttl_s: int, at: float, **changes: Any) -> LockContext:
    """Return a lock with a waiter after a 43s scan that ends `at` seconds into its lease."""
    trace = trace_at(SimulatedLease(ttl_s, 0.0), at - 43.0, at)
    return changed(a_lock_context(CONTENDED, trace=trace, renewals_of_hold=0), **changes)


@pytest.mark.parametrize(
    ("context", "evidence", "remedy"),
    [
        (behind_unrenewed(61, 44.0), NotRenewed, Advice.WAIT_OR_REVOKE),
        (behind_unrenewed(600, 582.0), NotRenewed, Advice.WAIT_OR_REVOKE),
        (
            behind_unrenewed(600, 44.0, age=HoldAge(at_least_s=15.1)),
            SlowExpiry,
            Advice.WAIT_OR_REVOKE,
        ),
    ],
    ids=["TTL of 61s", "61s left at the start", "no keepalive due"],
)
def test_scan_warns_of_waiters_behind_a_lease_that_is_slow_to_expire(context, evidence, remedy):
    verdict = of_kind(context, VerdictKind.BLOCKED_QUEUE)

    assert (verdict.severity, verdict.remedy) == (Severity.WARNING, remedy)
    assert isinstance(verdict.reason, evidence)
    assert verdict.reason in verdict.evidence


@pytest.mark.parametrize(
    "context",
    [
        behind_unrenewed(60, 44.0),
        behind_unrenewed(600, 584.0),
        behind_unrenewed(600, 44.0, age=HoldAge(at_least_s=15.0)),
        behind_unrenewed(600, 300.0, lock=MUTEX),
        behind_unrenewed(600, 300.0, thresholds=Thresholds(is_alerting=True)),
        behind_unrenewed(
            600,
            44.0,
            age=HoldAge(at_least_s=43.0, at_most_s=44.0),
            thresholds=Thresholds(max_hold_s=300.0),
        ),
    ],
    ids=["default TTL", "59s left at the start", "young", "no waiter", "check", "within limit"],
)
def test_restart_or_job_without_keepalives_is_not_a_blocked_queue(context):
    assert not state(context).is_finding


def test_wait_past_max_wait_adds_nothing_to_a_finding_on_the_holder():
    limits = Thresholds(max_hold_s=43.0, max_wait_s=9.0)
    verdicts = diagnose(a_lock_context(CONTENDED, thresholds=limits, waited_s=(9.0,)))

    assert [verdict.kind for verdict in verdicts] == [VerdictKind.LEAKED_LOCK]


def test_check_cites_the_countdown_of_a_holder_that_has_blocked_for_ten_minutes():
    limits = Thresholds(is_alerting=True)
    context = behind_unrenewed(900, 700.0, thresholds=limits, blocking_for_s=600.0)
    verdict = of_kind(context, VerdictKind.BLOCKED_QUEUE)

    assert verdict.remedy is Advice.WAIT_OR_REVOKE
    assert describe_missing_renewal(context.lease.trace, 900) in verdict.evidence


@pytest.mark.parametrize(
    ("releases", "kind"), [(4, VerdictKind.HEALTHY), (0, VerdictKind.EXPIRING)]
)
def test_lock_that_changes_hands_needs_no_keepalives(releases, kind):
    context = a_lock_context(
        trace=NEVER_RENEWED,
        activity=QueueActivity(watched_s=43.0, releases=releases),
        age=HoldAge(at_least_s=3.0, at_most_s=4.0),
        is_new_hold=True,
    )

    assert state(context).kind is kind
