"""`revoke` speaks of what the user has, and its hints work."""

import re
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, put, unwrapped

JOB = "/my-lock/job1"


@pytest.mark.parametrize("keys", [[JOB], [JOB, "/my-lock/job2"]])
@pytest.mark.parametrize("how", ["", "--how revoke --force"])
def test_hand_made_lock_has_a_lease_and_no_session(incident, keys, how):
    lease = incident.cluster.session(15)
    for key in keys:
        incident.cluster.put(key.encode(), b"worker-1", lease)

    screens = [incident.run(f"revoke --prefix /my-lock/ {how}", typed) for typed in (None, "\n")]

    assert "Press Enter" in screens[1]
    assert [screen for screen in screens if "session" in screen] == []


@pytest.mark.parametrize("waiters", [0, 1])
def test_hint_in_a_pipe_frees_the_named_lock(incident, waiters):
    holder, *_ = [incident.lock("/l/a") for _ in range(1 + waiters)]

    flags = re.search(r"add (--verdict \w+ --yes)", unwrapped(incident.run("revoke /l/a")))
    assert holder in incident.cluster.lease_ids
    incident.run(f"revoke /l/a {flags[1]}")

    assert len(incident.cluster.lease_ids) == waiters
    assert holder not in incident.cluster.lease_ids


def test_hint_in_a_pipe_leaves_a_lock_by_its_name_to_a_person(incident):
    incident.cluster.put(JOB.encode(), b"worker-1", incident.cluster.session(15))

    screen = unwrapped(incident.run(f"revoke {JOB}"))

    assert ("on a terminal" in screen, "--yes" in screen) == (True, False)


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("command", ["revoke /l/a", "revoke /l/a --force"])
def test_hint_in_a_pipe_keeps_the_lease_if_the_plan_does(incident, command, is_shared):
    holder = incident.lock("/l/a")
    if is_shared:
        incident.job("/l/b", holder)

    screen = unwrapped(incident.run(command))
    flags = re.search(r"or add (.*--yes)", screen)[1]
    incident.run(f"{command} {flags}")

    assert incident.cluster.key_names == set()
    assert ("lease stays" in screen, holder in incident.cluster.lease_ids) == (is_shared, is_shared)


def test_hint_in_a_pipe_has_no_yes_for_a_key_that_only_a_doubted_file_makes_a_lock(incident):
    Path("lockdoctor.toml").write_text(
        '[connection]\nendpoints = ["a:2379"]\n[[prefix]]\nprefix = "/l/"\nkind = "lock"\n'
    )
    put(incident, "/l/job")

    screens = [incident.run(f"revoke /l/job --endpoints {host}:2379") for host in "ba"]

    assert ["--yes" in screen for screen in screens] == [False, True]


def test_hint_in_a_pipe_has_no_yes_for_a_key_that_may_be_waiting(incident):
    waiter = "/lock/stock/7c9e6679-7425-40de-944b-e07fc1f90ae7"
    put(incident, "/lock/stock/3f2b8c1e-9a4d-4e6f-8b7a-1c2d3e4f5a6b", waiter)

    screen = unwrapped(incident.run(f"revoke {waiter} --kind lock"))

    assert ("on a terminal" in screen, "--yes" in screen) == (True, False)


@pytest.mark.parametrize(("name", "is_doubted"), [("/l/leader", True), ("/l/orders", False)])
def test_prompt_repeats_that_a_name_suggests_a_leader(incident, name, is_doubted):
    cluster = incident.cluster
    incident.lock(name)

    def give_up():  # and keep the session, which rules out a leader under any other name
        lease = incident.lock(name)
        cluster.at(cluster.clock.now() + 1.5, lambda: incident.unlock(name, lease))

    for second in range(1, 60):
        cluster.at(cluster.clock.now() + second, give_up)

    screens = [unwrapped(incident.run(line, "\n")) for line in ("scan /l/", "revoke -p /l/")]

    assert "Press Enter" in screens[1]
    assert ("Named like a leader" in screens[0]) is is_doubted
    assert ("healthy leader" in screens[1]) is is_doubted


def test_script_is_told_how_to_free_a_leak_that_is_a_lock_only_by_name(incident):
    put(incident, JOB, "/my-lock/job2")

    by_prefix = incident.run("revoke --prefix /my-lock/ --max-hold 5s --yes")
    by_name = unwrapped(incident.run(f"revoke {JOB} --max-hold 5s --yes"))
    incident.run(f"revoke --lock-key {JOB} --kind lock --max-hold 5s --yes")

    assert f"{JOB} (leaked)" in by_prefix
    assert ("no lock is" in by_prefix, "--kind" in by_prefix) == (False, False)
    assert "with --lock-key, and add --kind lock" in by_name
    assert keys_of(incident) == {"/my-lock/job2"}


@pytest.mark.parametrize(
    ("key", "value", "selection"),
    [
        (JOB, "worker-1", "--prefix /my-lock/ --whole-prefix"),
        (JOB, "10.0.0.1:80", JOB),
        ("/my-lock/leader", "worker-1", "/my-lock/leader"),
        ("/app/state", "worker-1", "--prefix /app/ --whole-prefix"),
    ],
)
def test_refusal_suggests_no_kind_for_a_prefix_or_an_unlikely_lock(incident, key, value, selection):
    put(incident, key, value=value)

    screen = unwrapped(incident.run(f"revoke {selection} --max-hold 5s --yes"))

    assert ("may be data" in screen, "--kind" in screen) == (True, False)
