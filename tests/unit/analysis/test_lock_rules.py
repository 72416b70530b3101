"""What each verdict on a lock rests on, in full, and what it advises."""

from __future__ import annotations

import math
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.diagnose import diagnose
from lockdoctor.analysis.lock_context import LockContext
from lockdoctor.analysis.lock_rules import same_candidate, stalled_holder
from lockdoctor.analysis.session_rules import not_renewed, renewed
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.holds import (
    ClaimedAge,
    Held,
    PageFailed,
    PageUnchanged,
    ProgressStopped,
    WithinLimit,
)
from lockdoctor.evidence.keys import ByDesign, NoLease, Rewritten
from lockdoctor.evidence.queue import GaveUp, HandedOver, NoHandOver, SameCandidate, Waiters
from lockdoctor.evidence.renewals import LeaseEnded, ReadFailed, TermUnconfirmed
from lockdoctor.inference.deadlines import Leadership
from lockdoctor.inference.holds import HoldAge
from lockdoctor.inference.queue_activity import QueueActivity
from lockdoctor.inference.renewals import trace
from lockdoctor.locks.leases import NO_LEASE, LeaseNotFound, NoSample
from lockdoctor.locks.locks import Basis, Kind, Recipe
from lockdoctor.locks.policy import PageSample, Thresholds
from lockdoctor.model.verdict import (
    Advice,
    Confidence,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
)
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    KEPT,
    KEPT_ONCE,
    LEFT_ALONE,
    MUTEX,
    SEEN_ONCE,
    a_case,
    seen,
)
from tests.support.factories.reports import a_key
from tests.support.simulated_lease import LEASE, SimulatedLease

RENEWED = renewed(KEPT)
"""Twice in 43 s."""
HELD = Held(at_least_s=43.0, at_most_s=None)


def state(context: LockContext) -> Verdict:
    """The verdict that names the lock."""
    return diagnose(context)[0]


def of_kind(context: LockContext, kind: VerdictKind) -> Verdict:
    """The verdict of this kind, the only one."""
    (verdict,) = (each for each in diagnose(context) if each.kind is kind)
    return verdict


def test_a_renewal_is_told_with_its_numbers() -> None:
    """How many, over which time, and how far apart at most."""
    assert (RENEWED.renewals, RENEWED.watched_s) == (2, 44.0)
    assert RENEWED.at_most_every_s == 22.0


def test_a_leak_rests_on_its_age_its_renewals_and_its_queue() -> None:
    """In this order; and it is to be freed, and its cause mended."""
    activity = QueueActivity(watched_s=43.0, gave_up=2, gave_up_patiently=1)
    age = HoldAge(at_least_s=43.0, at_most_s=50.0, claimed_s=44.0)
    limits = Thresholds(max_hold_s=43.0)
    context = a_case(CONTENDED, age=age, thresholds=limits, activity=activity, waited_s=(7.0, 9.0))
    verdict = state(context._replace(lock=replace(CONTENDED, waiters=CONTENDED.waiters * 2)))

    assert (verdict.kind, verdict.remedy) == (VerdictKind.LEAKED_LOCK, Advice.FREE_AND_FIX)
    assert verdict.evidence == (
        Held(at_least_s=43.0, at_most_s=50.0),
        ClaimedAge(claimed_s=44.0),
        RENEWED,
        NoHandOver(43.0),
        Waiters(2, longest_at_least_s=9.0),
        GaveUp(2, watched_s=43.0),
    )


def test_a_question_rests_on_what_was_seen() -> None:
    """Renewed, not released, who waits, since when; a limit would decide."""
    verdict = state(a_case(CONTENDED, waited_s=(43.0,)))

    assert verdict.remedy is Advice.STATE_LIMIT
    assert verdict.evidence == (
        RENEWED,
        NoHandOver(43.0),
        Waiters(1, longest_at_least_s=43.0),
        HELD,
    )


@pytest.mark.parametrize(
    ("renewals", "limits", "kind"),
    [
        (2, Thresholds(max_hold_s=3600.0), VerdictKind.UNDETERMINED),
        (0, Thresholds(max_hold_s=3600.0), VerdictKind.UNDETERMINED),
        (1, Thresholds(), VerdictKind.UNDETERMINED),
        (2, Thresholds(), VerdictKind.SUSPECTED_LEAK),
    ],
)
def test_a_suspicion_needs_two_renewals_and_no_limit(
    renewals: int, limits: Thresholds, kind: VerdictKind
) -> None:
    """Of the hold itself, whatever its lease did before."""
    context = a_case(CONTENDED, renewals_of_hold=renewals, thresholds=limits, waited_s=(43.0,))

    assert state(context).kind is kind


@pytest.mark.parametrize(
    ("value", "remedy"), [(b"", Advice.DELETE_KEY), (b"data", Advice.FIND_PURPOSE_OF_KEY)]
)
def test_a_key_of_a_lock_without_a_lease_is_to_be_deleted_unless_it_may_be_data(
    value: bytes, remedy: Advice
) -> None:
    """Below a mutex's name any key blocks the queue; only the mutex's own is safe to delete."""
    lock = replace(MUTEX, holder=replace(HOLDER, lease_id=NO_LEASE))
    if value:
        lock = replace(lock, foreign_holder=True, foreign_kind=Kind.UNKNOWN)
    verdict = state(a_case(lock, trace=None))

    assert (verdict.kind, verdict.remedy) == (VerdictKind.ETERNAL_LOCK, remedy)


def test_a_reader_without_a_lease_is_named_beside_the_first_one() -> None:
    """Readers hold together: the first one has a lease, and is in order."""
    reader = a_key(b"/l/q/read/2", lease_id=NO_LEASE)
    verdict = state(a_case(replace(MUTEX, recipe=Recipe.RW_MUTEX, sharers=(reader,))))

    assert (verdict.kind, verdict.severity) == (VerdictKind.ETERNAL_LOCK, Severity.WARNING)
    assert (verdict.key, verdict.leases) == (reader.key, ())


def test_an_expiring_lock_counts_down_and_frees_itself() -> None:
    """Its lease is not renewed: for how long, what remains, and of how much."""
    verdict = state(a_case(CONTENDED, trace=LEFT_ALONE, waited_s=(43.0,)))

    assert (verdict.kind, verdict.confidence) == (VerdictKind.EXPIRING, Confidence.LIKELY)
    assert verdict.remedy is Advice.NOTHING_TO_DO_UNLESS_RENEWED
    assert verdict.evidence == (
        not_renewed(LEFT_ALONE, 60),
        Waiters(1, longest_at_least_s=43.0),
    )


def test_an_expired_lock_was_freed() -> None:
    """Its lease ended at its deadline, after renewals that stopped; a leader change is named."""
    ran_out = seen(SimulatedLease(10, 0.0, renewals=[3.0, 6.0]), 1.0, 7.0, 18.0)
    context = a_case(is_released=True, age=None, trace=replace(ran_out, unconfirmed=1))
    verdict = state(context)

    assert ran_out.renewals
    assert (verdict.kind, verdict.confidence) == (VerdictKind.EXPIRING, Confidence.PROVEN)
    assert verdict.remedy is Advice.NOTHING_TO_DO_LOCK_FREED
    assert verdict.evidence == (
        not_renewed(ran_out, 10),
        LeaseEnded(),
        renewed(ran_out),
        TermUnconfirmed(discarded=1),
    )


def test_a_lease_that_was_never_found_tells_of_no_countdown() -> None:
    """A lock that came meanwhile, or whose lease was gone at once, is not expiring."""
    gone = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)
    never = trace(LEASE, [gone], Leadership.of([]))

    assert state(a_case(trace=never)).kind is VerdictKind.UNDETERMINED
    assert state(a_case(trace=LEFT_ALONE, is_new_hold=True)).kind is VerdictKind.EXPIRING


def test_a_lock_that_was_released_but_not_by_its_lease_is_healthy() -> None:
    """Its lease lives on: the client unlocked it."""
    released = state(a_case(is_released=True, age=None, trace=LEFT_ALONE))

    assert (released.kind, released.remedy) == (VerdictKind.HEALTHY, Advice.NOTHING)


@pytest.mark.parametrize(
    ("context", "evidence"),
    [
        (a_case(is_released=True, age=None), [HandedOver(1, watched_s=43.0)]),
        (
            a_case(is_released=True, age=None, activity=QueueActivity(watched_s=43.0, releases=4)),
            [HandedOver(4, watched_s=43.0)],
        ),
        (a_case(replace(MUTEX, kind=Kind.ELECTION)), [ByDesign("election"), RENEWED]),
        (
            a_case(replace(MUTEX, kind=Kind.REGISTRATION), trace=SEEN_ONCE, rewrites=3),
            [ByDesign("registration"), Rewritten(3, 43.0)],
        ),
        (
            a_case(replace(MUTEX, kind=Kind.REGISTRATION), trace=SEEN_ONCE, rewrites=3, age=None),
            [ByDesign("registration"), Rewritten(3, 0)],
        ),
        (
            a_case(
                age=HoldAge(at_least_s=43.0, at_most_s=200.0),
                thresholds=Thresholds(max_hold_s=300.0),
            ),
            [WithinLimit(300.0), Held(at_least_s=43.0, at_most_s=200.0), RENEWED],
        ),
    ],
)
def test_a_healthy_lock_says_what_proves_it(context: LockContext, evidence: list[Evidence]) -> None:
    """A release, its design, or its limit; there is nothing to do."""
    verdict = state(context)

    assert (verdict.kind, verdict.remedy) == (VerdictKind.HEALTHY, Advice.NOTHING)
    assert list(verdict.evidence) == evidence


def test_a_lock_is_undetermined_for_what_is_missing() -> None:
    """A lease that was not read, one without a proof, and a likely registration without one."""
    unread = state(a_case(trace=None))
    bare = replace(HOLDER, lease_id=NO_LEASE)
    likely = replace(MUTEX, kind=Kind.REGISTRATION, basis=Basis.LIKELY, holder=bare)
    registered = a_case(likely, trace=None)
    gone = LeaseNotFound(lease_id=LEASE, asked_at=12.0, answered_at=12.0, raft_term=2)
    lost = trace(LEASE, [gone], Leadership.of([]))

    assert unread.evidence[0] == ReadFailed(reason=NoSample.NOT_FOLLOWED)
    assert state(registered).evidence[0] == NoLease(in_lock_shape=True)
    assert state(registered).remedy is Advice.FIND_SERVICE
    assert state(a_case(trace=lost)).evidence[0] == LeaseEnded()
    compact_samples = state(a_case(trace=KEPT_ONCE, renewals_of_hold=1))
    assert compact_samples.undetermined_reason is UndeterminedReason.FEW_RENEWALS


def test_a_blocked_queue_names_what_the_holder_must_answer() -> None:
    """Who waits and for how long, the releases, the hold; its holder is to be asked."""
    context = a_case(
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


def test_a_registration_without_a_lease_outlives_its_process() -> None:
    """It is to be deleted, unless it has a lease, is gone already, or might be something else."""
    bare = replace(MUTEX, kind=Kind.REGISTRATION, holder=replace(HOLDER, lease_id=NO_LEASE))
    verdict = state(a_case(bare, trace=None))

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
        assert not state(a_case(lock, trace=None, is_released=is_released)).is_finding


ELECTION = replace(MUTEX, kind=Kind.ELECTION)
STALLS = Thresholds(progress=b"/jobs/", max_stall_s=40.0)


def a_page(error_status: int | None = None) -> PageSample:
    return PageSample(
        url="http://p/jobs",
        page="p",
        content="c",
        error_status=error_status,
        asked_at=8.0,
        answered_at=9.0,
    )


@pytest.mark.parametrize(
    ("changes", "evidence", "confidence"),
    [
        ({"stalled_s": 40.0}, ProgressStopped(b"/jobs/", 40.0, 40.0), Confidence.PROVEN),
        ({"stalled_s": 99.0}, ProgressStopped(b"/jobs/", 43.0, 40.0), Confidence.PROVEN),
        (
            {"stalled_s": 41.0, "page": a_page()},
            PageUnchanged("http://p/jobs", 41.0, 40.0),
            Confidence.LIKELY,
        ),
        (
            {"stalled_s": math.inf, "page": a_page(503)},
            PageFailed("http://p/jobs", 503, 9.0),
            Confidence.LIKELY,
        ),
    ],
)
def test_a_stalled_holder_made_no_progress_during_its_hold(
    changes: dict[str, Any], evidence: Evidence, confidence: Confidence
) -> None:
    """Keys prove it, a page makes it likely; the time before the hold does not count."""
    lock = replace(CONTENDED, kind=Kind.ELECTION)
    context = a_case(lock, thresholds=STALLS, waited_s=(9.0,), **changes)
    verdict = of_kind(context, VerdictKind.STALLED_HOLDER)

    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, confidence)
    assert verdict.remedy is Advice.FIND_STALLED_WORK
    assert verdict.evidence == (evidence, HELD, RENEWED, Waiters(1, longest_at_least_s=9.0))


@pytest.mark.parametrize(
    ("critical_s", "severity"),
    [(None, Severity.WARNING), (43.1, Severity.WARNING), (43.0, Severity.CRITICAL)],
)
def test_a_stalled_holder_is_critical_by_the_age_of_its_hold(
    critical_s: float | None, severity: Severity
) -> None:
    """The time without progress does not matter for that."""
    limits = replace(STALLS, critical_hold_s=critical_s)
    context = a_case(ELECTION, thresholds=limits, stalled_s=40.0)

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
def test_a_holder_is_not_stalled(changes: dict[str, Any]) -> None:
    """It is at work, had no time to begin, might have ended, or is no holder of this lock."""
    stalled = {"lock": ELECTION, "thresholds": STALLS, "stalled_s": 99.0}

    assert stalled_holder(a_case(**{**stalled, **changes}), state(a_case())) is None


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
def test_a_candidate_likely_waits_behind_its_own_key_by_its_value(
    leader: bytes, waiters: list[bytes], place: int | None
) -> None:
    """The first with the leader's value is named, unless all of several have that value."""
    keys = [
        a_key(lock=b"/l/q", lease_id=70 + n, create_revision=20 + n, value=value)
        for n, value in enumerate(waiters)
    ]
    holder = a_key(lock=b"/l/q", lease_id=LEASE, value=leader)
    lock = replace(ELECTION, holder=holder, waiters=tuple(keys))
    found = [each for each in diagnose(a_case(lock)) if each.kind is VerdictKind.SELF_DEADLOCK]

    assert [each.key for each in found] == ([] if place is None else [keys[place].key])
    for verdict in found:
        assert (verdict.severity, verdict.confidence, verdict.remedy) == (
            Severity.WARNING,
            Confidence.LIKELY,
            Advice.RESIGN,
        )
        assert verdict.evidence == (SameCandidate(), RENEWED, Waiters(len(keys), 0.0))


def test_a_value_names_a_candidate_only_if_it_was_read_whole() -> None:
    """And only a leader that is renewed lives: another one may be its earlier process."""
    holder, waiter = (
        a_key(lock=b"/l/q", lease_id=lease, create_revision=lease, value=b"a:8080")
        for lease in (LEASE, 77)
    )
    lock = replace(ELECTION, holder=holder, waiters=(waiter,))
    cut = replace(holder, value_size=9)
    for context in (
        a_case(lock, trace=SEEN_ONCE),
        a_case(replace(lock, kind=Kind.LOCK)),
        a_case(replace(lock, foreign_holder=True)),
        a_case(replace(lock, holder=None)),
        a_case(replace(lock, holder=cut)),
        a_case(replace(lock, holder=cut, waiters=(replace(waiter, value_size=9),))),
        a_case(replace(lock, waiters=(replace(waiter, value_size=9),))),
    ):
        assert same_candidate(context, state(a_case())) is None
