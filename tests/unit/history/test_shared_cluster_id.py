"""What the history concludes when several addresses report one cluster ID."""

from __future__ import annotations

import pytest

from tests.golden.record.machine import machine
from tests.support.commands.incident import Incident
from tests.support.fakes.cluster import FakeClock, FakeCluster


@pytest.mark.parametrize(("second_address", "is_restore"), [("b", False), ("a", True)])
def test_restore_is_reported_only_if_the_revision_fell_at_the_same_address(
    tmp_path, capfd, second_address, is_restore
):
    clock = FakeClock()
    young, old = (Incident(FakeCluster(clock), capfd) for _ in range(2))
    for _ in range(20):
        old.cluster.put(b"/data")

    for address, incident in (("a", young), (second_address, old), ("a", young)):
        with machine(tmp_path, clock, incident.cluster):
            screen = incident.run(f"check /l/ --endpoints {address}:2379")
        clock.advance(300.0)

    assert ("probably a restore" in screen) == is_restore
