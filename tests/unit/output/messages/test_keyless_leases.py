"""A scan mentions a large number of keyless leases, even if they are all expiring."""

import pytest

from lockdoctor.output.messages.keyless_leases import MANY_KEYLESS


def grant_unused_leases(incident, number):
    incident.cluster.grant(600)
    for _ in range(number - 1):
        incident.cluster.grant(300)
    incident.cluster.clock.advance(200)


@pytest.mark.parametrize("lock_count", [0, 20])
def test_many_expiring_leases_get_one_line_even_on_a_full_screen(incident, lock_count):
    grant_unused_leases(incident, MANY_KEYLESS)
    for number in range(lock_count):
        incident.lock(f"/jobs/{number}")

    screen = incident.run("scan /jobs/ --window 20s")

    assert "  100 keyless leases in the cluster, 99 with a TTL of 5m.\n" in screen
    assert incident.status == int(lock_count > 0)


def test_fewer_expiring_leases_are_not_mentioned(incident):
    grant_unused_leases(incident, MANY_KEYLESS - 1)

    assert "keyless" not in incident.run("scan /jobs/ --window 20s")
