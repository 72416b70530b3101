"""RESOLVED calls a deadlock that has ended a deadlock, although each hold was also suspected."""

import pytest

from tests.support.commands.incident import open_incident, unwrapped

FIRST, SECOND = "/jobs/a", "/jobs/b"


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        yield incident


def report_deadlock(incident):
    """Let two jobs deadlock, scan them, and return their sessions."""
    first, second = incident.lock(FIRST), incident.lock(SECOND)
    incident.lock(SECOND, first)
    incident.lock(FIRST, second)
    incident.run("scan /jobs/")
    return first, second


@pytest.mark.parametrize(("freed", "won"), [(FIRST, SECOND), (SECOND, FIRST)])
def test_winner_of_a_cured_deadlock_is_not_called_a_leak_once_it_has_finished(incident, freed, won):
    sessions = dict(zip((FIRST, SECOND), report_deadlock(incident), strict=True))
    incident.run(f"revoke {freed} --how revoke --force --yes")
    incident.cluster.revoke(sessions[won])

    screen = unwrapped(incident.run("scan /jobs/"))

    assert f"{freed} was force-released" in screen
    assert f"The deadlock on {won} has ended." in screen
    assert "leak" not in screen


@pytest.mark.parametrize(
    ("other", "subject"),
    [(None, f"The deadlock on {FIRST} and {SECOND} has"), ("/jobs/c", "The findings on")],
)
def test_restart_ends_a_deadlock_which_does_not_include_another_leak(incident, other, subject):
    sessions = [incident.lock(other)] if other else []
    for session in (*sessions, *report_deadlock(incident)):
        incident.cluster.revoke(session)

    assert subject in unwrapped(incident.run("scan /jobs/"))
