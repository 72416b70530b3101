"""Comparing etcd's counters at the start and the end of a scan."""

from typing import Any

import pytest

from lockdoctor.core.evidence.process_data import CounterChanges
from lockdoctor.processes.server_metrics.counters import COUNTERS, compare_counters
from tests.support.factories.processes import counters


def changes_between(before: dict[str, Any], after: dict[str, Any]) -> CounterChanges:
    changes = compare_counters([counters(10.0, **before)], [counters(55.0, **after)])
    assert changes is not None
    return changes


def test_changes_are_counter_deltas_and_final_stream_count() -> None:
    changes = changes_between({}, {"granted": 112, "revoked": 45, "expired": 12, "renewed": 5_600})

    assert (changes.watched_s, changes.granted, changes.revoked) == (45.0, 12, 5)
    assert (changes.expired, changes.renewed) == (2, 600)
    assert (changes.leader_changes, changes.keepalive_streams) == (0, 2)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {"is_leader": False}),
        ({"is_leader": False}, {}),
        ({"is_leader": None}, {}),
        ({}, {"leader_changes": 2}),
    ],
)
def test_renewals_and_expiries_need_an_unchanged_leader(
    before: dict[str, Any], after: dict[str, Any]
) -> None:
    """Only the leader counts renewals and expiries."""
    changes = changes_between(before, after)

    assert (changes.granted, changes.expired, changes.renewed) == (0, None, None)


@pytest.mark.parametrize(
    "after", [{"started_at": 2_000.0}, {"started_at": None}, {"granted": 99}, {"renewed": 0}]
)
def test_restarted_member_is_flagged_and_has_no_deltas(after: dict[str, Any]) -> None:
    (member,) = changes_between({}, after).members

    assert member.was_restarted
    assert [getattr(member, name) for name in COUNTERS] == [None] * len(COUNTERS)
    assert changes_between({}, after).granted is None


def test_members_combine_by_max_delta_and_sum_of_streams() -> None:
    before = [counters(10.0), counters(10.2, member="b", is_leader=False, granted=98)]
    after = [counters(55.0, granted=112), counters(55.0, member="b", is_leader=False, granted=109)]
    changes = compare_counters(before, after)

    assert changes is not None
    assert (changes.granted, changes.renewed, changes.keepalive_streams) == (12, 0, 4)


def test_missing_counters_give_none() -> None:
    lacking = dict.fromkeys([*COUNTERS, "keepalive_streams"])
    changes = changes_between(lacking, lacking)

    assert (changes.granted, changes.keepalive_streams, changes.leader_changes) == (
        None,
        None,
        None,
    )


def test_member_without_both_samples_is_not_compared() -> None:
    assert compare_counters([], [counters(55.0)]) is None
    assert compare_counters([counters(10.0)], [counters(55.0, member="b")]) is None
