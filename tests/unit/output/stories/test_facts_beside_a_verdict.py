"""What a screen must say about keys and leases, although their verdict does not depend on it."""

import pytest

from tests.simulation.clients.layouts import uuid1_bytes
from tests.support.commands.incident import unwrapped


def repeat(cluster, every_s, action):
    action()
    cluster.at(cluster.now + every_s, lambda: repeat(cluster, every_s, action))


@pytest.mark.parametrize("is_holder_alive", [False, True])
def test_check_mentions_unlock_unless_the_holder_is_kept_alive(incident, is_holder_alive):
    cluster = incident.cluster
    if is_holder_alive:
        incident.lock("/jobs/sync")
    repeat(cluster, 5, lambda: incident.lock("/jobs/sync", cluster.grant(30)))
    for _ in range(2):
        cluster.clock.advance(100)
        screen = incident.run("check /jobs/")

    assert "start the keepalive before Lock" in screen
    assert ("Unlock" in screen) is not is_holder_alive


def test_list_all_names_the_key_that_a_check_skips_beside_a_mutex(incident):
    incident.lock("/app/mutex")
    incident.cluster.put(b"/app/mail/send", b"", incident.cluster.session(30))

    assert "/app/mail/send" in incident.run("list /app/ --all")


@pytest.mark.parametrize(
    ("key", "value", "is_offered"),
    [
        ("worker/assign/a", b"", True),
        ("worker/assign/a", b"up", False),
        ("worker/web-1", b"", False),
        ("workers/eu/web-1", b"", False),
        ("worker/nodes/a", b"", False),
        ("worker/eu/192.0.2.1", b"", False),
    ],
)
def test_show_is_offered_for_a_worker_s_npm_lock_but_no_registration(
    incident, key, value, is_offered
):
    incident.cluster.put(key.encode(), value, incident.cluster.session(30))

    assert (f"show {key} --kind lock" in incident.run("scan")) is is_offered


@pytest.mark.parametrize("line", ["scan /locks/", "show /locks/ports"])
def test_unknown_lock_is_said_to_follow_a_holder_that_expired(incident, line):
    cluster = incident.cluster

    def acquire_if_free():
        if b"/locks/ports" not in cluster.key_names:
            cluster.put(b"/locks/ports", uuid1_bytes(cluster.now), cluster.grant(30))

    repeat(cluster, 0.5, acquire_if_free)
    cluster.clock.advance(20)

    assert "the previous holder's lease expired" in unwrapped(incident.run(line))


def test_show_gives_no_ttl_that_a_waiter_had_long_ago(incident):
    cluster = incident.cluster
    repeat(cluster, 5, lambda: incident.lock("/jobs/sync", cluster.grant(30)))
    cluster.clock.advance(100)

    table = incident.run("show /jobs/sync").partition("WAITER  WAITING")[2].partition("\n\n")[0]

    rows = [line.split() for line in table.splitlines()[1:]]
    shown = [(int(row[1][:-2]), int(row[2][:-4])) for row in rows if row[2:] not in ([], ["-"])]
    assert len(rows) >= 4
    assert [(waited_s, ttl_s) for waited_s, ttl_s in shown if waited_s + ttl_s > 33] == []
