"""A one-key lock that passes on by a put is older than its holder, whose age is unknown."""

from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident, unwrapped

KEY = b"/jobs/nightly"
CONFIG = """
[[prefix]]
prefix = "/jobs/"
kind = "lock"
max_hold = "5m"
treat = "release"
treat_min_held = "5m"
treat_min_runs = 2
"""
REVOKE = "revoke --prefix /jobs/ --yes"


@pytest.fixture
def incident(tmp_path, capfd):
    """A lock whose key is over its limit, and was reported."""
    with open_incident(tmp_path, capfd) as opened:
        Path("lockdoctor.toml").write_text(CONFIG)
        opened.lease = opened.cluster.session(15)
        opened.cluster.put(KEY, b"worker-1", opened.lease)
        for _ in range(3):
            opened.run("check /jobs/")
            opened.cluster.clock.advance(200)
        yield opened


def overwrite(incident, value, *, is_new_lease=True):
    if is_new_lease:
        incident.lease = incident.cluster.session(15)
    incident.cluster.put(KEY, value, incident.lease)
    incident.cluster.clock.advance(12)


@pytest.mark.parametrize("line", [REVOKE, "revoke /jobs/nightly --yes", "check /jobs/ --treat"])
def test_new_holder_is_left_alone(incident, line):
    overwrite(incident, b"worker-2")

    output = unwrapped(incident.run(line))

    assert (incident.cluster.key_names, "earlier holders" in output) == ({KEY}, True)


@pytest.mark.parametrize("later", ["heartbeat", "first holder returns"])
def test_later_write_hides_no_change_of_holder(incident, later):
    first_lease = incident.lease
    overwrite(incident, b"worker-2")
    if later == "first holder returns":
        incident.lease = first_lease
    overwrite(incident, b"worker-2" if later == "heartbeat" else b"worker-1", is_new_lease=False)

    incident.run(REVOKE)

    assert incident.cluster.key_names == {KEY}


@pytest.mark.parametrize(("value", "is_new_lease"), [(b"worker-1", True), (b"step 2", False)])
def test_holder_that_rewrites_its_own_key_is_still_freed(incident, value, is_new_lease):
    overwrite(incident, value, is_new_lease=is_new_lease)

    incident.run(REVOKE)

    assert incident.cluster.key_names == set()


def test_force_frees_it_by_name(incident):
    overwrite(incident, b"worker-2")

    incident.run("revoke /jobs/nightly --force --yes")

    assert incident.cluster.key_names == set()
