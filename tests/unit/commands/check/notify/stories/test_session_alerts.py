"""The release step in the alerts about many leaked locks of one session."""

import pytest

from lockdoctor.output.messages import steps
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


@pytest.mark.parametrize(("sessions", "locks"), [(1, 30), (10, 3)])
def test_work_for_the_alerts_grows_linearly(incident, monkeypatch, sessions, locks):
    leak(incident, sessions=sessions, locks=locks)
    calls, real = [], steps.find_leaking_lease
    monkeypatch.setattr(steps, "find_leaking_lease", lambda one: calls.append(one) or real(one))

    assert len(list_alert_steps(incident)) == sessions * locks
    assert len(calls) < 10 * sessions * locks


def test_first_alert_of_a_large_session_names_ten_locks_and_the_others_their_own(incident):
    leak(incident, sessions=1, locks=12)

    first, second, *_ = list_alert_steps(incident)

    assert first.count("/shop/") == 10
    assert second.startswith("lockdoctor revoke /shop/1")


def test_each_alert_of_a_small_session_releases_all_its_locks(incident):
    leak(incident, sessions=1, locks=2)

    assert all("/shop/0" in step and "/shop/1" in step for step in list_alert_steps(incident))


def test_step_for_another_machine_names_the_locks_and_needs_no_history(incident):
    leak(incident, sessions=1, locks=3)

    step = list_alert_steps(incident)[0]

    assert step.startswith("lockdoctor revoke /shop/0 /shop/1 /shop/2")
    assert "--max-hold" not in step
    assert "--prefix /shop/ --max-hold 1m" in revoke_steps(incident.run(CHECK))[0]
