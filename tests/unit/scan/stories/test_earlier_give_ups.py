"""Waiters that gave up before the first run are a fact in every command, whatever the limit."""

import pytest

from tests.support.commands.incident import unwrapped


@pytest.mark.parametrize("limit", ["", "--max-hold 30s"])
@pytest.mark.parametrize("gave_up", [True, False], ids=["waiters", "pool"])
def test_first_checks_and_the_plan_say_that_waiters_gave_up(incident, limit, gave_up):
    incident.lock("/my-lock/")
    for _ in range(150):
        session = incident.cluster.session(60)
        if gave_up:
            incident.job("/my-lock/", session)

    screens = []
    for command in ("check", "check", "revoke --dry-run"):
        screens.append(unwrapped(incident.run(f"{command} /my-lock/ {limit}")))
        incident.cluster.clock.advance(60)

    assert ["gave up" in screen for screen in screens] == [gave_up] * 3
    assert ("may be a pool" in screens[1]) is not gave_up
