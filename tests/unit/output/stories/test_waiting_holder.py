"""A standby waits for its leader's mutex, and has leaked another lock."""

import re

import pytest

from tests.support.commands.incident import keys_of, read_sessions, revoke_steps, unwrapped


@pytest.mark.parametrize(
    "command", ["scan /pay/", "scan /", "show /pay/orders", "check /pay/ --changes"]
)
def test_first_report_has_the_step_that_frees_the_leak(incident, command):
    incident.lock("/svc/scheduler")
    standby = incident.lock("/svc/scheduler")
    incident.lock("/pay/orders", standby)
    incident.lock("/pay/orders")
    keys = keys_of(incident)
    incident.run(command)
    incident.cluster.clock.advance(900)

    report = incident.run(command)
    (step,) = (step for step in revoke_steps(report) if "/pay/orders" in step)
    incident.run(step, typed="/pay/orders\n")

    is_in_table = ["/pay/orders", "/svc/scheduler"] in read_sessions(report)
    assert is_in_table != ("Its session is also waiting for /svc/scheduler" in unwrapped(report))
    assert "Inspect" not in report
    assert keys - keys_of(incident) == {f"/pay/orders/{standby:x}"}


def test_lock_whose_session_waits_for_nothing_comes_first(incident):
    incident.lock("/o/m")
    incident.lock("/o/m", incident.lock("/z/a"))
    incident.lock("/z/a")
    incident.lock("/z/job")

    *_, first, second, init = incident.run("scan /z/").strip().splitlines()

    assert re.search("If /z/job has leaked: +lockdoctor revoke /z/job", first)
    assert re.search("If /z/a has leaked: +lockdoctor revoke /z/a", second)
    assert re.search("If one is healthy: +lockdoctor init /z/", init)


@pytest.mark.parametrize("command", ["scan /t/", "check /t/ --changes"])
def test_leaks_whose_replicas_get_requests_for_each_other_each_have_a_step(incident, command):
    names = ["/t/acme", "/t/stark", "/t/wayne"]
    sessions = list(map(incident.lock, names))
    screens = []
    for _ in range(4):
        for name, session in zip(names, [*sessions[1:], sessions[0]], strict=True):
            incident.lock(name, session)
            incident.cluster.clock.advance(5)
            incident.unlock(name, session)
        screens.append(incident.run(command))
        incident.cluster.clock.advance(300)

    steps = revoke_steps("".join(screens))

    assert {step.split()[2] for step in steps} == set(names)
    assert "may be deadlocked" not in unwrapped("".join(screens))
