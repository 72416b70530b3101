"""What screens say about unrecognized keys and leaders, which have no finding of their own."""

import re

import pytest

from tests.support.commands.incident import put, unwrapped


@pytest.mark.parametrize("crowd", ["yard:price:{}", "yard:web-{}:8080"])
def test_empty_key_has_a_row_beside_many_keys_with_values(incident, crowd):
    put(incident, *map(crowd.format, range(20)), value="12.50")
    put(incident, "yard:gate:north", value="")
    incident.lock("/jobs/a")

    assert re.findall(r"\n(yard\S+) +unknown", incident.run("scan")) == ["yard:gate:north"]


@pytest.mark.parametrize("expires", [True, False])
def test_show_says_that_the_leader_before_the_new_one_expired(incident, expires):
    cluster = incident.cluster
    lease = cluster.grant(5 if expires else 60)
    cluster.put(b"/app/leader", b"old", lease)
    if not expires:
        cluster.at(cluster.now + 5, lambda: cluster.revoke(lease))
    cluster.at(cluster.now + 5.6, lambda: put(incident, "/app/leader", value="new"))

    screen = unwrapped(incident.run("show /app/leader --kind election"))

    assert "Status: leader" in screen
    assert ("lease expired" in screen) is expires
