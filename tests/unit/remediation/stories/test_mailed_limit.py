"""A mailed `revoke` for a python-etcd3 lock is pasted later, on a host without the history."""

import uuid

import pytest

from tests.support.commands.incident import keys_of, revoke_steps

LOCK = "/locks/export"
HOUR_S = 3600


def acquire(incident, lease):
    incident.cluster.put(LOCK.encode(), uuid.uuid1().bytes, lease)
    return lease


def read_mailed_step(incident):
    check = "check /locks/ --max-hold 5m --changes"
    incident.run(check)
    incident.cluster.clock.advance(400)
    (step,) = revoke_steps(incident.run(check))
    return f"{step} --no-history"


@pytest.mark.parametrize("is_refreshed", [False, True])
def test_step_frees_the_hold_that_was_mailed(incident, is_refreshed):
    cluster = incident.cluster
    acquire(incident, cluster.session(15) if is_refreshed else cluster.grant(HOUR_S))

    incident.run(read_mailed_step(incident), f"{LOCK}\n")

    assert keys_of(incident) == set()


def test_step_does_not_offer_a_later_hold(incident):
    leaked = acquire(incident, incident.cluster.grant(HOUR_S))
    step = read_mailed_step(incident)
    incident.cluster.revoke(leaked)
    acquire(incident, incident.cluster.grant(HOUR_S))

    incident.run(step, f"{LOCK}\n")

    assert keys_of(incident) == {LOCK}
