"""The holds that a run saw end: for how long they lasted, and whether a client released them."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.history_record import BRIEF_S, EndedHolds, ended_holds
from lockdoctor.inference.deadlines import Leadership
from lockdoctor.inference.queue_activity import GapReason, KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.locks.leases import NO_LEASE, LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.locks.locks import Kind, LockKey, Recipe
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.locks.recipes.grouping import QueueId
from lockdoctor.model.prior_runs import WholeHolds
from lockdoctor.model.run_record import HoldEnd
from tests.support.factories.reports import a_key
from tests.support.factories.scans import scan_data_of

QUEUE = QueueId(b"/l/q", Recipe.GO_MUTEX)


def contender(lease: int, revision: int = 0) -> LockKey:
    return a_key(lock=b"/l/q", lease_id=lease, create_revision=revision or lease)


def came(lease: int, at: float, revision: int = 0) -> KeyPut:
    return KeyPut(seen_at=at, key=contender(lease, revision))


def left(lease: int, at: float, revision: int = 900) -> KeyDeleted:
    return KeyDeleted(seen_at=at, key=contender(lease).key, revision=revision)


def read(at: float, remaining_s: int) -> Sample:
    """A reading of lease 1, whose TTL is 10 s."""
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
    standing: list[LockKey], *events: WatchEvent, samples: Sequence[Sample] = ()
) -> EndedHolds:
    """What a run sees that watched a queue from its first state on, and read lease 1."""
    found = scan_data_of(standing, standing, *events)
    known = {LeaseId(1): samples} if samples else {}
    return ended_holds(replace(found, samples=known, leadership=Leadership.of(samples, ())))


def test_holds_are_measured_that_begin_and_end_in_the_run() -> None:
    """From the moment at which a key is first in its queue; a hold of before is another matter."""
    found = ended(
        [contender(1), contender(2)],
        left(1, 10.0, 900),  # began before
        came(3, 12.0),
        left(2, 15.0, 901),  # held from 10 to 15, waited before
        left(3, 35.0, 902),  # held from 15 to 35
        came(4, 40.0),  # goes on
    )

    assert found.whole == {QUEUE: WholeHolds(2, 5.0, 20.0, 901, 902)}
    assert found.whole[QUEUE].bounds.shortest_at_least_s == 4.0
    assert found.whole[QUEUE].bounds.longest_at_most_s == 21.0
    assert found.others == [HoldEnd(contender(1).hold, 10.0, None)]


def test_a_waiter_that_gives_up_is_no_hold() -> None:
    """It never held the lock."""
    assert ended([contender(1)], came(2, 5.0), left(2, 6.0)) == ({}, [])


def test_nothing_counts_after_a_gap() -> None:
    """Who holds the lock by then is not known."""
    gap = WatchGap(seen_at=8.0, why=GapReason.COMPACTED)

    assert ended([], came(1, 5.0), gap, left(1, 9.0)) == ({}, [])


@pytest.mark.parametrize(
    ("samples", "is_released"),
    [
        ([], None),
        ([read(6.0, 9)], True),  # its TTL was not over
        ([read(6.0, 8)], None),
        ([read(6.0, 8), read(15.0, 4)], True),  # it existed afterwards
        ([read(6.0, 9), gone(14.95)], True),  # a client closed the session
        ([read(11.0, 3), gone(16.0)], False),  # not renewed, and its TTL was over
    ],
)
def test_the_lease_shows_whether_a_client_released_the_lock(
    samples: list[Sample],
    is_released: bool | None,  # noqa: FBT001
) -> None:
    """A hold that ended with its lease is none of the whole ones, and said to be expired."""
    whole = ended([], came(1, 5.0), left(1, 14.9), samples=samples).whole.get(QUEUE)
    before = ended([contender(1)], left(1, 14.9), samples=samples)

    assert before == ({}, [HoldEnd(contender(1).hold, 14.9, is_released)])
    assert (whole.released if whole else None) == {None: 0, True: 1, False: None}[is_released]


@pytest.mark.parametrize(("lasted_s", "released"), [(BRIEF_S, 1), (BRIEF_S + 0.01, 0)])
def test_a_brief_hold_needs_no_reading(lasted_s: float, released: int) -> None:
    """Its client had written the key just before, so its lease cannot have expired."""
    found = ended([], came(1, 5.0), left(1, 5.0 + lasted_s))

    assert found.whole[QUEUE].released == released


def test_a_brief_hold_after_a_long_wait_proves_nothing() -> None:
    """Its client might have been gone for long."""
    found = ended([contender(1)], came(2, 5.0), left(1, 30.0), left(2, 30.5, 901))

    assert found.whole[QUEUE].released == 0


def test_a_lease_that_is_used_again_has_outlived_the_hold() -> None:
    """One session takes the lock again and again; the last hold might have expired."""
    jobs: list[WatchEvent] = [
        came(1, 5.0),
        left(1, 15.0, 900),
        came(1, 16.0, 901),
        left(1, 30.0, 902),
    ]

    assert ended([], *jobs).whole == {QUEUE: WholeHolds(2, 10.0, 14.0, 900, 902, 1, 10.0)}


def test_a_key_without_a_lease_does_not_expire() -> None:
    """Only a client deletes it."""
    key = replace(contender(1), lease_id=NO_LEASE)
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.LOCK)),))
    found = scan_data_of([], [], KeyPut(seen_at=5.0, key=key), left(1, 30.0), policy=policy)

    assert [each.released for each in ended_holds(found).whole.values()] == [1]


def test_registrations_are_no_holds() -> None:
    """Thousands of them can end together."""
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.REGISTRATION)),))
    found = scan_data_of([contender(1)], [], left(1, 30.0), policy=policy)

    assert ended_holds(found) == ({}, [])
