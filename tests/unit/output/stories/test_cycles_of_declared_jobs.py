"""A cycle of waits is shown although each of its jobs is within its own limit."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

A, B = "/shop/a", "/shop/b"
BY_NAME = "".join(f'[[lock]]\nname = "{name}"\nmax_hold = "1h"\n' for name in (A, B))
BY_PATTERN = '[[lock]]\npattern = "/shop/*"\nmax_hold = "1h"\n'
RETRIES = f"The sessions that hold {A} and {B} have queued for each other's locks."
ATTEMPT_S = 5

pytestmark = pytest.mark.parametrize("config", [BY_NAME, BY_PATTERN], ids=["name", "pattern"])


@pytest.fixture
def sessions(incident, config):
    """Start both jobs between two checks, so that each is known to be within its limit."""
    Path("lockdoctor.toml").write_text(config)
    incident.run("check /shop/")
    started = incident.lock(A), incident.lock(B)
    incident.run("check /shop/")
    incident.cluster.clock.advance(120)
    return started


def retry(incident, name, session):
    def try_again():
        incident.unlock(name, session)
        retry(incident, name, session)

    incident.lock(name, session)
    incident.cluster.at(incident.cluster.now + ATTEMPT_S, try_again)


@pytest.mark.parametrize("command", ["scan /shop/", f"show {A}"])
def test_standing_cycle_warns_without_a_step_that_ends_a_job(incident, sessions, command):
    incident.lock(B, sessions[0]), incident.lock(A, sessions[1])

    screen = incident.run(command)

    assert incident.status == 1
    assert all(text in screen for text in (A, B, "deadlock"))
    assert (revoke_steps(screen), "lockdoctor init" in screen) == ([], False)


def test_check_only_notes_a_standing_cycle_and_scripts_leave_it(incident, sessions):
    incident.lock(B, sessions[0]), incident.lock(A, sessions[1])
    keys = keys_of(incident)
    assert "WARNING May be deadlocked" in unwrapped(incident.run("scan /shop/"))

    screen = incident.run("check /shop/")

    assert (incident.status, "wait for each other" in screen) == (0, True)
    for selection in "--prefix /shop/", "--prefix /shop/ --verdict deadlock", A, f"{A} --force":
        incident.run(f"revoke {selection} --yes")
    assert keys_of(incident) == keys


@pytest.mark.parametrize("command", ["scan /shop/", f"show {A}"])
@pytest.mark.parametrize("is_cycle", [True, False])
def test_cycle_of_retries_gets_a_note(incident, sessions, command, is_cycle):
    retry(incident, B, sessions[0])
    retry(incident, A, sessions[1] if is_cycle else incident.cluster.session(15))

    screen = unwrapped(incident.run(command))

    assert (incident.status, RETRIES in screen) == (0, is_cycle)


def test_cycle_of_retries_is_named_once_beside_findings(incident, config):
    Path("lockdoctor.toml").write_text(config)
    sessions = incident.lock(A), incident.lock(B)
    retry(incident, B, sessions[0])
    retry(incident, A, sessions[1])

    screen = unwrapped(incident.run("scan /shop/"))

    assert (incident.status, screen.count("queued for each other's locks")) == (1, 1)
