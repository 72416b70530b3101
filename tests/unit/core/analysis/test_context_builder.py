"""Building the context that the rules see for one lock."""

import math
import uuid
from collections.abc import Iterable

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.context_builder import count_needed_renewals
from lockdoctor.core.analysis.hold_age import MAX_NEW_HOLD_AGE_S
from lockdoctor.core.analysis.scan_data import ProgressSample, ScanData
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.evidence.processes import OpenerEnded
from lockdoctor.core.evidence.queue import EndingDetail
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.sample_schedule import needed_window_s
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample, NoSampleReason, Sample
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey, Recipe, Renewal
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Thresholds
from lockdoctor.core.locks.progress_page import PageSample, Progress
from lockdoctor.core.locks.recipes.declaration import parse_user_recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.locks.recipes.values import uuid1_written_at
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings, RevisionTime
from lockdoctor.core.rules.lock_context import DanglingKey, LockContext
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import a_key, a_lock
from tests.support.factories.scans import HOLDER, a_snapshot, scan_data_of, view_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=30)
REVISIONS_PER_S = 900 / 45.0
"""The write rate in `scan_data_of`."""


def context_of(
    data: ScanData, lock: Lock | None = None, *, is_released: bool = False
) -> LockContext:
    """Return the context of `lock`, by default the first lock at the end of the scan."""
    view = view_of(data)
    return view.context_builder.build(lock or view.last_locks[0], is_released=is_released)


def samples(
    lease: int, *times: tuple[float, int | None], keys: tuple[bytes, ...] | None = ()
) -> list[Sample]:
    """Return samples of a 60s lease from (time, remaining TTL) pairs. None means not found."""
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


def with_samples(data: ScanData, *rows: Iterable[Sample]) -> ScanData:
    """Return the scan data with these leases' samples added or replaced."""
    by_lease = dict(data.samples)
    for row in map(list, rows):
        by_lease[row[0].lease_id] = row
    return replace(data, samples=by_lease)


def moved_up() -> ScanData:
    """Return scan data in which the holder released the lock and its waiter acquired it."""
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
def test_only_a_lock_without_max_hold_needs_two_renewals(
    kind: Kind, limits: Thresholds, needed: int
) -> None:
    """When the age or the kind decides the verdict, one renewal shows that the client is alive."""
    assert count_needed_renewals(a_lock(kind=kind), limits) == needed
    assert count_needed_renewals(a_lock(kind=kind, renewal=Renewal.RARE), limits) == 0


def test_context_of_an_unchanged_contended_lock_has_age_wait_and_renewals() -> None:
    data = scan_data_of([HOLDER, WAITER])
    context = context_of(data)

    assert context.lease.trace is not None
    assert (context.lease.trace.lease_id, context.hold.renewals) == (LEASE, 2)
    assert context.hold.age == HoldAge(
        at_least_s=45.0,
        estimated_s=990 / REVISIONS_PER_S,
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


def test_max_hold_rule_shortens_the_needed_window_to_one_renewal() -> None:
    policy = Policy(tables=(ConfigTable(b"/l/q", Limits(max_hold_s=7.0)),))
    context = context_of(scan_data_of([HOLDER], policy=policy))

    assert context.thresholds.configured_limit_s == 7.0
    assert context.lease.trace is not None
    assert context.lease.trace.last is not None
    assert context.lease.needed_window_s == needed_window_s(context.lease.trace.last, 1)
    assert context.lease.needed_window_s < needed_window_s(context.lease.trace.last, 2)


def test_unread_lease_has_no_renewals_and_keeps_its_own_reason() -> None:
    data = replace(scan_data_of([HOLDER]), samples={}, unread={LEASE: "denied"})
    context = context_of(data)

    assert (context.lease.trace, context.lease.unread) == (None, "denied")
    assert (context.hold.renewals, context.lease.needed_window_s) == (0, 0.0)
    assert context_of(replace(data, unread={LeaseId(5): "denied"})).lease.unread is None


def test_renewals_before_a_hold_was_seen_do_not_count_for_it() -> None:
    context = context_of(scan_data_of([], [HOLDER]))

    assert context.lease.trace is not None
    assert (context.lease.trace.renewals, context.hold.renewals) == (2, 0)
    assert context.hold.is_new
    assert context.hold.age == HoldAge(
        at_least_s=0.0,
        at_most_s=45.0,
        estimated_s=990 / REVISIONS_PER_S,
    )


@pytest.mark.parametrize("lasts_s", [25.0, 299.9, 300.0, 400.0])
def test_hold_seen_starting_has_an_exact_age(lasts_s: float) -> None:
    """The upper bound comes from the last revision read before the hold began."""
    seen_at = 45.0 - lasts_s
    data = scan_data_of([], [HOLDER], KeyPut(seen_at=seen_at, key=HOLDER))
    marks = [
        a_snapshot(at=seen_at + late_s, revision=revision)
        for late_s, revision in ((-2.0, 1), (-1.0, HOLDER.mod_revision - 1), (1.0, 999))
    ]
    prefix = data.prefixes[0]
    prefix = replace(prefix, first=replace(prefix.first, asked_at=-900.0))
    context = context_of(replace(data, prefixes=(prefix,), revision_snapshots=marks))

    assert context.hold.age is not None
    assert context.hold.age.at_least_s == pytest.approx(lasts_s)
    assert context.hold.age.at_most_s == pytest.approx(lasts_s + 1.0)
    assert context.hold.is_new is (lasts_s < MAX_NEW_HOLD_AGE_S)


def test_released_lock_has_no_age_and_no_dangling_key() -> None:
    gone = samples(LEASE, (5.0, None), (30.0, None))
    data = with_samples(scan_data_of([HOLDER], []), gone)
    (prefix,) = data.prefixes
    later = replace(prefix, first=replace(prefix.first, asked_at=3.0, answered_at=4.0))
    data = replace(data, prefixes=(later,))
    context = context_of(data, view_of(data).first_locks[0], is_released=True)

    assert (context.hold.age, context.hold.renewals) == (None, 0)
    assert (context.hold.dangling, context.hold.is_released, context.hold.is_new) == (
        None,
        True,
        False,
    )


def test_age_estimate_uses_the_response_times_of_both_key_reads() -> None:
    data = scan_data_of([HOLDER])
    prefix = data.prefixes[0]
    assert prefix.last is not None
    first = replace(prefix.first, answered_at=5.0)
    last = replace(prefix.last, answered_at=50.0)
    data = replace(data, prefixes=(replace(prefix, first=first, last=last),))

    age = context_of(data).hold.age
    assert age is not None
    assert age.estimated_s == 990 / REVISIONS_PER_S
    assert age.at_least_s == 40.0


def test_hold_age_excludes_time_the_key_was_seen_waiting() -> None:
    held = KeySightings(first_answered_at=-100.0, last_asked_at=-5.0, held_first_answered_at=-40.0)
    prior_runs = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})
    value = uuid.uuid1().bytes
    holder = a_key(HOLDER.key, lease_id=LEASE, create_revision=10, value=value)
    data = replace(scan_data_of([holder]), loaded_prior_runs=prior_runs)
    waited = replace(held, held_first_answered_at=None)
    only_waited = replace(data, loaded_prior_runs=replace(prior_runs, holds={HOLDER.hold: waited}))

    assert context_of(data).hold.age == HoldAge(at_least_s=85.0, at_most_s=None)
    assert context_of(only_waited).hold.age == HoldAge(at_least_s=45.0, at_most_s=50.0)


def test_revision_times_of_prior_runs_bound_the_hold_age() -> None:
    revision_times = (
        RevisionTime(asked_at=-300.0, answered_at=-299.0, revision=9),
        RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),
    )
    age = context_of(
        replace(
            scan_data_of([HOLDER]),
            loaded_prior_runs=replace(NO_PRIOR_RUNS, revision_times=revision_times),
        )
    ).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s) == (45.0, 345.0)


def test_key_age_is_hold_age_only_for_a_recipe_without_a_queue() -> None:
    revision_times = (RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),)
    prior_runs = replace(NO_PRIOR_RUNS, revision_times=revision_times)
    key = a_key(b"/l/job", lease_id=LEASE, create_revision=10)
    alone = context_of(
        replace(
            of_own_recipe(key, match="/l/{lock}", holder="only-key"), loaded_prior_runs=prior_runs
        )
    )
    key = a_key(b"/l/job/%x" % LEASE, lease_id=LEASE, create_revision=10)
    queue = context_of(
        replace(of_own_recipe(key, match="/l/{lock}/{lease:hex}"), loaded_prior_runs=prior_runs)
    )

    assert {alone.lock.recipe.value, queue.lock.recipe.value} == {"jobs"}
    assert alone.hold.age is not None
    assert queue.hold.age is not None
    assert alone.hold.age.at_least_s == 244.0
    assert queue.hold.age.at_least_s == 45.0


def of_own_recipe(key: LockKey, **table: str) -> ScanData:
    """Return scan data with `key` and a custom recipe that matches it."""
    recipe = parse_user_recipe(
        {"name": "jobs", "kind": "lock", **table}, load_built_in_recipes().names
    )
    return scan_data_of(
        [key], policy=Policy(recipes=load_built_in_recipes().with_user_recipes((recipe,)))
    )


def test_custom_recipe_reads_the_claimed_age_from_the_key_name() -> None:
    key = a_key(b"/l/job/1790000000000000000", lease_id=LEASE, create_revision=10)
    data = of_own_recipe(key, match="/l/{lock}/{time:ns}")
    age = context_of(replace(data, ended_at=1_790_000_015.0)).hold.age

    assert age is not None
    assert age.claimed_s == 15.0


def test_python_etcd3_uuid_gives_the_claimed_age() -> None:
    value = uuid.uuid1().bytes
    written_at = uuid1_written_at(value)
    assert written_at is not None
    data = replace(
        scan_data_of([a_key(b"/locks/x", lease_id=LEASE, value=value)]), ended_at=written_at + 90.0
    )
    age, without = context_of(data).hold.age, context_of(scan_data_of([HOLDER])).hold.age

    assert age is not None
    assert age.claimed_s == pytest.approx(90.0)
    assert without is not None
    assert without.claimed_s is None


@pytest.mark.parametrize(
    ("gone_at", "for_s"), [(5.0, 40.0), (45.0 - CONFIRM_AFTER_S, CONFIRM_AFTER_S), (40.1, None)]
)
def test_key_is_dangling_once_its_lease_is_confirmed_gone(
    gone_at: float, for_s: float | None
) -> None:
    gone = samples(LEASE, (gone_at, None), (gone_at + CONFIRM_AFTER_S, None))
    context = context_of(with_samples(scan_data_of([HOLDER]), gone))

    assert context.hold.dangling == (None if for_s is None else DanglingKey(HOLDER, for_s))


def test_waiter_key_can_dangle_while_the_holder_does_not() -> None:
    gone = samples(77, (5.0, None), (30.0, None))
    context = context_of(with_samples(scan_data_of([HOLDER, WAITER]), gone))

    assert context.hold.dangling == DanglingKey(WAITER, 40.0)


def test_key_attached_after_its_lease_was_gone_is_not_dangling() -> None:
    """A lease can be granted again with the same ID."""
    gone = samples(LEASE, (5.0, None), (30.0, None))
    on_another = replace(HOLDER, lease_id=LeaseId(5))

    assert context_of(with_samples(scan_data_of([], [HOLDER]), gone)).hold.dangling is None
    assert (
        context_of(with_samples(scan_data_of([on_another], [HOLDER]), gone)).hold.dangling is None
    )


@pytest.mark.parametrize(("seen_at", "dangles"), [(-31.0, True), (-30.0, True), (-29.0, False)])
def test_lease_gone_in_a_prior_run_counts_only_if_the_key_was_seen_by_then(
    seen_at: float,
    dangles: bool,  # noqa: FBT001
) -> None:
    gone = samples(LEASE, (-30.0, None), (10.0, None))
    held = KeySightings(
        first_answered_at=seen_at, last_asked_at=-1.0, held_first_answered_at=seen_at
    )
    data = with_samples(scan_data_of([HOLDER]), gone)
    prior_runs = replace(NO_PRIOR_RUNS, holds={HOLDER.hold: held})

    assert context_of(data).hold.dangling is None
    dangling = context_of(replace(data, loaded_prior_runs=prior_runs)).hold.dangling
    assert dangling == (DanglingKey(HOLDER, 75.0) if dangles else None)


def test_key_read_at_the_instant_its_lease_was_gone_is_dangling() -> None:
    gone = samples(LEASE, (0.0, None), (10.0, None))

    assert context_of(with_samples(scan_data_of([HOLDER]), gone)).hold.dangling == DanglingKey(
        HOLDER, 45.0
    )


def gave_up(lock: bytes, lease: int, at: float) -> tuple[WatchEvent, WatchEvent]:
    """Return the watch events of a waiter that joins the queue and gives up at `at`."""
    key = a_key(lock=lock, lease_id=lease, create_revision=200 + lease)
    left = KeyDeleted(seen_at=at, key=key.key, revision=400 + lease)
    return KeyPut(seen_at=at - 3.0, key=key), left


def test_keyless_session_renewed_after_giving_up_is_unclosed() -> None:
    renewed = ((6.0, 50), (20.0, 59), (40.0, 59))
    samples_by_name = {
        "renewed twice": samples(81, *renewed),
        "renewed once": samples(81, *renewed[:2]),
        "renewed before it gave up": samples(81, (1.0, 50), (5.0, 59), (20.0, 44)),
        "counting down": samples(81, (6.0, 50), (20.0, 36)),
        "with a key": samples(81, *renewed, keys=(b"/l/other",)),
        "gone": samples(81, *renewed, (44.0, None)),
    }
    data = scan_data_of([HOLDER], None, *gave_up(b"/l/q", 81, at=10.0))

    unclosed = {
        name: context_of(with_samples(data, row)).queue.unclosed
        for name, row in samples_by_name.items()
    }
    assert {name for name, count in unclosed.items() if count} == {"renewed twice", "renewed once"}
    assert context_of(data).queue.unclosed == 0


def test_unclosed_sessions_count_only_for_the_lock_they_waited_on() -> None:
    other = a_key(lock=b"/l/r", lease_id=9, create_revision=11)
    data = scan_data_of([HOLDER, other], None, *gave_up(b"/l/r", 81, at=10.0))
    data = with_samples(data, samples(81, (6.0, 50), (20.0, 59), (40.0, 59)))
    view = view_of(data)

    assert {
        lock.name: view.context_builder.build(lock, is_released=False).queue.unclosed
        for lock in view.last_locks
    } == {
        b"/l/q": 0,
        b"/l/r": 1,
    }


@pytest.mark.parametrize(
    ("lock", "lease", "elsewhere"),
    [(b"/l/r", LEASE, True), (b"/l/q", LEASE, False), (b"/l/r", LeaseId(81), False)],
)
def test_gave_up_elsewhere_needs_the_holders_session_and_another_lock(
    lock: bytes,
    lease: LeaseId,
    elsewhere: bool,  # noqa: FBT001
) -> None:
    other = a_key(lock=b"/l/r", lease_id=9, create_revision=11)
    attempt = a_key(lock + b"/%x" % lease, lease_id=lease, create_revision=300)
    joined, left = (
        KeyPut(seen_at=5.0, key=attempt),
        KeyDeleted(seen_at=10.0, key=attempt.key, revision=400),
    )
    if lock == b"/l/q" and lease == LEASE:  # its earlier attempt, before the one that holds now
        data = scan_data_of([WAITER], [HOLDER], joined, left)
    else:
        data = scan_data_of([HOLDER, other], None, joined, left)
    view = view_of(data)
    (held,) = (candidate for candidate in view.last_locks if candidate.name == b"/l/q")

    assert view.context_builder.build(held, is_released=False).queue.gave_up_elsewhere is elsewhere


def entry(lease: int, version: int, *, create_revision: int = 10) -> LockKey:
    """Return a Kubernetes API server's key, which it rewrites with a new lease each time."""
    return a_key(
        b"/l/masterleases/x",
        lease_id=lease,
        value=b"k8s\x00",
        version=version,
        create_revision=create_revision,
    )


def test_rewrites_count_only_for_the_same_hold_on_a_new_lease() -> None:
    assert context_of(scan_data_of([entry(5, 4)], [entry(6, 9)])).hold.rewrites == 5
    assert context_of(scan_data_of([entry(5, 4)], [entry(5, 9)])).hold.rewrites == 0
    assert (
        context_of(scan_data_of([entry(5, 4)], [entry(6, 9, create_revision=11)])).hold.rewrites
        == 0
    )


def test_lock_known_only_from_events_has_an_empty_context() -> None:
    data = scan_data_of([HOLDER])
    lock = Lock(name=b"/l/q", recipe=Recipe.GO_MUTEX, kind=Kind.LOCK, holder=None)
    context = context_of(data, lock, is_released=True)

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


def test_age_of_a_hold_restarts_when_a_waiter_is_promoted() -> None:
    def measure(data: ScanData) -> tuple[float, ...]:
        view = view_of(data)
        report = view.analyze_lock(view.last_locks[0])
        return report.held_s, *report.waited_s

    assert measure(moved_up()) == (25.0,)
    assert measure(scan_data_of([HOLDER, WAITER])) == (45.0, 45.0)
    assert measure(scan_data_of([HOLDER], [HOLDER, WAITER])) == (45.0, 0.0)
    for events in ((), (KeyPut(seen_at=45.5, key=HOLDER),)):
        assert measure(scan_data_of([], [HOLDER], *events)) == (0.0,)


def test_lock_without_a_holder_is_new_unless_released() -> None:
    data = scan_data_of([HOLDER])
    view = view_of(data)
    headless = replace(view.last_locks[0], holder=None)

    assert not view.context_builder.build(headless, is_released=True).hold.is_new
    assert view.context_builder.build(headless, is_released=False).hold.is_new


def test_trace_ignores_samples_of_other_leases() -> None:
    data = replace(scan_data_of([HOLDER]), samples={LeaseId(5): samples(5, (1.0, 9), (9.0, 59))})

    assert context_of(data).lease.trace is None


def test_context_has_the_progress_source_configured_for_its_lock() -> None:
    page = PageSample(
        url="http://p/",
        url_digest="p",
        content_digest="c",
        error_status=None,
        asked_at=40.0,
        answered_at=41.0,
    )
    prior_runs = replace(NO_PRIOR_RUNS, progress_unchanged_since={("p", "c"): -100.0})
    results = []
    for limits in (Limits(progress=b"/jobs/"), Limits(progress_url="http://p/"), Limits()):
        data = scan_data_of([HOLDER], policy=Policy(tables=(ConfigTable(b"/l/q", limits),)))
        progress = {b"/jobs/": ProgressSample(40.0, 100)}
        context = context_of(
            replace(
                data,
                loaded_prior_runs=prior_runs,
                progress=progress,
                progress_pages={"http://p/": page},
                last_progress={"p": Progress("c", 41.0), b"/jobs/".hex(): Progress("100", 41.0)},
            )
        )
        results.append((context.progress.page, context.progress.stalled_s))

    assert results == [(None, 40.0), (page, 140.0), (None, 0.0)]


def test_context_has_previous_holds_creator_and_interruption() -> None:
    record = a_record()
    data = replace(
        scan_data_of([HOLDER]),
        loaded_prior_runs=replace(
            NO_PRIOR_RUNS, records={LockId(b"/l/q", Recipe.GO_MUTEX): record}
        ),
        creators={LEASE: SessionCreator("p", 7, True, ())},
        interrupted="Ctrl-C",
        unread={LEASE: NoSampleReason.KEYS_HIDDEN},
    )
    context = context_of(data)

    assert (context.history.record, context.hold.creator_ended) == (
        record,
        OpenerEnded("p", 1, ()),
    )
    assert (
        context.lease.was_cut_short,
        context_of(scan_data_of([HOLDER])).lease.was_cut_short,
    ) == (
        True,
        False,
    )
    assert context.lease.unread is None  # the TTL was read


def test_deletion_with_a_surviving_lease_is_recorded_as_a_release() -> None:
    data = moved_up()
    context = context_of(data)

    (end,) = context.queue.ended
    assert (end.key, end.seen_at) == (HOLDER, 20.0)
    assert (end.how, end.trace) == (EndingDetail.DELETED, data.traces[LEASE])


@pytest.mark.parametrize(
    ("second", "unrenewed_s"),
    [
        (((0.0, 40), (40.0, 0)), 49.0),
        (((0.0, 56), (40.0, 16)), 43.0),
        (((0.0, 40), (40.0, 59)), None),
        (((0.0, 40), (40.0, None)), 49.0),
        ((), 49.0),
    ],
    ids=["longer", "shorter", "renewed", "gone", "not read"],
)
def test_waiters_are_unrenewed_unless_one_is_kept_alive(
    second: tuple[tuple[float, int | None], ...], unrenewed_s: float | None
) -> None:
    """The duration is that of the most recently renewed waiter."""
    other = a_key(lock=b"/l/q", lease_id=78, create_revision=31)
    rows = [samples(77, (0.0, 50), (40.0, 10)), *([samples(78, *second)] if second else [])]
    context = context_of(with_samples(scan_data_of([HOLDER, WAITER, other]), *rows))

    unrenewed = context.queue.unrenewed_waiters
    assert (unrenewed and unrenewed.for_s) == unrenewed_s


@pytest.mark.parametrize(("came_at", "waited_s"), [(20.0, 25.0), (45.5, 0.0)])
def test_wait_time_counts_from_the_put_event(came_at: float, waited_s: float) -> None:
    """The event can arrive after the last key read."""
    data = scan_data_of([HOLDER], [HOLDER, WAITER], KeyPut(seen_at=came_at, key=WAITER))

    assert context_of(data).queue.waited_s == (waited_s,)


ATTEMPT = a_key(lock=b"/l/q", lease_id=78, create_revision=500)


@pytest.mark.parametrize(
    ("gave_up_at", "since_at", "kept_out_s"),
    [
        (None, None, 0.0),
        (30.0, None, 20.0),  # from its arrival
        (30.0, -60.0, 105.0),
        (None, -60.0, 105.0),  # between two runs, attempts come and give up
        (None, -9000.0, 145.0),  # no longer than the hold itself
    ],
)
def test_blocking_time_counts_from_the_first_waiter_in_any_run(
    gave_up_at: float | None, since_at: float | None, kept_out_s: float
) -> None:
    """The hold was first seen 100s before this run."""
    events: list[WatchEvent] = []
    if gave_up_at is not None:
        events.append(KeyPut(seen_at=gave_up_at - 5.0, key=ATTEMPT))
        events.append(KeyDeleted(seen_at=gave_up_at, key=ATTEMPT.key, revision=600))
    sightings = KeySightings(first_answered_at=-100, last_asked_at=-1, held_first_answered_at=-100)
    prior_runs = replace(
        NO_PRIOR_RUNS,
        holds={HOLDER.hold: sightings},
        blocking_since={} if since_at is None else {HOLDER.hold: since_at},
    )

    assert (
        context_of(
            replace(scan_data_of([HOLDER], None, *events), loaded_prior_runs=prior_runs)
        ).queue.blocking_for_s
        == kept_out_s
    )


def test_waiter_blocked_by_a_previous_hold_adds_no_blocking_time() -> None:
    """The waiter gave up at 10s, and the current hold began at 20s."""
    events: list[WatchEvent] = [
        KeyDeleted(seen_at=10.0, key=WAITER.key, revision=300),
        KeyDeleted(seen_at=20.0, key=HOLDER.key, revision=400),
        KeyPut(seen_at=20.0, key=ATTEMPT),
    ]

    assert (
        context_of(scan_data_of([HOLDER, WAITER], [ATTEMPT], *events)).queue.blocking_for_s == 0.0
    )


def test_foreign_holder_uses_its_own_hold_limits_and_the_queues_max_wait() -> None:
    inner = Limits(max_hold_s=50.0, critical_hold_s=60.0, max_wait_s=70.0)
    tables = (
        ConfigTable(b"/l/q", Limits(max_hold_s=5.0, max_wait_s=7.0)),
        ConfigTable(b"/l/q/in", inner),
    )
    outside = a_key(lock=b"/l/q/in", lease_id=LEASE, create_revision=5)
    limits = context_of(scan_data_of([outside, WAITER], policy=Policy(tables=tables))).thresholds

    assert (limits.max_hold_s, limits.critical_hold_s, limits.max_wait_s) == (50.0, 60.0, 7.0)


def test_hold_without_an_earlier_revision_time_is_bounded_by_the_first_key_read() -> None:
    age = context_of(scan_data_of([], [HOLDER], KeyPut(seen_at=20.0, key=HOLDER))).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s) == (25.0, 45.0)


def test_hold_whose_recipe_changed_during_the_scan_has_no_maximum_age() -> None:
    """The candidate made it an election. Without it, it is a mutex, but the hold is not new."""
    candidate = replace(WAITER, value=b"a", value_size=1)
    age = context_of(scan_data_of([HOLDER, candidate], [HOLDER])).hold.age

    assert age is not None
    assert (age.at_least_s, age.at_most_s) == (0.0, None)


def test_key_age_is_not_hold_age_if_the_name_ends_in_a_lease_id() -> None:
    """Such a key may have waited in a queue that is no longer visible."""
    revision_times = (RevisionTime(asked_at=-200.0, answered_at=-199.0, revision=10),)
    ages = []
    for name in (b"/l/x/694d9f1a2b3c4d5e", b"/l/x/job"):
        data = scan_data_of([a_key(name, lease_id=LEASE, value=b"1")])
        age = context_of(
            replace(data, loaded_prior_runs=replace(NO_PRIOR_RUNS, revision_times=revision_times))
        ).hold.age
        assert age is not None
        ages.append(age.at_least_s)

    assert ages == [45.0, 244.0]


@pytest.mark.parametrize(
    ("policy", "limit_s"),
    [
        (Policy(), math.inf),
        (Policy(overrides={"max_ttl_s": 60.0}), 60.0),
        (Policy(tables=(ConfigTable(b"/l/", {"max_ttl_s": 600.0}),)), 600.0),
        (Policy(tables=(ConfigTable(b"/l/", {"max_hold_s": 60.0}),)), math.inf),
    ],
)
def test_ttl_that_is_long_by_design_is_limited_only_if_configured(
    policy: Policy, limit_s: float
) -> None:
    """Only the product's authors could follow the advice to shorten it."""
    data = scan_data_of([HOLDER], policy=policy)
    lock = view_of(data).last_locks[0]

    assert context_of(data, replace(lock, renewal=Renewal.RARE)).thresholds.max_ttl_s == limit_s
    assert context_of(data, lock).thresholds.max_ttl_s == min(limit_s, Thresholds().max_ttl_s)


@pytest.mark.parametrize("is_shared", [False, True])
def test_exited_creator_counts_only_if_the_session_has_not_been_used_since(
    *, is_shared: bool
) -> None:
    other = a_key(lock=b"/l/other", lease_id=LEASE, create_revision=300)
    events = KeyPut(seen_at=20.0, key=other), KeyDeleted(seen_at=21.0, key=other.key, revision=301)
    data = scan_data_of([HOLDER], None, *(events if is_shared else ()))

    context = context_of(replace(data, creators={LEASE: SessionCreator("p", 7, True, ())}))

    assert context.hold.creator_ended == (None if is_shared else OpenerEnded("p", 1, ()))


@pytest.mark.parametrize(("began_at", "renewals"), [(0.05, 2), (44.0, 0)])
def test_keepalives_from_before_a_hold_do_not_count_while_the_keys_are_unconfirmed(
    began_at: float, renewals: int
) -> None:
    """On a large cluster, `watch` reports and confirms the keys only every few seconds."""
    data = scan_data_of([], [HOLDER], KeyPut(seen_at=began_at, key=HOLDER))
    (prefix,) = data.prefixes
    unconfirmed = replace(prefix, last=replace(prefix.latest, asked_at=0.0))

    assert context_of(replace(data, prefixes=(unconfirmed,))).hold.renewals == renewals
