"""Which processes a session leak names, which get the step that ends it, and what is said else."""

import re
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.evidence.process_data import SeenReplies, SessionState
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.fakes.host import FakeHost

DROPPED, KEPT, ID_KEPT = SessionState.DROPPED, SessionState.KEPT, SessionState.ID_KEPT
TOO_NEW = SessionState.TOO_NEW
PID, OTHER_PID = 409, 410
PILE_UP = 55
WHY_UNREAD = "it was built with Go 1.28, which is not tested"
SCAN_AGAIN, RESTART = "Scan again in two minutes", "or set max_idle_session"
BY_PID, NOT_GO = "`revoke --sessions --pid PID`", "Only a Go process"
ADVICE = (SCAN_AGAIN, RESTART, BY_PID, NOT_GO, "They are over max_idle_session")


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


@pytest.fixture(params=[0, 1, 2], ids="{} long holds".format)
def scan(incident, request):
    """Scan beside some long holds, since a report's form depends on its number of findings."""
    for name in ("/l/job", "/l/export")[: request.param]:
        incident.lock(name)
    return lambda: incident.run("scan /l/ --local --window 20s")


def open_sessions(incident, host, count, state=None, pid=PID):
    return host.keep_alive(pid, [incident.cluster.session(15) for _ in range(count)], state)


def each_second(incident, action, times=19):
    for second in range(1, times + 1):
        incident.cluster.at(incident.cluster.now + second, action)


def give_up(incident, host, state):
    """Open a session for one attempt on a lock, and never close it."""
    (lease,) = host.keep_alive(PID, [incident.lock("/l/job")], state)
    incident.cluster.at(incident.cluster.now + 2, partial(incident.unlock, "/l/job", lease))


def list_pids_in_step(screen):
    steps = (step for step in revoke_steps(screen) if "--sessions" in step)
    return [int(pid) for step in steps for pid in re.findall(r"--pid (\d+)", step)]


def list_advice(screen):
    return [advice for advice in ADVICE for _ in range(unwrapped(screen).count(advice))]


@pytest.mark.parametrize(("count", "pids"), [(2, []), (3, [PID]), (32, [PID]), (200, [PID])])
def test_idle_process_with_three_dropped_sessions_gets_the_step(incident, host, scan, count, pids):
    open_sessions(incident, host, count, DROPPED)

    screen = scan()

    assert list_pids_in_step(screen) == pids
    assert ("pool" in screen, list_advice(screen)) == (False, [])


@pytest.mark.parametrize("count", [3, 200])
def test_first_line_names_the_session_leak(incident, host, scan, count):
    open_sessions(incident, host, count, DROPPED)

    first_line = scan().splitlines()[0].lower()

    assert ("a session leak" in first_line, incident.status) == (True, 1)


def test_standbys_that_keep_lease_ids_get_no_step_beside_a_lock_for_life(incident, host, scan):
    open_sessions(incident, host, 4, ID_KEPT)
    host.keep_alive(OTHER_PID, [incident.lock("/l/for-life")], DROPPED)
    host.change(OTHER_PID, program=f"app{PID}")

    assert list_pids_in_step(scan()) == []


@pytest.mark.parametrize("state", [KEPT, ID_KEPT, TOO_NEW, None, DROPPED])
def test_new_waiters_get_the_step_only_if_their_sessions_are_dropped(incident, host, state):
    incident.lock("/l/job")
    each_second(incident, partial(give_up, incident, host, state))

    screen = incident.run("scan /l/ --local")

    assert list_pids_in_step(screen) == ([PID] if state is DROPPED else [])
    assert f"app{PID}" in screen


def test_replica_that_has_not_collected_is_named_but_a_pool_is_not(incident, host, scan):
    open_sessions(incident, host, 19, DROPPED)
    open_sessions(incident, host, 17, pid=OTHER_PID)
    open_sessions(incident, host, 8, KEPT, pid=500)

    screen = unwrapped(scan())

    assert list_pids_in_step(screen) == [PID]
    assert re.search(rf"app{OTHER_PID}\b[^.]*\b17\b", screen)
    assert "app500" not in screen


@pytest.mark.parametrize(
    ("state", "fields", "advice"),
    [
        (TOO_NEW, {}, SCAN_AGAIN),
        (KEPT, {}, RESTART),
        (ID_KEPT, {}, RESTART),
        (None, {}, BY_PID),
        (None, {"has_never_collected": True}, BY_PID),
        (None, {"why_unread": WHY_UNREAD}, BY_PID),
    ],
)
def test_leak_without_a_step_gets_one_sentence(incident, host, scan, state, fields, advice):
    open_sessions(incident, host, PILE_UP, state)
    host.change(PID, **fields)

    screen = scan()

    assert (list_pids_in_step(screen), list_advice(screen)) == ([], [advice])
    assert unwrapped(screen).count(WHY_UNREAD) == ("why_unread" in fields)
    assert unwrapped(screen).count("has never run") == ("has_never_collected" in fields)


def test_leak_outside_go_is_not_sent_to_a_flag_that_finds_only_go(incident, host, scan):
    leases = frozenset(open_sessions(incident, host, PILE_UP))
    host.change(PID, is_go=False, leases=frozenset(), replies=SeenReplies(new=leases))

    assert list_advice(scan()) == [NOT_GO]


def test_newest_sessions_do_not_hide_that_the_older_ones_are_kept(incident, host, scan):
    open_sessions(incident, host, 3, KEPT)
    open_sessions(incident, host, PILE_UP, TOO_NEW)

    assert list_advice(scan()) == [RESTART]


def test_sessions_over_the_limit_are_not_told_to_get_one(incident, host, scan):
    Path("lockdoctor.toml").write_text('max_idle_session = "3s"\n')
    open_sessions(incident, host, 4, KEPT)

    assert list_advice(scan()) == ["They are over max_idle_session"]


def test_accepted_leak_gets_no_step(incident, host, scan):
    accept = '[[accept]]\nverdict = "leaked-session"\nuntil = "2999-01-01"\nreason = "known"\n'
    Path("lockdoctor.toml").write_text(accept)
    open_sessions(incident, host, 12, DROPPED)

    assert list_pids_in_step(scan()) == []
