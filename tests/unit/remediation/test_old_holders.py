"""After a revoke, the advice to restart names the work that a restart would end."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke import runner
from lockdoctor.core.evidence.process_data import LocalProcess, ProcessId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.recent_runs import SeenHolder
from tests.support.commands.incident import unwrapped


def run_knowing(incident, command, typed=None, **known):
    """Run a revoke whose scan knows some processes, and return its screen."""
    plan = runner.plan_revocation

    def plan_with_processes(context, report, *request):
        return plan(context, replace(report, **known), *request)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runner, "plan_revocation", plan_with_processes)
        return unwrapped(incident.run(command, typed))


def advise(incident, command, typed=None, **known):
    """Run such a revoke, and return its advice on restarting."""
    screen = run_knowing(incident, command, typed, **known)
    advice = screen[screen.rindex(". ", 0, screen.index("old holder")) + 2 :]
    return advice.partition(" Check the result")[0]


def mixer(*leases):
    return (LocalProcess(pid=409, program="mixer", user="plant", leases=frozenset(leases)),)


def seen_on(host):
    return SeenHolder(hold=Hold(b"", 1), process="mixer (pid 409)", host=host, seen_at=0.0)


def test_skipped_job_on_the_same_session_is_named_and_freed_locks_are_not(incident):
    session = incident.lock("/l/job")
    incident.lock("/l/a", session)
    incident.lock("/l/b", session)

    advice = advise(incident, "revoke -p /l/", "\n/l/a\n/l/b\n")

    assert advice.startswith("The old holder may")
    assert advice.endswith(": the holder of /l/a, which still holds /l/job")


def test_key_in_an_unscanned_queue_may_be_a_waiter(incident):
    session = incident.lock("/l/a", incident.lock("/other/job"))
    incident.cluster.put(b"/cache/1", b"data", session)

    advice = advise(incident, "revoke /l/a", "/l/a\n")

    assert advice.endswith("which still holds or waits for /other/job")


@pytest.mark.parametrize("selection", ["/l/a", "/l/a -p /l/ -p /app/"])
def test_one_key_leader_is_named_and_a_registration_is_not(incident, selection):
    session = incident.lock("/l/a")
    for key in (b"/app/leader", b"/app/web-1"):
        incident.cluster.put(key, b"web-1", session)

    advice = advise(incident, f"revoke {selection}", "/l/a\n")

    assert ("/app/leader" in advice, "/app/web-1" in advice) == (True, False)


def test_job_on_another_session_of_the_process_is_named_and_its_wait_is_not(incident):
    leak, job, _ = map(incident.lock, ("/l/a", "/l/job", "/l/other"))
    process = mixer(leak, job, incident.lock("/l/other"))

    advice = advise(incident, "revoke /l/a -p /l/", "/l/a\n", local_processes=process)

    assert advice.endswith(": mixer (pid 409), which still holds /l/job")


def test_remembered_process_is_told_from_the_same_pid_on_another_host(incident):
    hosts = {"/l/a": "web-3", "/l/job": "web-3", "/l/other": "web-4"}
    seen = {incident.lock(name): seen_on(host) for name, host in hosts.items()}

    advice = advise(incident, "revoke -p /l/", "/l/a\nq\n", seen_holders=seen)

    assert advice.endswith(": mixer (pid 409) on web-3, which still holds /l/job")


@pytest.mark.parametrize("has_other", [False, True])
def test_restart_is_the_main_advice_only_for_a_self_deadlocked_holder(incident, has_other):
    incident.lock("/l/a", incident.lock("/l/a/part"))
    incident.lock("/l/c")

    advice = advise(
        incident, f"revoke /l/a {'/l/c' if has_other else ''} --max-hold 40s --how revoke --yes"
    )

    assert advice.startswith("Restart the old holder") is not has_other
    assert ("/l/a (needs the restart" in advice) is has_other


def test_next_waiter_in_the_holders_process_is_no_reason_to_restart(incident):
    """It may be a live request, and a restart would end the process's healthy jobs."""
    process = mixer(incident.lock("/l/a"), incident.lock("/l/a"))

    advice = advise(incident, "revoke -p /l/ --max-hold 1s --yes", local_processes=process)

    assert advice.startswith("The old holder may")
    assert "needs the restart" not in advice


@pytest.mark.parametrize("waiter_pid", [409, 410])
def test_plan_names_a_next_waiter_that_the_last_scan_traced(incident, waiter_pid):
    seen = {incident.lock("/l/a"): {ProcessId("boot", pid, 1)} for pid in (409, waiter_pid)}

    screen = run_knowing(incident, "revoke /l/a --dry-run", seen_processes=seen)

    assert ("also has the next waiter" in screen) is (waiter_pid == 409)
