"""The release step in the alerts about many leaked locks of one session."""

import re

import pytest

from tests.support.commands.incident import revoke_steps
from tests.support.http_sink import http_sink

CHECK = "check /shop/ --max-hold 1m"


def leak(incident, *, sessions, locks):
    """Have each session hold some locks past the limit."""
    for first in range(0, sessions * locks, locks):
        session = incident.cluster.session(15)
        for number in range(first, first + locks):
            incident.lock(f"/shop/{number}", session)
    incident.run(CHECK)
    incident.cluster.clock.advance(300)


def list_alert_steps(incident):
    with http_sink() as sink:
        incident.run(f"{CHECK} --notify alertmanager+{sink.url}")
        (alerts,) = sink.take()
    return [revoke_steps(alert["annotations"]["description"])[0] for alert in alerts]


@pytest.mark.parametrize(("sessions", "locks"), [(1, 2), (1, 12), (3, 2)])
def test_each_alert_names_only_its_own_lock(incident, sessions, locks):
    leak(incident, sessions=sessions, locks=locks)

    named = [re.findall(r" (/shop/\S*)", step) for step in list_alert_steps(incident)]

    assert sorted(named) == sorted([f"/shop/{number}"] for number in range(sessions * locks))


def test_step_for_another_machine_names_the_lock_and_needs_no_history(incident):
    leak(incident, sessions=1, locks=3)

    step = list_alert_steps(incident)[0]

    assert step.split()[:3] == ["lockdoctor", "revoke", "/shop/0"]
    assert "--max-hold" not in step
    assert revoke_steps(incident.run(CHECK))[0] == "lockdoctor revoke /shop/0 --max-hold 1m"
