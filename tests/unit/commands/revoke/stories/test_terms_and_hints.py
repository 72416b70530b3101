"""`revoke` speaks of what the user has, and its hints work."""

import re

import pytest

from tests.support.commands.incident import unwrapped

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
