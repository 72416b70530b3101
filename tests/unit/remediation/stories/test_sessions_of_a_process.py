"""`revoke --sessions --pid` ends all leaked sessions of one process, and nobody else's."""

import dataclasses
import re
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke import runner
from lockdoctor.core.evidence.process_data import LocalProcess
from tests.support.commands.incident import unwrapped
from tests.support.fakes.key_writer import FakeKeyWriter

PID = 409
COMMAND = f"revoke --sessions -p /l/ --pid {PID}"


@pytest.fixture
def keeps_alive(monkeypatch):
    """Return the set of leases that the scan finds in the memory of the process."""
    leases, plan = set(), runner.plan_revocation

    def plan_with_process(context, report, *request):
        process = LocalProcess(pid=PID, program="orders", user="app", leases=frozenset(leases))
        return plan(context, replace(report, local_processes=(process,)), *request)

    scan = runner.execute_scan
    monkeypatch.setattr(runner, "plan_revocation", plan_with_process)
    monkeypatch.setattr(
        runner, "execute_scan", lambda run, request: scan(without_pid(run), request)
    )
    return leases


def without_pid(run):
    """Return a run that reads no process of this machine."""
    return dataclasses.replace(run, flags=dataclasses.replace(run.flags, pid=[]))


def open_sessions(incident, count):
    return {incident.cluster.session(15) for _ in range(count)}


@pytest.mark.parametrize("count", [2, 3, 55])
def test_one_answer_ends_sessions_that_have_stopped_leaking(incident, keeps_alive, count):
    keeps_alive |= open_sessions(incident, count)
    others = open_sessions(incident, 2)

    screen = unwrapped(incident.run(COMMAND, f"{count}\n"))

    assert (incident.status, incident.cluster.lease_ids) == (0, others)
    assert f"that orders (pid {PID}) keeps alive?" in screen
    assert (
        f"Revoked {count} leases (see `lockdoctor journal`)." in screen,
        screen.count("Revoked"),
    ) == (True, 1)
    assert incident.json("journal --limit 100")["entries"][count - 1 :][0]["result"] == "done"
    assert incident.took_s < 10  # no pause between them


def test_older_session_that_is_used_during_the_scan_is_spared(incident, keeps_alive):
    keeps_alive |= open_sessions(incident, 4)
    used, cluster = min(keeps_alive), incident.cluster
    cluster.at(cluster.now + 2, partial(incident.job, "/l/job", used))

    incident.run(COMMAND, "3\n")

    assert cluster.lease_ids == {used}


@pytest.mark.parametrize(
    ("flags", "typed", "left"), [("--max 20", "20\n", 35), ("--force --yes", None, 45)]
)
def test_explicit_max_and_the_cap_for_scripts_still_apply(
    incident, keeps_alive, flags, typed, left
):
    keeps_alive |= open_sessions(incident, 55)

    incident.run(f"{COMMAND} {flags}", typed)

    assert len(incident.cluster.lease_ids) == left


@pytest.mark.parametrize("flags", ["--yes", "--force --yes"])
def test_script_with_a_pid_deletes_no_more_than_without(incident, keeps_alive, flags):
    keeps_alive |= open_sessions(incident, 3)
    others = open_sessions(incident, 2)

    incident.run(f"{COMMAND} {flags}")

    assert incident.cluster.lease_ids == others | (set() if "--force" in flags else keeps_alive)


@pytest.mark.parametrize(("flags", "left"), [("--dry-run", []), ("--yes", ["5"])])
def test_leases_of_the_process_are_counted_as_a_pool_only_for_a_script(
    incident, keeps_alive, flags, left
):
    keeps_alive |= open_sessions(incident, 3)
    open_sessions(incident, 2)

    assert re.findall(r"Left (\d+) keyless", incident.run(f"{COMMAND} {flags}")) == left


def test_session_that_gets_a_key_while_others_are_revoked_is_spared(
    incident, keeps_alive, monkeypatch
):
    keeps_alive |= open_sessions(incident, 5)
    last, act = max(keeps_alive), FakeKeyWriter._act
    monkeypatch.setattr(
        FakeKeyWriter, "_act", lambda *args: (incident.lock("/l/job", last), act(*args))[1]
    )

    screen = unwrapped(incident.run(COMMAND, "5\n"))

    assert (incident.status, incident.cluster.lease_ids) == (1, {last})
    assert ("Revoked 4 leases" in screen, "4 done, 1 refused" in screen) == (True, True)


def test_question_without_a_pid_says_that_another_service_may_lose_its_session(incident):
    open_sessions(incident, 55)

    screen = unwrapped(incident.run("revoke --sessions", "55\n"))

    assert "may be another service's idle session" in screen
    assert incident.cluster.lease_ids == set()
