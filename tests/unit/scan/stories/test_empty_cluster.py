"""A command on all keys of an empty etcd says so, and suggests no narrower scan."""

import pytest

from tests.support.commands.incident import open_incident


@pytest.mark.parametrize("command", ["scan", "list", "check", "revoke --dry-run"])
def test_empty_etcd_is_called_empty(tmp_path, capfd, command):
    with open_incident(tmp_path, capfd) as incident:
        output = incident.run(f"{command} --all-keys")

    assert "this etcd has no v3 keys" in output.lower()
    assert "lockdoctor scan" not in output
