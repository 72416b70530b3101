"""A script that names a stalled lock frees it, even if the history has seen its holder work."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, open_incident

CONFIG = '[[prefix]]\nprefix = "/l/"\nmax_hold = "1d"\nprogress = "/progress/"\nmax_stall = "2m"\n'


@pytest.mark.parametrize("has_stopped", [True, False])
def test_script_frees_only_a_holder_that_has_stopped_working(tmp_path, capfd, has_stopped):
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(CONFIG)
        incident.run("check")
        holder = incident.lock("/l/job")
        for number in range(8):
            if number < 6 or not has_stopped:
                incident.cluster.put(b"/progress/done", b"%d" % number)
            incident.run("check")
            incident.cluster.clock.advance(70.0)
        if not has_stopped:
            incident.cluster.put(b"/progress/done", b"more")

        screen = incident.run("revoke /l/job --yes --config lockdoctor.toml")

        assert (f"/l/job/{holder:x}" not in keys_of(incident)) is has_stopped, screen
