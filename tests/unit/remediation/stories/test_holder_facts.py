"""A prompt asks by what a Go holder is doing, and a script ignores that."""

import re
import tempfile

import pytest

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import SessionState
from tests.support.commands.incident import keys_of, open_incident, revoke_steps
from tests.support.fakes import cluster as fakes
from tests.support.fakes.host import FakeHost

PID = 409
LONG_TTL_S = 600
STATES = {
    "session": HolderState(fact=HolderFact.SESSION_DROPPED),
    "mutex": HolderState(fact=HolderFact.MUTEX_DROPPED),
    "hung": HolderState(fact=HolderFact.WAITING, waited_s=300),
    "ran": HolderState(fact=HolderFact.RAN),
    "waits": HolderState(fact=HolderFact.WAITS_FOR_LOCK),
    "plain": None,
}


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


def hold(incident, host, state_name, ttl_s=15):
    """Hold /l/STATE_NAME, with the state of that name."""
    name = f"/l/{state_name}"
    lease = incident.lock(name, incident.cluster.session(ttl_s))
    is_dropped = state_name == "session"
    host.keep_alive(PID, [lease], SessionState.DROPPED if is_dropped else SessionState.KEPT)
    if STATES[state_name]:
        host.set_holder_state(name, STATES[state_name])
    return lease


def list_questions(screen):
    return re.findall(r"(?:Free|Revoke) /l/(\w+) \(", screen)


@pytest.mark.parametrize("target", ["-p /l/", "/l/{}"])
@pytest.mark.parametrize(("ttl_s", "window"), [(15, "--window 0"), (LONG_TTL_S, ""), (15, "")])
@pytest.mark.parametrize("state_name", ["session", "mutex", "hung"])
def test_answer_frees_a_probable_leak_or_a_hang_without_a_keepalive(
    incident, host, state_name, ttl_s, window, target
):
    lease = hold(incident, host, state_name, ttl_s)

    incident.run(f"revoke {target.format(state_name)} --local {window}", f"/l/{state_name}\n")

    assert (incident.status, keys_of(incident)) == (0, set())
    assert incident.cluster.lease_ids == (set() if state_name == "session" else {lease})


@pytest.mark.parametrize(("ttl_s", "window"), [(15, "--window 0"), (LONG_TTL_S, "")])
@pytest.mark.parametrize("state_name", ["session", "mutex", "hung"])
def test_printed_step_frees_it_too(incident, host, state_name, ttl_s, window):
    hold(incident, host, state_name, ttl_s)
    (step,) = revoke_steps(incident.run(f"scan /l/ --local {window}"))

    incident.run(step, f"/l/{state_name}\n")

    assert (incident.status, keys_of(incident)) == (0, set())


@pytest.mark.parametrize("state_name", ["ran", "plain"])
def test_other_unknown_lock_is_not_asked_about(incident, host, state_name):
    hold(incident, host, state_name)

    assert list_questions(incident.run("revoke -p /l/ --local --window 0", "\n")) == []


@pytest.mark.parametrize("session_state", [SessionState.KEPT, SessionState.NOT_KNOWN])
def test_dropped_mutex_ends_no_lease(incident, host, session_state):
    lease = hold(incident, host, "mutex")  # history shows no other hold on its lease
    host.keep_alive(PID, [lease], session_state)

    incident.run("revoke /l/mutex --local", "/l/mutex\n")

    assert (keys_of(incident), incident.cluster.lease_ids) == (set(), {lease})


def test_questions_follow_the_groups_and_a_lock_that_ran_comes_last(incident, host):
    for state_name in ("ran", "plain", "hung", "mutex"):
        hold(incident, host, state_name)
    incident.lock("/l/ran")  # a waiter, which would otherwise put it first
    rows = re.findall(r"^/l/(\w+) ", incident.run("scan /l/ --local"), re.MULTILINE)

    screen = incident.run("revoke -p /l/ --local", "\n\n\n/l/ran\n")

    assert list_questions(screen) == rows == ["mutex", "hung", "plain", "ran"]
    assert sum(key.startswith("/l/ran/") for key in keys_of(incident)) == 1


@pytest.mark.parametrize(("ttl_s", "window"), [(15, ""), (15, "--window 0"), (LONG_TTL_S, "")])
@pytest.mark.parametrize(
    "flags",
    [
        "-p /l/",
        "-p /l/ --max-hold 3s",
        "-p /l/ --max-hold 3s --max 2",
        "-p /l/ --verdict suspect --verdict blocking --verdict suspected-leak --force",
        "-p /l/ --whole-prefix --max 3",
        "/l/mutex /l/hung /l/session",
        "/l/mutex /l/ran --force",
    ],
)
def test_script_deletes_the_same_whatever_the_holders_do(tmp_path, capfd, flags, ttl_s, window):
    def run_script(*, has_states):
        with (
            open_incident(tempfile.mkdtemp(dir=tmp_path), capfd) as incident,
            pytest.MonkeyPatch.context() as patch,
        ):
            patch.setattr(fakes, "POLL_S", 0.25)
            host = FakeHost(patch)
            for state_name, state in reversed(STATES.items()):
                name = f"/l/{state_name}"
                lease = incident.lock(name, incident.cluster.session(ttl_s))
                is_dropped = has_states and state_name == "session"
                host.keep_alive(PID, [lease], SessionState.DROPPED if is_dropped else None)
                if has_states and state:
                    host.set_holder_state(name, state)
            incident.run(f"scan /l/ --local {window}")  # what it stores must not count either
            incident.run(f"revoke {flags} --local {window} --yes")
            return incident.status, keys_of(incident), incident.cluster.lease_ids

    assert run_script(has_states=True) == run_script(has_states=False)
