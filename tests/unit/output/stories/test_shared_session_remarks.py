"""What a report of several findings says of shared sessions, and of cycles of retries."""

import re
from functools import partial

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped

CYCLE = "have queued for each other"


def retry(incident, name, session):
    """Queue for a lock for 3s, every 5s."""
    cluster = incident.cluster
    for start_s in range(1, 120, 5):
        cluster.at(cluster.now + start_s, partial(incident.lock, name, session))
        cluster.at(cluster.now + start_s + 3, partial(incident.unlock, name, session))


@pytest.fixture
def replicas(incident):
    """Two sessions. The first holds /l/a and /l/job, and retries /l/b, which the second holds."""
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/job", first)
    retry(incident, "/l/b", first)
    return first, second


def test_cycle_names_only_the_locks_that_it_waits_for_and_stays_blocking(incident, replicas):
    retry(incident, "/l/a", replicas[1])

    screen = incident.run("scan /l/")

    (group,) = (part for part in screen.split("\n\n") if CYCLE in unwrapped(part))
    assert re.findall(r"^/l/\w+", group, re.MULTILINE) == ["/l/a", "/l/b"]
    assert revoke_steps(screen) == ["lockdoctor revoke --prefix /l/"]
    assert "CRITICAL" not in screen


@pytest.mark.parametrize(("lock", "is_in_cycle"), [("/l/a", True), ("/l/job", False)])
def test_step_for_one_lock_admits_a_deadlock_only_in_a_cycle(incident, replicas, lock, is_in_cycle):
    retry(incident, "/l/a", replicas[1])

    screen = incident.run(f"show {lock}")

    assert "If it has leaked" in screen
    assert ("If it has leaked or is deadlocked" in screen) is is_in_cycle


@pytest.mark.usefixtures("replicas")
def test_wait_in_one_direction_is_no_cycle(incident):
    screen = incident.run("scan /l/")

    assert re.search(r"l/a .*\n  .*Its session also holds /?l/job", screen)
    assert "deadlock" not in screen


def test_session_that_leads_is_named(incident):
    leader = incident.lock("/l/a")
    incident.cluster.put(b"/l/election/%x" % leader, b"billing-1", leader)
    incident.lock("/l/b")

    assert re.search(r"l/a .*\n  Its session also leads /l/election", incident.run("scan /l/"))


def test_sessions_with_one_lock_each_get_no_remark(incident):
    incident.lock("/l/a")
    incident.lock("/l/b")

    assert "session" not in incident.run("scan /l/")


def test_standing_deadlock_is_not_described_twice(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/b", first)
    incident.lock("/l/a", second)

    screen = incident.run("scan /l/")

    assert screen.count("deadlocked") == 1
    assert CYCLE not in unwrapped(screen)


def test_session_that_waits_behind_a_deadlock_is_named(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/b", first)
    incident.lock("/l/a", second)
    incident.lock("/l/a", incident.lock("/l/c"))
    incident.lock("/l/c")

    assert re.search(r"l/c .*\n  Its session is also waiting for /l/a", incident.run("scan /l/"))
