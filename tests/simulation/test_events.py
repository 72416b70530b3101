"""Tests continuous scans of the fixed worlds against the ground truth."""

import pytest

from lockdoctor.core.analysis.live_events import EventKind
from tests.simulation.draw import world
from tests.simulation.events import OF_CLUSTER, OF_KEY, check_continuous_scan, check_stored_holds
from tests.simulation.scenes import SCENES
from tests.support.factories.live_states import CHANGES


def test_every_event_kind_has_predicate() -> None:
    assert {*OF_KEY, *OF_CLUSTER, *CHANGES} == set(EventKind)


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENES)
def test_continuous_scan_of_scene_has_no_false_event_or_statement(name: str) -> None:
    tally = check_continuous_scan(SCENES[name])

    assert tally.first_false == []
    assert tally.checked


@pytest.mark.slow
def test_holds_that_serve_records_across_its_intervals_are_true() -> None:
    tallies = [check_stored_holds(world(seed)) for seed in range(6)]

    assert [false for tally in tallies for false in tally.first_false] == []
    assert sum(tally.checked["stored length"] for tally in tallies) > 5


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("the per-request leak", "SessionLeak"),
        ("autoscaling", "keyless leases"),
        ("a leak that a restart ends, and healthy workers after it", "fixed"),
        ("a leak that returns after a restart", "ended"),
        ("waiters that are not kept alive", "WaitersNotRenewed"),
    ],
)
def test_serve_has_no_false_statement_across_its_intervals(name: str, statement: str) -> None:
    tally = check_continuous_scan(SCENES[name], as_serve=True)

    assert tally.first_false == []
    assert tally.checked[statement]


@pytest.mark.slow
def test_session_that_locked_and_was_closed_after_an_interval_is_not_counted() -> None:
    assert check_continuous_scan(world(51670), as_serve=True).first_false == []


@pytest.mark.slow
def test_session_that_loses_its_key_between_two_intervals_is_counted() -> None:
    assert check_continuous_scan(world(741788330), as_serve=True).first_false == []


@pytest.mark.slow
def test_hold_that_outgrows_its_family_is_not_called_healthy_while_the_watch_is_quiet() -> None:
    tally = check_continuous_scan(world(40600))

    assert tally.first_false == []
    assert tally.checked["SimilarReleased"]


@pytest.mark.slow
def test_leases_that_etcd_still_fails_to_revoke_are_not_resolved() -> None:
    assert check_continuous_scan(world(5770), as_serve=True).first_false == []


@pytest.mark.slow
def test_waiters_of_a_rebuilt_cluster_do_not_keep_aging() -> None:
    tally = check_continuous_scan(world(270040310), as_serve=True)

    assert tally.first_false == []
    assert tally.checked["Waiters"]


@pytest.mark.slow
def test_registrations_that_began_just_before_a_rebuild_end_with_it() -> None:
    tally = check_continuous_scan(world(270050330), as_serve=True)

    assert tally.first_false == []
    assert tally.checked["changed"]


@pytest.mark.slow
def test_unlock_in_the_last_second_of_a_lease_is_not_called_an_expiry() -> None:
    assert check_continuous_scan(world(73100050), as_serve=True).first_false == []
    assert check_stored_holds(world(73100050)).first_false == []
