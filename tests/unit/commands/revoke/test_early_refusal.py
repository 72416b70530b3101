"""`show` and `revoke` answer at once when waiting, or an error, would add nothing."""

import pytest

from tests.support.commands.incident import revoke_steps

LOCK = "/shop/stock"


@pytest.mark.parametrize("was_scanned", [True, False])
def test_yes_without_a_limit_refuses_at_once_with_a_command_that_works(incident, was_scanned):
    for _ in range(2):
        incident.lock(LOCK, incident.cluster.session(60))
    if was_scanned:
        incident.run("scan /shop/")

    refusal = incident.run(f"revoke {LOCK} --yes")

    assert (incident.status, incident.took_s < 5) == (1, True)
    (step,) = revoke_steps(refusal)
    assert "--force" not in step
    assert "lease and 1 key" in incident.run(f"{step} --dry-run")


@pytest.mark.parametrize("flags", ["--max-hold 5s", "--verdict suspect"])
def test_yes_that_could_write_still_waits_for_a_keepalive(incident, flags):
    holder = incident.lock(LOCK, incident.cluster.session(60))
    incident.run("scan /shop/")

    incident.run(f"revoke {LOCK} --yes {flags}")

    assert incident.took_s > 10
    assert holder not in incident.cluster.lease_ids


def test_yes_without_a_limit_still_breaks_a_self_deadlock(incident):
    session = incident.lock("/shop/a", incident.lock("/shop/a/part"))

    incident.run("revoke /shop/a --how revoke --yes")

    assert session not in incident.cluster.lease_ids


def test_show_takes_the_only_lock_under_a_prefix_but_revoke_does_not(incident):
    incident.lock(LOCK)

    assert [lock["name"] for lock in incident.json("show /shop/")["locks"]] == [LOCK]
    assert "is a prefix" in incident.run("revoke /shop/ --force --yes")
    incident.lock("/shop/price")
    assert "is a prefix" in incident.run("show /shop/")
