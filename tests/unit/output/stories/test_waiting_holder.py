"""A standby waits for its leader's mutex, and has leaked another lock."""

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped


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
    (step,) = revoke_steps(report)
    skipped = "\n" if command == "scan /" else ""  # the question about the scheduler
    incident.run(step, typed=f"{skipped}/pay/orders\n")

    assert "Its session is also waiting for /svc/scheduler" in unwrapped(report)
    assert "Inspect" not in report
    assert keys - keys_of(incident) == {f"/pay/orders/{standby:x}"}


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

    covered = {"--prefix"} if command.startswith("scan") else set(names)
    assert {step.split()[2] for step in steps} == covered
    assert "may be deadlocked" not in unwrapped("".join(screens))
