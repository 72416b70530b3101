"""How often the cluster's lease list is read."""

import math

import pytest

from lockdoctor.core.interfaces import LeaseList
from lockdoctor.scan.leases.lease_list import LeaseLists


def after_lists(*sizes):
    lists = LeaseLists()
    for size in sizes:
        ids = frozenset(range(size))
        lists.add(LeaseList(asked_at=0.0, answered_at=0.0, lease_ids=ids))
    return lists


@pytest.mark.parametrize(
    ("size", "next_at"), [(10, 1.0), (2_000, 1.0), (4_000, 2.0), (10_000, 5.0), (80_000, 8.0)]
)
def test_unchanged_list_is_read_less_often_the_longer_it_is(size, next_at):
    assert after_lists(size, size).next_at == next_at


@pytest.mark.parametrize("sizes", [(10_000,), (9_999, 10_000)])
def test_list_with_a_new_lease_is_read_again_after_a_second(sizes):
    assert after_lists(*sizes).next_at == 1.0


@pytest.mark.parametrize("event", [LeaseLists.note_keyless, lambda lists: lists.note_gone(1, 0.5)])
def test_keyless_or_missing_lease_ends_the_slowdown(event):
    lists = after_lists(10_000, 10_000)
    event(lists)

    assert lists.next_at == 1.0


def test_denied_list_is_not_read_again():
    lists = after_lists(10)
    lists.note_denied("permission denied")

    assert lists.next_at == math.inf
