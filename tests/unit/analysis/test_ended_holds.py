"""Holds that ended during a run: their duration, and whether a client released them."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.hold_ends import MAX_BRIEF_HOLD_S, EndedHolds, collect_ended_holds
from lockdoctor.inference.leadership import Leadership
from lockdoctor.inference.watch_events import GapReason, KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.locks.leases import NO_LEASE, LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.locks.locks import Kind, LockKey, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.locks.recipes.grouping import QueueId
from lockdoctor.model.hold_lengths import CompleteHolds
from lockdoctor.model.run_record import HoldEnd
from tests.support.factories.reports import a_key
from tests.support.factories.scans import scan_data_of

QUEUE = QueueId(b"/l/q", Recipe.GO_MUTEX)


def contender(lease: int, revision: int = 0) -> LockKey:
    return a_key(lock=b"/l/q", lease_id=lease, create_revision=revision or lease)


def joined(lease: int, at: float, revision: int = 0) -> KeyPut:
    return KeyPut(seen_at=at, key=contender(lease, revision))


def left(lease: int, at: float, revision: int = 900) -> KeyDeleted:
    return KeyDeleted(seen_at=at, key=contender(lease).key, revision=revision)


def read(at: float, remaining_s: int) -> Sample:
    """Return a sample of lease 1, whose TTL is 10s."""
    return LeaseSample(
        lease_id=LeaseId(1),
        asked_at=at,
        answered_at=at,
        granted_ttl_s=10,
        remaining_ttl_s=remaining_s,
        raft_term=2,
    )


def gone(at: float) -> Sample:
    return LeaseNotFound(lease_id=LeaseId(1), asked_at=at, answered_at=at, raft_term=2)


def ended(
    initial: list[LockKey], *events: WatchEvent, samples: Sequence[Sample] = ()
) -> EndedHolds:
    """Return the ended holds, given the initial keys, watch events and samples of lease 1."""
    data = scan_data_of(initial, initial, *events)
    by_lease = {LeaseId(1): samples} if samples else {}
    return collect_ended_holds(
        replace(data, samples=by_lease, leadership=Leadership.from_samples(samples, ()))
    )


def test_only_holds_that_begin_and_end_in_the_run_are_measured() -> None:
    """A hold begins when its key reaches the front of the queue."""
    holds = ended(
        [contender(1), contender(2)],
        left(1, 10.0, 900),  # began before the run
        joined(3, 12.0),
        left(2, 15.0, 901),  # held from 10 to 15, waited before
        left(3, 35.0, 902),  # held from 15 to 35
        joined(4, 40.0),  # still held
    )

    assert holds.complete == {QUEUE: CompleteHolds(2, 5.0, 20.0, 901, 902)}
    assert holds.complete[QUEUE].bounds.shortest_at_least_s == 4.0
    assert holds.complete[QUEUE].bounds.longest_at_most_s == 21.0
    assert holds.begun_earlier == [HoldEnd(contender(1).hold, 10.0, None)]


def test_waiter_that_gives_up_is_not_a_hold() -> None:
    assert ended([contender(1)], joined(2, 5.0), left(2, 6.0)) == ({}, [])


def test_holds_after_a_watch_gap_are_not_counted() -> None:
    gap = WatchGap(seen_at=8.0, why=GapReason.COMPACTED)

    assert ended([], joined(1, 5.0), gap, left(1, 9.0)) == ({}, [])


@pytest.mark.parametrize(
    ("samples", "is_released"),
    [
        ([], None),
        ([read(6.0, 9)], True),  # the lease had not expired
        ([read(6.0, 8)], None),
        ([read(6.0, 8), read(15.0, 4)], True),  # the lease outlived the hold
        ([read(6.0, 9), gone(14.95)], True),  # a client closed the session
        ([read(11.0, 3), gone(16.0)], False),  # the lease expired
    ],
)
def test_lease_samples_tell_a_release_from_an_expiry(
    samples: list[Sample],
    is_released: bool | None,  # noqa: FBT001
) -> None:
    whole = ended([], joined(1, 5.0), left(1, 14.9), samples=samples).complete.get(QUEUE)
    before = ended([contender(1)], left(1, 14.9), samples=samples)

    assert before == ({}, [HoldEnd(contender(1).hold, 14.9, is_released)])
    assert (whole.released if whole else None) == {None: 0, True: 1, False: None}[is_released]


@pytest.mark.parametrize(
    ("lasted_s", "released"), [(MAX_BRIEF_HOLD_S, 1), (MAX_BRIEF_HOLD_S + 0.01, 0)]
)
def test_brief_hold_counts_as_released_without_samples(lasted_s: float, released: int) -> None:
    """The client has just written the key, so the lease cannot have expired."""
    holds = ended([], joined(1, 5.0), left(1, 5.0 + lasted_s))

    assert holds.complete[QUEUE].released == released


def test_brief_hold_after_a_long_wait_does_not_count_as_released() -> None:
    """The client may have died while it waited."""
    holds = ended([contender(1)], joined(2, 5.0), left(1, 30.0), left(2, 30.5, 901))

    assert holds.complete[QUEUE].released == 0


def test_hold_counts_as_released_if_its_lease_is_reused() -> None:
    jobs: list[WatchEvent] = [
        joined(1, 5.0),
        left(1, 15.0, 900),
        joined(1, 16.0, 901),
        left(1, 30.0, 902),
    ]

    assert ended([], *jobs).complete == {QUEUE: CompleteHolds(2, 10.0, 14.0, 900, 902, 1, 10.0)}


def test_deleted_key_without_a_lease_counts_as_released() -> None:
    key = replace(contender(1), lease_id=NO_LEASE)
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.LOCK)),))
    data = scan_data_of([], [], KeyPut(seen_at=5.0, key=key), left(1, 30.0), policy=policy)

    assert [whole.released for whole in collect_ended_holds(data).complete.values()] == [1]


def test_ended_registrations_are_not_holds() -> None:
    """Thousands of them can end at once."""
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.REGISTRATION)),))
    data = scan_data_of([contender(1)], [], left(1, 30.0), policy=policy)

    assert collect_ended_holds(data) == ({}, [])
