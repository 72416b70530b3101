"""A scan names the address that a capture or etcd's log has for the holder's lease."""

import json
import shlex

import pytest

from tests.support.commands.incident import open_incident, unwrapped
from tests.support.paths import CAPTURES

CLIENT = json.loads((CAPTURES / "truth.json").read_text())["go"]


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(
    ("flag", "file", "deed"),
    [
        ("--pcap", "EN10MB.pcap", "sends the keepalives"),
        ("--etcd-log", "etcd.log.jsonl", "wrote the key"),
    ],
)
def test_only_the_client_of_the_holders_lease_is_named(
    flag, file, deed, is_recorded, tmp_path, capfd
):
    with open_incident(tmp_path, capfd) as incident:
        lease = incident.cluster.grant(15, int(CLIENT["lease"], 16) if is_recorded else None)
        incident.cluster.renew_every(lease, 5)
        incident.lock("/l/orders", lease)

        screen = unwrapped(incident.run(shlex.join(["scan", "/l/", flag, str(CAPTURES / file)])))

    assert incident.status == 1
    assert (f"the client at {CLIENT['address']} {deed}" in screen) is is_recorded
    assert screen.count("the client at") == is_recorded
