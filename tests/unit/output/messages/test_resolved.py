"""What RESOLVED says of the releases that followed."""

import pytest

from tests.support.commands.incident import open_incident, unwrapped


@pytest.mark.parametrize(
    ("names", "counted"),
    [(["/l/a"], "1 hold was seen"), (["/l/a", "/l/b"], "holds of /l/a were seen")],
)
def test_releases_of_one_lock_are_not_credited_to_another(tmp_path, capfd, names, counted):
    with open_incident(tmp_path, capfd) as incident:
        cluster, leases = incident.cluster, list(map(incident.lock, names))
        incident.run("scan /l/")
        for name, lease in zip(names, leases, strict=True):
            incident.unlock(name, lease)
        worker = cluster.session(15)
        for after_s in (1, 2, 3):
            cluster.at(cluster.clock.now() + after_s, lambda: incident.job("/l/a", worker))

        assert counted in unwrapped(incident.run("scan /l/ --window 10s"))


def test_end_of_a_hold_does_not_resolve_its_long_ttl(incident):
    lease = incident.lock("/l/a", incident.cluster.grant(3600))
    assert "long-ttl" in incident.run("scan /l/")
    incident.unlock("/l/a", lease)

    assert "RESOLVED" not in incident.run("scan /l/")
