"""Choosing which old revisions to read, and finding the waiters in them."""

import math

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.earlier_waiters import (
    MAX_LOCKS,
    choose_holders,
    choose_revisions,
    count_postponed,
    find_waiters_behind,
)
from lockdoctor.core.locks.locks import Kind
from tests.support.factories.reports import a_key

REVISIONS = st.integers(1, 10**9)


@given(REVISIONS, REVISIONS, st.integers(0, 200) | REVISIONS, st.integers(1, 64))
def test_revisions_lie_within_the_hold_and_the_budget(created, recent, span, reads):
    now = created + span
    chosen = choose_revisions(created, recent, now, reads)

    assert chosen == sorted(set(chosen), reverse=True)
    assert all(created < revision < now for revision in chosen)
    assert min(span - 1, reads // 2) <= len(chosen) <= reads


def test_half_of_the_reads_go_to_recent_revisions():
    now = 10**9

    assert sum(revision >= now - 500 for revision in choose_revisions(2, now - 500, now, 64)) >= 32


def test_holder_is_searched_only_if_two_revisions_are_unexplained():
    holder, other = a_key(create_revision=10), a_key(lock=b"/other", create_revision=11)

    assert not choose_holders([(holder, Kind.LOCK)], [holder, other], 12, 0).chosen
    assert choose_holders([(holder, Kind.LOCK)], [holder, other], 13, 0).chosen == [holder]


@given(st.integers(1, 50), st.integers(0, 64), st.integers(0, 1000))
def test_checks_take_the_locks_in_turn_however_many_leaders_there_are(locks, leaders, first):
    kinds = [Kind.ELECTION] * leaders + [Kind.LOCK] * locks
    keys = [a_key(lease_id=number + 1, create_revision=number + 1) for number in range(len(kinds))]
    turns = range(first, first + math.ceil(locks / MAX_LOCKS))

    rounds = [
        choose_holders(zip(keys, kinds, strict=True), keys, 500 + turn, turn) for turn in turns
    ]

    assert all(len(search.chosen) <= MAX_LOCKS for search in rounds)
    assert {count_postponed([search, search]) for search in rounds} == {max(0, locks - MAX_LOCKS)}
    assert {key for search in rounds for key in search.chosen} >= set(keys[leaders:])


def test_only_keys_of_the_same_lock_behind_the_holder_are_waiters():
    previous, holder, waiter = (
        a_key(lock=b"/l", lease_id=number, create_revision=number) for number in (1, 2, 3)
    )
    nested = a_key(lock=b"/l/eu", lease_id=4, create_revision=4)

    assert list(find_waiters_behind(holder, [holder, waiter, nested])) == [waiter]
    assert list(find_waiters_behind(holder, [previous, holder, waiter])) == []
