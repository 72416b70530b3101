"""Only a lock's own holds say how long it is "usually" held."""

from functools import partial

import pytest

from tests.support.commands.incident import unwrapped


@pytest.mark.parametrize("hold_s", [2, 8], ids=["short holds", "from the history"])
@pytest.mark.parametrize(
    ("timed", "sentence", "in_plan"),
    [
        ("/tracks/east-1", "It is usually held for", "usually"),
        ("/tracks/east-2", "Similar locks are held for", "similar locks"),
    ],
)
def test_holds_of_the_same_family_are_only_similar(incident, hold_s, timed, sentence, in_plan):
    cluster = incident.cluster
    lease, now = cluster.session(15), cluster.clock.now()
    for start_s in range(1, 50, 10):
        cluster.at(now + start_s, partial(incident.lock, timed, lease))
        cluster.at(now + start_s + hold_s, partial(incident.unlock, timed, lease))
    incident.lock("/tracks/backup")  # a suspect keeps the scan going for its whole window
    incident.run("scan /tracks/ --window 55s")
    incident.lock("/tracks/east-1")
    incident.lock("/tracks/east-1")
    incident.run("scan /tracks/")
    cluster.clock.advance(120)

    assert f"{sentence} {hold_s}s" in unwrapped(incident.run("show /tracks/east-1"))
    assert f", {in_plan} {hold_s}s)?" in incident.run("revoke /tracks/east-1", "\n")
