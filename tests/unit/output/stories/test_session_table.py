"""The table of sessions under several findings, and the note on cycles of retries."""

import re
from functools import partial

import pytest

from tests.support.commands.incident import read_sessions, revoke_steps, unwrapped

CYCLE = "each session has queued for"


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

    assert sorted(read_sessions(screen)) == [["/l/a", "/l/b"], ["/l/b", "/l/a"], ["/l/job"]]
    assert re.findall(rf"(\S+ and \S+): {CYCLE}", unwrapped(screen)) == ["/l/a and /l/b"]
    assert re.findall(r"If (\S+) has leaked or is deadlocked", screen) == ["/l/a", "/l/b"]
    assert "lockdoctor revoke /l/job" in revoke_steps(screen)
    assert "CRITICAL" not in screen


@pytest.mark.parametrize(("lock", "is_in_cycle"), [("/l/a", True), ("/l/job", False)])
def test_step_for_one_lock_admits_a_deadlock_only_in_a_cycle(incident, replicas, lock, is_in_cycle):
    retry(incident, "/l/a", replicas[1])

    screen = incident.run(f"show {lock}")

    assert "If it has leaked" in screen
    assert ("If it has leaked or is deadlocked" in screen) is is_in_cycle


@pytest.mark.usefixtures("replicas")
def test_wait_in_one_direction_is_no_cycle_and_a_plain_holder_has_no_row(incident):
    screen = incident.run("scan /l/")

    assert read_sessions(screen) == [["/l/a", "/l/b"], ["/l/job"]]
    assert "deadlock" not in screen


def test_session_that_leads_has_a_row(incident):
    leader = incident.lock("/l/a")
    incident.cluster.put(b"/l/election/%x" % leader, b"billing-1", leader)
    incident.lock("/l/b")

    assert read_sessions(incident.run("scan /l/")) == [["/l/a"], ["/l/election (leads)"]]


def test_sessions_with_one_lock_each_have_no_table(incident):
    incident.lock("/l/a")
    incident.lock("/l/b")

    assert "SESSION" not in incident.run("scan /l/")


def test_standing_deadlock_is_not_described_twice(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/b", first)
    incident.lock("/l/a", second)

    screen = incident.run("scan /l/")

    assert "may be deadlocked" in screen
    assert "SESSION" not in screen
    assert CYCLE not in unwrapped(screen)


def test_session_that_waits_behind_a_deadlock_has_a_row(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/b", first)
    incident.lock("/l/a", second)
    incident.lock("/l/a", incident.lock("/l/c"))

    assert read_sessions(incident.run("scan /l/")) == [["/l/c", "/l/a"]]


def test_long_names_are_not_cut(incident):
    held, awaited = (f"/l/{letter * 45}" for letter in "ab")
    incident.lock(awaited)
    retry(incident, awaited, incident.lock(held))

    assert read_sessions(incident.run("scan /l/")) == [[held], [f"queues for {awaited}"]]


@pytest.mark.parametrize(("flag", "line_count"), [("", 6), ("--all", 20)])
def test_long_list_is_counted_unless_all_is_given(incident, flag, line_count):
    session = incident.cluster.session(15)
    for number in range(20):
        incident.lock(f"/l/{number}", session)

    assert len(read_sessions(incident.run(f"scan /l/ {flag}"))) == line_count
