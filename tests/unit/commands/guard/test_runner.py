"""The exit status of `guard`, on a fake cluster."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.commands.incident import open_incident

TTL_S = 5


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        yield incident


def guard(incident, suite, flags="", *, at_s=1.5):
    """Guard a command that calls `suite` after `at_s`, and outlasts the TTL. Return the output."""
    clock = incident.cluster.clock
    ends_at = clock.now() + 2 * TTL_S
    incident.cluster.at(clock.now() + at_s, suite)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            subprocess.Popen, "poll", lambda child: child.wait() if clock.now() >= ends_at else None
        )
        return incident.run(f"guard --prefix /suite/ {flags} -- true")


@pytest.mark.parametrize(
    ("flags", "status"), [("", 1), ("--fail-on-expiry", 1), ("--no-fail-on-expiry", 0)]
)
def test_leaked_lock_that_expires_before_the_command_ends_fails_by_default(incident, flags, status):
    def leak():
        incident.lock("/suite/orders", incident.cluster.grant(TTL_S))

    assert "/suite/orders" in guard(incident, leak, flags)
    assert incident.status == status


def test_healthy_suite_passes_beside_other_clients_sessions_and_expiring_locks(incident):
    cluster = incident.cluster

    def work():
        cluster.revoke(incident.lock("/suite/orders"))
        cluster.session(TTL_S)
        incident.lock("/other/held")
        incident.lock("/other/crashed", cluster.grant(TTL_S))

    guard(incident, work)

    assert incident.status == 0
