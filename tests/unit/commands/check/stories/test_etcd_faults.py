"""Runs that share a history report a key without a lease, and a lease that elections reset."""

import pytest

from tests.support.commands.incident import open_incident, unwrapped
from tests.support.fakes.cluster import START

LOCK = "/jobs/export"


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        yield incident


def check_after(incident, seconds):
    """Return a check's exit status, and whether it reports a dangling key."""
    incident.cluster.clock.advance(seconds)
    screen = incident.run("check /jobs/")
    return incident.status, "dangling" in screen


@pytest.mark.parametrize("earlier_checks", [0, 1])
@pytest.mark.parametrize(("waiters", "status"), [(0, 1), (1, 2)])
def test_key_without_its_lease_is_dangling_from_the_second_check_on(
    incident, earlier_checks, waiters, status
):
    holder, *_ = [incident.lock(LOCK) for _ in range(1 + waiters)]
    for _ in range(earlier_checks):
        check_after(incident, 60)
    incident.cluster.lose(holder)

    results = [check_after(incident, 60) for _ in range(5)]

    first_status = 0 if earlier_checks else 3  # the history is empty
    assert results == [(first_status, False)] + [(status, True)] * 4


def test_checks_under_5s_apart_confirm_no_dangling_key(incident):
    incident.cluster.lose(incident.lock(LOCK))

    assert [check_after(incident, 2) for _ in range(2)] == [(3, False), (0, False)]


def test_new_hold_with_the_same_lease_id_is_not_dangling_at_its_first_check(incident):
    lease = incident.lock(LOCK)
    incident.cluster.lose(lease)
    check_after(incident, 60)
    incident.unlock(LOCK, lease)
    incident.cluster.lose(incident.lock(LOCK, incident.cluster.grant(15, lease)))

    assert check_after(incident, 60) == (0, False)


@pytest.mark.parametrize("elections", [0, 9])
def test_countdown_of_a_dead_holder_names_the_elections_that_reset_it(incident, elections):
    incident.lock(LOCK, incident.cluster.grant(30))
    for number in range(elections):
        incident.cluster.at(START + 14 * number, incident.cluster.change_leader)

    screen = unwrapped(incident.run("scan /jobs/ --window 27s"))

    assert "its lease expires within" in screen
    assert ("unless another etcd leader election resets it" in screen) == bool(elections)
