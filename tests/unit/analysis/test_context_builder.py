"""What is gathered on one lock, before it is judged."""

from __future__ import annotations

import math
import uuid
from collections.abc import Iterable

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.context_builder import needed_renewals
from lockdoctor.analysis.hold_age import NEW_FOR_S
from lockdoctor.analysis.lock_context import Dangling, LockContext, WatchedEnd
from lockdoctor.analysis.prefix import PrefixView
from lockdoctor.analysis.scan_data import ProgressSample, ScanData
from lockdoctor.evidence.process_data import SessionOpener
from lockdoctor.evidence.processes import OpenerEnded
from lockdoctor.evidence.queue import EndOfHold
from lockdoctor.inference.deadlines import CONFIRM_AFTER_S
from lockdoctor.inference.holds import HoldAge
from lockdoctor.inference.lookup_schedule import needed_window_s
from lockdoctor.inference.queue_activity import EndedHold, KeyDeleted, KeyPut, WatchEvent
from lockdoctor.locks.leases import LeaseId, LeaseNotFound, LeaseSample, NoSample, Sample
from lockdoctor.locks.locks import Kind, Lock, LockId, LockKey, Recipe, Renewal
from lockdoctor.locks.policy import Limits, PageSample, Policy, Rule, Thresholds
from lockdoctor.locks.recipes.declaration import own_recipe
from lockdoctor.locks.recipes.registry import built_in
from lockdoctor.locks.recipes.values import uuid1_written_at
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, PriorHold, RevisionTime, UsualHold
from tests.support.factories.reports import a_key, a_lock, a_lock_report
from tests.support.factories.scans import HOLDER, a_snapshot, scan_data_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=30)
REVISIONS_PER_S = 900 / 45.0
"""Of the scan in the factory."""


def view_of(data: ScanData) -> PrefixView:
    return PrefixView(data, data.prefixes[0])


def case_of(data: ScanData, lock: Lock | None = None, *, is_released: bool = False) -> LockContext:
    """The case of the first lock at the end of the scan."""
    view = view_of(data)
    return view.contexts.context(lock or view.last[0], is_released=is_released)


def samples(
    lease: int, *times: tuple[float, int | None], keys: tuple[bytes, ...] | None = ()
) -> list[Sample]:
    """Look-ups at these moments of a lease of 60 s: the remaining TTL, or None where it is gone."""
    return [
        LeaseNotFound(lease_id=LeaseId(lease), asked_at=at, answered_at=at, raft_term=2)
        if left is None
        else LeaseSample(
            lease_id=LeaseId(lease),
            asked_at=at,
            answered_at=at,
            granted_ttl_s=60,
            remaining_ttl_s=left,
            raft_term=2,
            attached_keys=keys,
        )
        for at, left in times
    ]


def with_readings(data: ScanData, *rows: Iterable[Sample]) -> ScanData:
    """The same scan, with these readings beside or instead of its own."""
    found = dict(data.samples)
    for row in map(list, rows):
        found[row[0].lease_id] = row
    return replace(data, samples=found)


def moved_up() -> ScanData:
    """The holder left during the scan, and its waiter became the holder."""
    left = KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400)
    return scan_data_of([HOLDER, WAITER], [WAITER], left)


@pytest.mark.parametrize(
    ("kind", "limits", "needed"),
    [
        (Kind.LOCK, Thresholds(), 2),
        (Kind.LOCK, Thresholds(max_hold_s=60.0), 1),
        (Kind.ELECTION, Thresholds(), 1),
        (Kind.REGISTRATION, Thresholds(max_hold_s=60.0), 1),
    ],
)
def test_a_lock_without_a_limit_needs_a_second_renewal(
    kind: Kind, limits: Thresholds, needed: int
) -> None:
    """Where the age or the kind decides, one renewal shows that the client lives."""
    assert needed_renewals(a_lock(kind=kind), limits) == needed
    assert needed_renewals(a_lock(kind=kind, renewal=Renewal.RARE), limits) == 0


def test_a_contended_lock_that_did_not_move() -> None:
    """The holder and its waiter were there all the time, and the holder was renewed twice."""
    data = scan_data_of([HOLDER, WAITER])
    context = case_of(data)

    assert context.lease.trace is not None
    assert (context.lease.trace.lease_id, context.hold.renewals) == (LEASE, 2)
    assert context.hold.age == HoldAge(
        at_least_s=45.0,
        stood_at_least_s=45.0,
        about_s=990 / REVISIONS_PER_S,
    )
    assert context.queue.waited_s == (45.0,)
    assert (
        context.hold.rewrites,
        context.queue.unclosed,
        context.hold.dangling,
        context.lease.unread,
    ) == (
        0,
        0,
        None,
        None,
    )
    assert (context.queue.gave_up_elsewhere, context.hold.is_new, context.hold.is_released) == (
        False,
        False,
        False,
    )
    assert context.lease.trace.last is not None
    assert context.lease.needed_window_s == needed_window_s(context.lease.trace.last, 2) > 0


def test_the_window_that_is_needed_depends_on_the_limit_of_the_lock() -> None:
    """A rule of the policy for the lock's own name applies to it, and one renewal is enough."""
    policy = Policy(rules=(Rule(b"/l/q", Limits(max_hold_s=7.0)),))
    context = case_of(scan_data_of([HOLDER], policy=policy))

    assert context.thresholds.configured_limit_s == 7.0
    assert context.lease.trace is not None
    assert context.lease.trace.last is not None
    assert context.lease.needed_window_s == needed_window_s(context.lease.trace.last, 1)
    assert context.lease.needed_window_s < needed_window_s(context.lease.trace.last, 2)


def test_a_lease_that_was_not_read_proves_nothing_and_needs_no_window() -> None:
    """The reason is kept for the holder's lease, and for no other one."""
    data = replace(scan_data_of([HOLDER]), samples={}, unread={LEASE: "denied"})
    context = case_of(data)

    assert (context.lease.trace, context.lease.unread) == (None, "denied")
    assert (context.hold.renewals, context.lease.needed_window_s) == (0, 0.0)
    assert case_of(replace(data, unread={LeaseId(5): "denied"})).lease.unread is None


def test_renewals_count_for_the_hold_only_from_when_it_was_seen() -> None:
    """A holder that came during the scan, unseen, has those after the last reading of the keys."""
    context = case_of(scan_data_of([], [HOLDER]))

    assert context.lease.trace is not None
    assert (context.lease.trace.renewals, context.hold.renewals) == (2, 0)
    assert context.hold.is_new
    assert context.hold.age == HoldAge(
        at_least_s=0.0,
        at_most_s=45.0,
        about_s=990 / REVISIONS_PER_S,
    )


@pytest.mark.parametrize("lasts_s", [25.0, 299.9, 300.0, 400.0])
def test_a_hold_that_was_seen_to_begin_has_an_exact_age(lasts_s: float) -> None:
    """After a minute it is judged by its age; the last mark before it bounds the age."""
    seen_at = 45.0 - lasts_s
    data = scan_data_of([], [HOLDER], KeyPut(seen_at=seen_at, key=HOLDER))
    marks = [
        a_snapshot(at=seen_at + late_s, revision=revision)
        for late_s, revision in ((-2.0, 1), (-1.0, HOLDER.mod_revision - 1), (1.0, 999))
    ]
    prefix = data.prefixes[0]
    prefix = replace(prefix, first=replace(prefix.first, asked_at=-900.0))
    context = case_of(replace(data, prefixes=(prefix,), marks=marks))

    assert context.hold.age is not None
    assert context.hold.age.at_least_s == pytest.approx(lasts_s)
    assert context.hold.age.at_most_s == pytest.approx(lasts_s + 1.0)
    assert context.hold.is_new is (lasts_s < NEW_FOR_S)


def test_a_released_lock_has_no_age_and_no_dangling_key() -> None:
    """Its last holder is known, and nothing of it stands."""
    gone = samples(LEASE, (5.0, None), (30.0, None))
    data = with_readings(scan_data_of([HOLDER], []), gone)
    (prefix,) = data.prefixes
    later = replace(prefix, first=replace(prefix.first, asked_at=3.0, answered_at=4.0))
    data = replace(data, prefixes=(later,))
    context = case_of(data, view_of(data).first[0], is_released=True)

    assert (context.hold.age, context.hold.renewals) == (None, 0)
    assert (context.hold.dangling, context.hold.is_released, context.hold.is_new) == (
        None,
        True,
        False,
    )
    assert context.queue.watched_s == 42.0


def test_the_estimate_takes_the_revisions_between_two_answers() -> None:
    """The rate is by the answers of both readings of the keys, not by when they were asked."""
    data = scan_data_of([HOLDER])
    prefix = data.prefixes[0]
    assert prefix.last is not None
    first = replace(prefix.first, answered_at=5.0)
    last = replace(prefix.last, answered_at=50.0)
    data = replace(data, prefixes=(replace(prefix, first=first, last=last),))

    age = case_of(data).hold.age
    assert age is not None
    assert age.about_s == 990 / REVISIONS_PER_S
    assert (age.at_least_s, age.stood_at_least_s) == (40.0, 40.0)


def test_a_key_that_was_seen_waiting_is_older_than_its_hold() -> None:
    """Its age is bounded by when it was seen to wait and to hold; it has no estimate."""
    held = PriorHold(first_answered_at=-100.0, last_asked_at=-5.0, held_first_answered_at=-40.0)
    past = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})
    value = uuid.uuid1().bytes
    holder = a_key(HOLDER.key, lease_id=LEASE, create_revision=10, value=value)
    data = replace(scan_data_of([holder]), past=past)
    waited = replace(held, held_first_answered_at=None)
    only_waited = replace(data, past=replace(past, holds={HOLDER.hold: waited}))

    assert case_of(data).hold.age == HoldAge(at_least_s=85.0, at_most_s=None, stood_at_least_s=85.0)
    assert case_of(only_waited).hold.age == HoldAge(
        at_least_s=45.0, at_most_s=50.0, stood_at_least_s=45.0
    )


def test_a_hold_is_bounded_by_the_revisions_of_earlier_runs() -> None:
    """A mark before the key's revision bounds the age; a later one shows that the key stood."""
    marks = (
        RevisionTime(asked_at=-300.0, answered_at=-299.0, revision=9),
        RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),
    )
    age = case_of(
        replace(scan_data_of([HOLDER]), past=replace(NO_PRIOR_RUNS, marks=marks))
    ).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s, age.stood_at_least_s) == (45.0, 345.0, 244.0)


def test_a_key_that_cannot_wait_has_held_since_it_stood() -> None:
    """A lock of one key has no queue: whoever stood held it; that is so of one's own recipes."""
    marks = (RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),)
    past = replace(NO_PRIOR_RUNS, marks=marks)
    key = a_key(b"/l/job", lease_id=LEASE, create_revision=10)
    alone = case_of(replace(of_own_recipe(key, match="/l/{lock}", holder="only-key"), past=past))
    key = a_key(b"/l/job/%x" % LEASE, lease_id=LEASE, create_revision=10)
    queue = case_of(replace(of_own_recipe(key, match="/l/{lock}/{lease:hex}"), past=past))

    assert {alone.lock.recipe.value, queue.lock.recipe.value} == {"jobs"}
    assert alone.hold.age is not None
    assert queue.hold.age is not None
    assert (alone.hold.age.at_least_s, alone.hold.age.stood_at_least_s) == (244.0, 244.0)
    assert (queue.hold.age.at_least_s, queue.hold.age.stood_at_least_s) == (45.0, 244.0)


def of_own_recipe(key: LockKey, **table: str) -> ScanData:
    """A scan with a recipe of one's own, of which this key is."""
    recipe = own_recipe({"name": "jobs", "kind": "lock", **table}, built_in().names)
    return scan_data_of([key], policy=Policy(recipes=built_in().with_own((recipe,))))


def test_a_recipe_of_ones_own_can_say_where_the_key_has_its_time() -> None:
    """The moment in the key's name is what the client claims."""
    key = a_key(b"/l/job/1790000000000000000", lease_id=LEASE, create_revision=10)
    data = of_own_recipe(key, match="/l/{lock}/{time:ns}")
    age = case_of(replace(data, ended_at=1_790_000_015.0)).hold.age

    assert age is not None
    assert age.claimed_s == 15.0


def test_the_time_that_a_client_wrote_into_its_key_is_an_age_that_it_claims() -> None:
    """The value of python-etcd3 has it; an earlier moment claims more."""
    value = uuid.uuid1().bytes
    written_at = uuid1_written_at(value)
    assert written_at is not None
    data = replace(
        scan_data_of([a_key(b"/locks/x", lease_id=LEASE, value=value)]), ended_at=written_at + 90.0
    )
    age, without = case_of(data).hold.age, case_of(scan_data_of([HOLDER])).hold.age

    assert age is not None
    assert age.claimed_s == pytest.approx(90.0)
    assert without is not None
    assert without.claimed_s is None


@pytest.mark.parametrize(
    ("gone_at", "for_s"), [(5.0, 40.0), (45.0 - CONFIRM_AFTER_S, CONFIRM_AFTER_S), (40.1, None)]
)
def test_a_key_dangles_if_it_was_read_long_after_its_lease_was_gone(
    gone_at: float, for_s: float | None
) -> None:
    """Two look-ups found the lease gone, and the key was there before and is still there."""
    gone = samples(LEASE, (gone_at, None), (gone_at + CONFIRM_AFTER_S, None))
    context = case_of(with_readings(scan_data_of([HOLDER]), gone))

    assert context.hold.dangling == (None if for_s is None else Dangling(HOLDER, for_s))


def test_a_waiter_can_dangle_where_the_holder_does_not() -> None:
    """Of all keys of the lock, the one whose lease is gone is named."""
    gone = samples(77, (5.0, None), (30.0, None))
    context = case_of(with_readings(scan_data_of([HOLDER, WAITER]), gone))

    assert context.hold.dangling == Dangling(WAITER, 40.0)


def test_a_key_that_came_after_its_lease_was_gone_does_not_dangle() -> None:
    """A lease that was granted again under its ID, or another lease of the key, is not the one."""
    gone = samples(LEASE, (5.0, None), (30.0, None))
    on_another = replace(HOLDER, lease_id=LeaseId(5))

    assert case_of(with_readings(scan_data_of([], [HOLDER]), gone)).hold.dangling is None
    assert case_of(with_readings(scan_data_of([on_another], [HOLDER]), gone)).hold.dangling is None


@pytest.mark.parametrize(("seen_at", "dangles"), [(-31.0, True), (-30.0, True), (-29.0, False)])
def test_a_lease_gone_before_the_run_needs_a_run_that_saw_the_key_then(
    seen_at: float,
    dangles: bool,  # noqa: FBT001
) -> None:
    """An earlier run found the lease gone; only if it saw the key by then did the key exist."""
    gone = samples(LEASE, (-30.0, None), (10.0, None))
    held = PriorHold(first_answered_at=seen_at, last_asked_at=-1.0, held_first_answered_at=seen_at)
    data = with_readings(scan_data_of([HOLDER]), gone)
    past = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})

    assert case_of(data).hold.dangling is None
    found = case_of(replace(data, past=past)).hold.dangling
    assert found == (Dangling(HOLDER, 75.0) if dangles else None)


def test_a_key_read_just_when_its_lease_was_found_gone_existed_then() -> None:
    """The first reading of the keys proves the key from its answer on."""
    gone = samples(LEASE, (0.0, None), (10.0, None))

    assert case_of(with_readings(scan_data_of([HOLDER]), gone)).hold.dangling == Dangling(
        HOLDER, 45.0
    )


def gave_up(lock: bytes, lease: int, at: float) -> tuple[WatchEvent, WatchEvent]:
    """An attempt on a lock behind its holder that left the queue at a moment."""
    key = a_key(lock=lock, lease_id=lease, create_revision=200 + lease)
    left = KeyDeleted(seen_at=at, key=key.key, revision=400 + lease)
    return KeyPut(seen_at=at - 3.0, key=key), left


def test_a_session_that_outlives_its_attempt_is_unclosed() -> None:
    """It was renewed after it gave up, has no keys, and there is no sign of its end."""
    renewed = ((6.0, 50), (20.0, 59), (40.0, 59))
    contexts = {
        "renewed twice": samples(81, *renewed),
        "renewed once": samples(81, *renewed[:2]),
        "renewed before it gave up": samples(81, (1.0, 50), (5.0, 59), (20.0, 44)),
        "counting down": samples(81, (6.0, 50), (20.0, 36)),
        "with a key": samples(81, *renewed, keys=(b"/l/other",)),
        "gone": samples(81, *renewed, (44.0, None)),
    }
    data = scan_data_of([HOLDER], None, *gave_up(b"/l/q", 81, at=10.0))

    found = {
        name: case_of(with_readings(data, row)).queue.unclosed for name, row in contexts.items()
    }
    assert {name for name, count in found.items() if count} == {"renewed twice", "renewed once"}
    assert case_of(data).queue.unclosed == 0


def test_attempts_on_another_lock_are_no_sessions_of_this_one() -> None:
    """Each lock counts the attempts in its own queue."""
    other = a_key(lock=b"/l/r", lease_id=9, create_revision=11)
    data = scan_data_of([HOLDER, other], None, *gave_up(b"/l/r", 81, at=10.0))
    data = with_readings(data, samples(81, (6.0, 50), (20.0, 59), (40.0, 59)))
    view = view_of(data)

    assert {
        lock.name: view.contexts.context(lock, is_released=False).queue.unclosed
        for lock in view.last
    } == {
        b"/l/q": 0,
        b"/l/r": 1,
    }


@pytest.mark.parametrize(
    ("lock", "lease", "elsewhere"),
    [(b"/l/r", LEASE, True), (b"/l/q", LEASE, False), (b"/l/r", LeaseId(81), False)],
)
def test_a_holder_whose_session_gave_up_on_another_lock(
    lock: bytes,
    lease: LeaseId,
    elsewhere: bool,  # noqa: FBT001
) -> None:
    """Only its own session counts, and only another queue than the one that it holds."""
    other = a_key(lock=b"/l/r", lease_id=9, create_revision=11)
    attempt = a_key(lock + b"/%x" % lease, lease_id=lease, create_revision=300)
    came, left = (
        KeyPut(seen_at=5.0, key=attempt),
        KeyDeleted(seen_at=10.0, key=attempt.key, revision=400),
    )
    if lock == b"/l/q" and lease == LEASE:  # its earlier attempt, before the one that holds now
        data = scan_data_of([WAITER], [HOLDER], came, left)
    else:
        data = scan_data_of([HOLDER, other], None, came, left)
    view = view_of(data)
    (held,) = (each for each in view.last if each.name == b"/l/q")

    assert view.contexts.context(held, is_released=False).queue.gave_up_elsewhere is elsewhere


def entry(lease: int, version: int, *, create_revision: int = 10) -> LockKey:
    """A key as Kubernetes writes its API servers: again and again, on fresh leases."""
    return a_key(
        b"/l/masterleases/x",
        lease_id=lease,
        value=b"k8s\x00",
        version=version,
        create_revision=create_revision,
    )


def test_a_key_is_rewritten_if_the_same_hold_has_another_lease() -> None:
    """The versions count how often; the same lease, or another hold, is no rewrite."""
    assert case_of(scan_data_of([entry(5, 4)], [entry(6, 9)])).hold.rewrites == 5
    assert case_of(scan_data_of([entry(5, 4)], [entry(5, 9)])).hold.rewrites == 0
    assert (
        case_of(scan_data_of([entry(5, 4)], [entry(6, 9, create_revision=11)])).hold.rewrites == 0
    )


def test_a_released_lock_without_a_holder_was_not_rewritten() -> None:
    """A lock that was only seen by its events has no key."""
    data = scan_data_of([HOLDER])
    lock = Lock(name=b"/l/q", recipe=Recipe.GO_MUTEX, kind=Kind.LOCK, holder=None)
    context = case_of(data, lock, is_released=True)

    assert (
        context.hold.rewrites,
        context.lease.trace,
        context.lease.unread,
        context.queue.gave_up_elsewhere,
    ) == (
        0,
        None,
        None,
        False,
    )


def test_a_holder_that_moved_up_was_in_its_place_since_then() -> None:
    """It waited; a waiter behind it, and a holder that held throughout, stood all the time."""
    data = moved_up()
    view = view_of(data)
    report = a_lock_report(view.last[0])
    still = view_of(scan_data_of([HOLDER, WAITER]))
    unmoved = a_lock_report(still.last[0])
    came = view_of(scan_data_of([HOLDER], [HOLDER, WAITER]))
    late = a_lock_report(came.last[0])

    assert view.last[0].holder == WAITER
    assert view.contexts.holds.in_place_s(WAITER, report.lock) == 25.0
    for key in (HOLDER, WAITER):
        (own,) = (each for each in unmoved.lock.keys if each == key)
        assert still.contexts.holds.in_place_s(own, unmoved.lock) == 45.0
    assert came.contexts.holds.in_place_s(late.lock.waiters[0], late.lock) == 0.0
    for events in ((), (KeyPut(seen_at=45.5, key=HOLDER),)):
        new = view_of(scan_data_of([], [HOLDER], *events))
        assert new.contexts.holds.in_place_s(new.last[0].keys[0], new.last[0]) == 0.0


def test_a_lock_whose_first_reading_had_no_holder_was_not_held_before() -> None:
    """Both readings must have a holder to compare."""
    data = scan_data_of([HOLDER])
    view = view_of(data)
    headless = replace(view.last[0], holder=None)

    assert not view.contexts.context(headless, is_released=True).hold.is_new
    assert view.contexts.context(headless, is_released=False).hold.is_new


def test_the_trace_is_that_of_the_holders_own_lease() -> None:
    """Readings of another lease say nothing of this lock."""
    data = replace(scan_data_of([HOLDER]), samples={LeaseId(5): samples(5, (1.0, 9), (9.0, 59))})

    assert case_of(data).lease.trace is None


def test_a_case_has_the_progress_that_the_policy_names_for_its_lock() -> None:
    """A prefix of keys or a page; another lock's progress says nothing of it."""
    page = PageSample(
        url="http://p/", page="p", content="c", error_status=None, asked_at=40.0, answered_at=41.0
    )
    past = replace(NO_PRIOR_RUNS, pages={("p", "c"): -100.0})
    found = []
    for limits in (Limits(progress=b"/jobs/"), Limits(progress_url="http://p/"), Limits()):
        data = scan_data_of([HOLDER], policy=Policy(rules=(Rule(b"/l/q", limits),)))
        progress = {b"/jobs/": ProgressSample(40.0, 100)}
        context = case_of(replace(data, past=past, progress=progress, pages={"http://p/": page}))
        found.append((context.progress.page, context.progress.stalled_s))

    assert found == [(None, 40.0), (page, 140.0), (None, 0.0)]


def test_a_case_has_what_is_known_of_its_lock_from_elsewhere() -> None:
    """Its earlier holds, the opener of its session, and that the run ended early."""
    usual = UsualHold(
        holds=20, shortest_at_least_s=1.0, longest_at_least_s=2.0, longest_at_most_s=3.0
    )
    data = replace(
        scan_data_of([HOLDER]),
        past=replace(NO_PRIOR_RUNS, usual={LockId(b"/l/q", Recipe.GO_MUTEX): usual}),
        openers={LEASE: SessionOpener("p", 7, True, ())},
        interrupted="Ctrl-C",
        unread={LEASE: NoSample.KEYS_HIDDEN},
    )
    context = case_of(data)

    assert (context.history.usual, context.hold.opener_ended) == (usual, OpenerEnded("p", 1, ()))
    assert (context.lease.was_cut_short, case_of(scan_data_of([HOLDER])).lease.was_cut_short) == (
        True,
        False,
    )
    assert context.lease.unread is None  # the TTL was read


def test_a_case_has_the_ends_that_were_watched() -> None:
    """A look-up after the deletion found the lease, so a client released the lock."""
    data = moved_up()
    context = case_of(data)

    ended = EndedHold(HOLDER, 20.0, with_others=False)
    assert context.queue.ended == (WatchedEnd(ended, EndOfHold.DELETED, data.traces[LEASE]),)


@pytest.mark.parametrize(
    ("second", "unrenewed_s"),
    [
        (((0.0, 40), (40.0, 0)), 49.0),
        (((0.0, 56), (40.0, 16)), 43.0),
        (((0.0, 40), (40.0, 59)), None),
        (((0.0, 40), (40.0, None)), None),
        ((), None),
    ],
    ids=["longer", "shorter", "renewed", "gone", "not read"],
)
def test_waiters_are_unrenewed_only_if_all_of_them_are_overdue(
    second: tuple[tuple[float, int | None], ...], unrenewed_s: float | None
) -> None:
    """For as long as the last one that was renewed."""
    other = a_key(lock=b"/l/q", lease_id=78, create_revision=31)
    rows = [samples(77, (0.0, 50), (40.0, 10)), *([samples(78, *second)] if second else [])]
    context = case_of(with_readings(scan_data_of([HOLDER, WAITER, other]), *rows))

    assert context.queue.waiters_unrenewed_s == unrenewed_s


@pytest.mark.parametrize(("came_at", "waited_s"), [(20.0, 25.0), (45.5, 0.0)])
def test_a_waiter_that_was_seen_to_come_waits_since_then(came_at: float, waited_s: float) -> None:
    """An event can be later than the last reading of the keys."""
    data = scan_data_of([HOLDER], [HOLDER, WAITER], KeyPut(seen_at=came_at, key=WAITER))

    assert case_of(data).queue.waited_s == (waited_s,)


ATTEMPT = a_key(lock=b"/l/q", lease_id=78, create_revision=500)


@pytest.mark.parametrize(
    ("gave_up_at", "since_at", "kept_out_s"),
    [
        (None, None, 0.0),
        (30.0, None, 15.0),
        (30.0, -60.0, 105.0),
        (None, -60.0, 105.0),  # between two runs, attempts come and give up
        (None, -9000.0, 145.0),  # no longer than the hold itself
    ],
)
def test_a_hold_keeps_others_out_since_they_first_wanted_the_lock(
    gave_up_at: float | None, since_at: float | None, kept_out_s: float
) -> None:
    """Whether this run saw them or an earlier one; the hold was first seen 100 s before the run."""
    events: list[WatchEvent] = []
    if gave_up_at is not None:
        events.append(KeyPut(seen_at=gave_up_at - 5.0, key=ATTEMPT))
        events.append(KeyDeleted(seen_at=gave_up_at, key=ATTEMPT.key, revision=600))
    known = PriorHold(first_answered_at=-100, last_asked_at=-1, held_first_answered_at=-100)
    past = replace(
        NO_PRIOR_RUNS,
        holds={HOLDER.hold: known},
        kept_out={} if since_at is None else {HOLDER.hold: since_at},
    )

    assert (
        case_of(replace(scan_data_of([HOLDER], None, *events), past=past)).queue.kept_out_s
        == kept_out_s
    )


def test_an_attempt_that_an_earlier_hold_kept_out_does_not_count() -> None:
    """It gave up at 10 s, and the present hold began at 20 s."""
    events: list[WatchEvent] = [
        KeyDeleted(seen_at=10.0, key=WAITER.key, revision=300),
        KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400),
        KeyPut(seen_at=20.0, key=ATTEMPT),
    ]

    assert case_of(scan_data_of([HOLDER, WAITER], [ATTEMPT], *events)).queue.kept_out_s == 0.0


def test_a_key_from_outside_has_the_limits_of_its_own_lock() -> None:
    """Those on its hold; how long others may wait is up to the queue that it blocks."""
    inner = Limits(max_hold_s=50.0, critical_hold_s=60.0, max_wait_s=70.0)
    rules = (Rule(b"/l/q", Limits(max_hold_s=5.0, max_wait_s=7.0)), Rule(b"/l/q/in", inner))
    outside = a_key(lock=b"/l/q/in", lease_id=LEASE, create_revision=5)
    limits = case_of(scan_data_of([outside, WAITER], policy=Policy(rules=rules))).thresholds

    assert (limits.max_hold_s, limits.critical_hold_s, limits.max_wait_s) == (50.0, 60.0, 7.0)


def test_a_hold_without_an_earlier_mark_began_after_the_first_reading() -> None:
    """No revision was read between the two: the watch alone bounds its age from below."""
    age = case_of(scan_data_of([], [HOLDER], KeyPut(seen_at=20.0, key=HOLDER))).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s) == (25.0, 45.0)


def test_a_hold_that_another_key_named_otherwise_at_first_has_no_maximum_age() -> None:
    """A candidate made it an election; without that one it is a mutex, and it held before."""
    candidate = replace(WAITER, value=b"a", value_size=1)
    age = case_of(scan_data_of([HOLDER, candidate], [HOLDER])).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s) == (0.0, None)


def test_a_key_that_ends_in_a_lease_might_have_waited() -> None:
    """Its queue is not known any more, so the time that it stood proves no hold."""
    marks = (RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),)
    found = []
    for name in (b"/l/x/694d9f1a2b3c4d5e", b"/l/x/job"):
        data = scan_data_of([a_key(name, lease_id=LEASE, value=b"1")])
        age = case_of(replace(data, past=replace(NO_PRIOR_RUNS, marks=marks))).hold.age
        assert age is not None
        found.append(age.at_least_s)

    assert found == [45.0, 244.0]


@pytest.mark.parametrize(
    ("policy", "limit_s"),
    [
        (Policy(), math.inf),
        (Policy(overrides={"max_ttl_s": 60.0}), 60.0),
        (Policy(rules=(Rule(b"/l/", {"max_ttl_s": 600.0}),)), 600.0),
        (Policy(rules=(Rule(b"/l/", {"max_hold_s": 60.0}),)), math.inf),
    ],
)
def test_a_ttl_that_is_long_by_design_has_no_limit_but_a_stated_one(
    policy: Policy, limit_s: float
) -> None:
    """The advice to use a shorter one would be for the makers of the product."""
    data = scan_data_of([HOLDER], policy=policy)
    lock = view_of(data).last[0]

    assert case_of(data, replace(lock, renewal=Renewal.RARE)).thresholds.max_ttl_s == limit_s
    assert case_of(data, lock).thresholds.max_ttl_s == min(limit_s, Thresholds().max_ttl_s)
