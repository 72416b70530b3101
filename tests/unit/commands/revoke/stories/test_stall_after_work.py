"""A script that names a stalled lock does not free it, since a stall cannot be proven."""

from pathlib import Path

from tests.support.commands.incident import keys_of, open_incident

CONFIG = '[[prefix]]\nprefix = "/l/"\nmax_hold = "1d"\nprogress = "/progress/"\nmax_stall = "2m"\n'


def test_script_spares_a_holder_whose_progress_keys_come_and_go(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(CONFIG)
        incident.run("check")
        holder = incident.lock("/l/job")
        incident.cluster.put(b"/progress/started", b"")
        for _ in range(4):
            incident.cluster.put(b"/progress/current", b"")
            incident.cluster.delete(b"/progress/current")
            warning = incident.run("check")
            incident.cluster.clock.advance(70.0)

        screen = incident.run("revoke /l/job --yes --config lockdoctor.toml")

        assert "apart from any that are deleted" in " ".join(warning.split())
        assert f"/l/job/{holder:x}" in keys_of(incident), screen
