"""The evidence that all rules take from the case of a lock."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.analysis.lock_context import MAX_OTHER_KEYS
from lockdoctor.evidence.holds import ClaimedAge, Held
from lockdoctor.evidence.keys import ForeignHolder, OtherKeys, OtherLeaseNamed
from lockdoctor.evidence.queue import GaveUp, Waiters, WaitersNotRenewed
from lockdoctor.inference.holds import HoldAge
from lockdoctor.inference.queue_activity import QueueActivity
from lockdoctor.inference.renewals import RenewalTrace
from lockdoctor.locks.leases import NO_LEASE, Sample
from lockdoctor.locks.locks import Recipe
from tests.support.factories.contexts import CONTENDED, HOLDER, MUTEX, WAITER, a_case, changed
from tests.support.factories.reports import a_trace, an_observation
from tests.support.simulated_lease import LEASE


def carrying(*keys: bytes) -> RenewalTrace:
    """A lease on which a look-up found these keys; etcd gives them in order."""
    samples: list[Sample] = [
        an_observation(at=0.0, lease_id=LEASE, attached_keys=tuple(sorted(keys)))
    ]
    return a_trace(samples=samples, lease_id=LEASE)


def test_a_hold_is_told_with_its_bounds_and_its_claim() -> None:
    """Unless the lock was released: then it is held no more."""
    age = HoldAge(at_least_s=43.0, at_most_s=50.0, claimed_s=44.0)

    assert list(a_case(age=age).hold_evidence()) == [Held(43.0, 50.0), ClaimedAge(44.0)]
    assert list(a_case().hold_evidence()) == [Held(43.0, None)]
    assert list(a_case(age=age, is_released=True).hold_evidence()) == []
    assert list(a_case(age=None).hold_evidence()) == []


def test_a_key_of_another_kind_that_blocks_the_queue_is_named() -> None:
    """Whatever is known of its age."""
    blocked = replace(MUTEX, foreign_holder=True)

    assert list(a_case(blocked, age=None).hold_evidence()) == [ForeignHolder(key=HOLDER.key)]
    assert list(a_case(replace(blocked, holder=None), age=None).hold_evidence()) == []


@pytest.mark.parametrize("recipe", [Recipe.GO_MUTEX, Recipe.GO_ELECTION, Recipe.RW_MUTEX])
def test_a_key_that_was_written_again_names_its_first_lease(recipe: Recipe) -> None:
    """Go's keys end in their lease; one without a lease, or of another recipe, names none."""
    lock = replace(MUTEX, recipe=recipe)
    moved = replace(lock, holder=replace(HOLDER, key=b"/l/q/abc"))
    bare = replace(lock, holder=replace(HOLDER, key=b"/l/q/abc", lease_id=NO_LEASE))

    named = [] if recipe is Recipe.RW_MUTEX else [OtherLeaseNamed("abc")]
    assert list(a_case(moved, age=None).hold_evidence()) == named
    assert list(a_case(lock, age=None).hold_evidence()) == []
    assert list(a_case(bare, age=None).hold_evidence()) == []


def test_a_queue_is_told_with_who_waits_and_who_gave_up() -> None:
    """The longest wait is what counts."""
    activity = QueueActivity(watched_s=43.0, gave_up=3)
    context = a_case(
        replace(CONTENDED, waiters=(WAITER, WAITER)), waited_s=(7.0, 5.0), activity=activity
    )

    assert list(context.queue_evidence()) == [Waiters(2, 7.0), GaveUp(3, 43.0)]
    ended = changed(context, waiters_unrenewed_s=30.0)
    assert list(ended.queue_evidence()) == [
        Waiters(2, 7.0),
        WaitersNotRenewed(30.0),
        GaveUp(3, 43.0),
    ]
    assert list(a_case().queue_evidence()) == []


@given(st.sets(st.binary(min_size=1, max_size=3), max_size=30))
def test_other_keys_are_those_of_the_lease_outside_the_lock(others: set[bytes]) -> None:
    """The count is exact, and the first of them are named."""
    context = a_case(CONTENDED, trace=carrying(HOLDER.key, WAITER.key, *others))
    found = list(context.other_keys_evidence())

    if not others:
        assert found == []
    else:
        assert found == [OtherKeys(count=len(others), keys=tuple(sorted(others)[:MAX_OTHER_KEYS]))]


def test_a_lease_whose_keys_were_read_before_it_had_the_lock_has_other_keys() -> None:
    """Whether or not the lock's own key is among them, and wherever it would stand in order."""
    for others in ((b"/a", b"/b"), (b"/x", b"/y"), (b"/a", b"/z")):
        found = list(a_case(trace=carrying(*others)).other_keys_evidence())

        assert found == [OtherKeys(count=2, keys=others)]

    one = a_case(trace=carrying(b"/x"))  # it might be the key of the session's lock before
    assert list(one.other_keys_evidence()) == []


@pytest.mark.parametrize("recipe", [Recipe.RW_MUTEX, Recipe.GO_MUTEX])
def test_each_attempt_on_a_read_write_mutex_has_a_key_of_its_own(recipe: Recipe) -> None:
    """Keys below the lock's name belong to it there; below a mutex they do not."""
    lock = replace(MUTEX, recipe=recipe)
    context = a_case(lock, trace=carrying(HOLDER.key, b"/l/q/read/5", b"/l/qq", b"/x"))
    (found,) = context.other_keys_evidence()

    below = () if recipe is Recipe.RW_MUTEX else (b"/l/q/read/5",)
    assert found == OtherKeys(count=2 + len(below), keys=(*below, b"/l/qq", b"/x"))


def test_the_keys_of_what_blocks_a_queue_from_outside_are_not_told() -> None:
    """It is no contender: its lease is another program's."""
    blocked = replace(MUTEX, foreign_holder=True)

    assert list(a_case(blocked, trace=carrying(HOLDER.key, b"/x")).other_keys_evidence()) == []
    assert list(a_case(trace=carrying(HOLDER.key)).other_keys_evidence()) == []
    assert list(a_case(trace=None).other_keys_evidence()) == []
