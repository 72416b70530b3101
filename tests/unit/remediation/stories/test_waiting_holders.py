"""No script frees a lock whose holder has long been waiting for another, even in a moving queue."""

from functools import partial
from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident

CONFIG = """
[[prefix]]
prefix = "/l/"
kind = "lock"
max_hold = "45s"
treat = "release"
treat_min_held = "45s"
treat_min_runs = 2
"""


@pytest.mark.parametrize("line", ["revoke --prefix /l/ --how release --yes", "check /l/ --treat"])
@pytest.mark.parametrize("is_long_wait", [True, False])
@pytest.mark.parametrize("has_waiter", [True, False])
def test_only_a_long_wait_protects_the_lock(tmp_path, capfd, line, is_long_wait, has_waiter):
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(CONFIG)
        cluster = incident.cluster
        for turn in range(1, 15):  # no hold of /l/busy lasts long enough to stand
            cluster.at(cluster.now + 20 * turn, partial(cluster.revoke, incident.lock("/l/busy")))
        holder = incident.lock("/l/slow")
        if has_waiter:
            incident.lock("/l/slow")
        if is_long_wait:
            incident.lock("/l/busy", holder)
        for _ in range(3):
            incident.run("check /l/")
            cluster.clock.advance(50)
        if not is_long_wait:
            incident.lock("/l/busy", holder)
            cluster.at(cluster.now + 1, partial(incident.unlock, "/l/busy", holder))

        incident.run(line)

        assert (b"/l/slow/%x" % holder in cluster.key_names) is is_long_wait


def test_treat_that_frees_a_mutex_keeps_the_key_that_it_protects(incident):
    Path("lockdoctor.toml").write_text(f"{CONFIG}treat_max_per_run = 2\n")
    incident.lock("/l/state")
    incident.run("check /l/")
    incident.cluster.clock.advance(50)
    incident.cluster.put(b"/l/state", b"data", incident.cluster.session(15))
    for _ in range(3):
        incident.run("check /l/")
        incident.cluster.clock.advance(50)

    incident.run("check /l/ --treat")

    assert incident.cluster.key_names == {b"/l/state"}
