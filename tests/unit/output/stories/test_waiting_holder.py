"""A standby waits for its leader's mutex, and has leaked another lock."""

import re

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped


@pytest.mark.parametrize("command", ["scan /pay/", "scan /", "check /pay/ --changes"])
def test_steps_lead_to_the_leak_but_only_show_offers_to_free_it(incident, command):
    incident.lock("/svc/scheduler")
    standby = incident.lock("/svc/scheduler")
    incident.lock("/pay/orders", standby)
    incident.lock("/pay/orders")
    keys = keys_of(incident)
    incident.run(command)
    incident.cluster.clock.advance(900)

    report = incident.run(command)
    step = re.search(r"Inspect this lock.*lockdoctor (show [^(\n]*)", report)[1]
    shown = incident.run(step)
    incident.run(*revoke_steps(shown), typed="/pay/orders\n")

    assert re.search("lockdoctor .* /svc/scheduler", report)
    assert "revoke /pay/orders" not in report
    assert "a blocked worker, or a standby" in unwrapped(shown)
    assert "Inspect this lock" not in shown
    assert keys - keys_of(incident) == {f"/pay/orders/{standby:x}"}


def test_step_for_another_lock_names_it_and_keeps_its_alternative(incident):
    incident.lock("/o/m")
    incident.lock("/o/m", incident.lock("/z/a"))
    incident.lock("/z/a")
    incident.lock("/z/job")

    *_, revoke, init = incident.run("scan /z/").strip().splitlines()

    assert re.search("If /z/job has leaked: +lockdoctor revoke /z/job", revoke)
    assert re.search("If one is healthy: +lockdoctor init /z/", init)
