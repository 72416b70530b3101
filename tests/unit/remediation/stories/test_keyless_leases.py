"""A script revokes a keyless lease only for a limit, never for growth or for one timeout."""

from functools import partial

import pytest

from tests.support.commands.incident import revoke_steps

SCRIPT = "revoke --sessions -p /l/ --window 20s --yes"


def open_sessions(incident, sessions, *, gives_up):
    """Open a session every 2s, and keep it alive."""
    cluster = incident.cluster
    sessions.append(cluster.session(6))
    if gives_up:
        incident.lock("/l/job", sessions[-1])
        cluster.at(cluster.now + 1, partial(incident.unlock, "/l/job", sessions[-1]))
    cluster.at(cluster.now + 2, partial(open_sessions, incident, sessions, gives_up=gives_up))


@pytest.mark.parametrize("gives_up", [True, False])
def test_script_takes_no_session_of_a_growing_pool_even_if_it_timed_out(incident, gives_up):
    pool, others = [], []
    incident.lock("/l/job")
    open_sessions(incident, pool, gives_up=False)
    open_sessions(incident, others, gives_up=gives_up)

    screen = incident.run(SCRIPT)

    assert {*pool, *others} <= incident.cluster.lease_ids
    assert (revoke_steps(screen), "use --pid" in screen) == ([], True)
    assert "--force" not in screen


def test_script_that_names_a_session_of_a_growing_pool_is_sent_to_the_prompt(incident):
    pool = []
    for _ in range(2):
        open_sessions(incident, pool, gives_up=False)
    incident.run("scan /l/ --window 20s")

    screen = incident.run(f"revoke {pool[4]:016x} -p /l/ --window 20s --yes")
    assert (incident.status, "--force" in screen) == (1, False)

    incident.run(*revoke_steps(screen), typed=f"{pool[4]:x}\n")
    assert set(pool) - incident.cluster.lease_ids == {pool[4]}
