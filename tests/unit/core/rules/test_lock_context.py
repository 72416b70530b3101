"""The evidence that a lock's context provides to all rules."""

import cProfile

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import ClaimedAge, Held
from lockdoctor.core.evidence.keys import ForeignHolder, OtherKeys, OtherLeaseNamed
from lockdoctor.core.evidence.queue import GaveUp, Waiters, WaitersNotRenewed
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import NO_LEASE, Sample
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.rules.lock_context import MAX_OTHER_KEYS
from tests.support.factories.contexts import (
    CONTENDED,
    HOLDER,
    MUTEX,
    WAITER,
    a_lock_context,
    changed,
)
from tests.support.factories.reports import a_lease_sample, a_trace
from tests.support.simulated_lease import LEASE


def carrying(*keys: bytes) -> RenewalTrace:
    """Return the trace of a lease with these keys attached, in sorted order."""
    samples: list[Sample] = [
        a_lease_sample(at=0.0, lease_id=LEASE, attached_keys=tuple(sorted(keys)))
    ]
    return a_trace(samples=samples, lease_id=LEASE)


def test_hold_evidence_has_bounds_and_claimed_age_unless_released() -> None:
    age = HoldAge(at_least_s=43.0, at_most_s=50.0, claimed_s=44.0)

    assert list(a_lock_context(age=age).hold_evidence()) == [Held(43.0, 50.0), ClaimedAge(44.0)]
    assert list(a_lock_context().hold_evidence()) == [Held(43.0, None)]
    assert list(a_lock_context(age=age, is_released=True).hold_evidence()) == []
    assert list(a_lock_context(age=None).hold_evidence()) == []


def test_hold_evidence_names_a_foreign_holder() -> None:
    blocked = replace(MUTEX, foreign_holder=True)

    assert list(a_lock_context(blocked, age=None).hold_evidence()) == [
        ForeignHolder(key=HOLDER.key)
    ]
    assert list(a_lock_context(replace(blocked, holder=None), age=None).hold_evidence()) == []


@pytest.mark.parametrize("recipe", [Recipe.GO_MUTEX, Recipe.GO_ELECTION, Recipe.RW_MUTEX])
def test_hold_evidence_names_the_original_lease_of_a_rewritten_key(recipe: Recipe) -> None:
    """Go mutex and election keys end in the ID of the lease that created them."""
    lock = replace(MUTEX, recipe=recipe)
    moved = replace(lock, holder=replace(HOLDER, key=b"/l/q/abc"))
    bare = replace(lock, holder=replace(HOLDER, key=b"/l/q/abc", lease_id=NO_LEASE))

    named = [] if recipe is Recipe.RW_MUTEX else [OtherLeaseNamed("abc")]
    assert list(a_lock_context(moved, age=None).hold_evidence()) == named
    assert list(a_lock_context(lock, age=None).hold_evidence()) == []
    assert list(a_lock_context(bare, age=None).hold_evidence()) == []


def test_queue_evidence_has_the_longest_wait_and_waiters_that_gave_up() -> None:
    activity = QueueActivity(watched_s=43.0, gave_up=3)
    context = a_lock_context(
        replace(CONTENDED, waiters=(WAITER, WAITER)), waited_s=(7.0, 5.0), activity=activity
    )

    assert list(context.queue_evidence()) == [Waiters(2, 7.0), GaveUp(3, 43.0)]
    ended = changed(context, unrenewed_waiters=WaitersNotRenewed(30.0, 1))
    assert list(ended.queue_evidence()) == [
        Waiters(2, 7.0),
        WaitersNotRenewed(30.0, 1),
        GaveUp(3, 43.0),
    ]
    assert list(a_lock_context().queue_evidence()) == []


@given(st.sets(st.binary(min_size=1, max_size=3), max_size=30))
def test_other_keys_evidence_counts_the_leases_keys_outside_the_lock(others: set[bytes]) -> None:
    context = a_lock_context(CONTENDED, trace=carrying(HOLDER.key, WAITER.key, *others))
    evidence = list(context.other_keys_evidence())

    if not others:
        assert evidence == []
    else:
        assert evidence == [
            OtherKeys(count=len(others), keys=tuple(sorted(others)[:MAX_OTHER_KEYS]))
        ]


def test_lease_sampled_before_the_hold_needs_two_keys_to_count_as_shared() -> None:
    for others in ((b"/a", b"/b"), (b"/x", b"/y"), (b"/a", b"/z")):
        evidence = list(a_lock_context(trace=carrying(*others)).other_keys_evidence())

        assert evidence == [OtherKeys(count=2, keys=others)]

    one = a_lock_context(trace=carrying(b"/x"))  # may be the key of its previous lock
    assert list(one.other_keys_evidence()) == []


@pytest.mark.parametrize("recipe", [Recipe.RW_MUTEX, Recipe.GO_MUTEX])
def test_keys_under_the_lock_name_belong_only_to_a_read_write_mutex(recipe: Recipe) -> None:
    lock = replace(MUTEX, recipe=recipe)
    context = a_lock_context(lock, trace=carrying(HOLDER.key, b"/l/q/read/5", b"/l/qq", b"/x"))
    (evidence,) = context.other_keys_evidence()

    nested = () if recipe is Recipe.RW_MUTEX else (b"/l/q/read/5",)
    assert evidence == OtherKeys(count=2 + len(nested), keys=(*nested, b"/l/qq", b"/x"))


def test_other_keys_of_a_read_write_mutex_are_counted_without_visiting_each() -> None:
    others = (b"/l/q", b"/l/q.", *(b"/l/q%d" % number for number in range(1000)))
    trace = carrying(*sorted((HOLDER.key, b"/l/q/", b"/l/q/\xff", *others)))
    context = a_lock_context(replace(MUTEX, recipe=Recipe.RW_MUTEX), trace=trace)

    with cProfile.Profile() as profile:
        (evidence,) = context.other_keys_evidence()

    assert isinstance(evidence, OtherKeys)
    assert evidence.count == len(others)
    assert sum(entry.callcount for entry in profile.getstats()) < len(others)


def test_no_other_keys_evidence_for_a_foreign_holder_or_an_unshared_lease() -> None:
    blocked = replace(MUTEX, foreign_holder=True)

    assert (
        list(a_lock_context(blocked, trace=carrying(HOLDER.key, b"/x")).other_keys_evidence()) == []
    )
    assert list(a_lock_context(trace=carrying(HOLDER.key)).other_keys_evidence()) == []
    assert list(a_lock_context(trace=None).other_keys_evidence()) == []
