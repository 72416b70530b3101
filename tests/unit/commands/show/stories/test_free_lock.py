"""`show` of a lock that has no keys: it is free if lockdoctor knows the name, and else unknown."""

import pytest

from tests.support.commands.incident import unwrapped


@pytest.mark.parametrize("flags", ["", "--no-history"])
def test_step_after_a_revoke_succeeds_although_the_lock_is_gone(incident, flags):
    incident.lock("/l/a")
    screen = incident.run(f"revoke /l/a --max-hold 2s --yes {flags}")
    step = screen.partition("Check the result:")[2].strip()

    assert unwrapped(incident.run(step)).strip() == "/l/a is free: it has no holder and no waiters."
    assert (step.split()[1], incident.status) == ("show", 0)
    assert incident.json("show /l/a")["locks"] == []


def test_name_that_was_never_a_lock_is_still_an_error(incident):
    incident.lock("/l/a")
    incident.run("revoke /l/a --max-hold 2s --yes")

    assert "No lock, key or lease named /l/b" in incident.run("show /l/b")
    assert incident.status == 3
