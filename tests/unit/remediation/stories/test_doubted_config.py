"""Every combination of a config file, its addresses, the cluster behind them, and its limits."""

import itertools
from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident, unwrapped

LIMITS = """
max_idle_session = "2s"
[[prefix]]
prefix = "/l/"
[[prefix]]
prefix = "/l/prefix/"
max_hold = "2s"
[[prefix]]
prefix = "/l/critical/"
critical_hold = "2s"
[[lock]]
name = "/l/table"
max_hold = "2s"
"""
LOCKS = ("/l/prefix/a", "/l/critical/a", "/l/table")
ADDRESSES = {
    "none": "",
    "connection": '[connection]\nendpoints = ["a:2379"]\n',
    "one cluster": '[clusters.a]\nendpoints = ["a:2379"]\n',
    "several": '[connection]\nendpoints = ["z:2379"]\n[clusters.a]\nendpoints = ["y", "a:2379"]\n',
}
IS_DESCRIBED = {
    ("a", "same"): True,
    ("a", "another"): False,
    ("a", "twin"): True,  # nothing tells it from a cluster that was re-created
    ("b", "same"): True,
    ("b", "another"): False,
    ("b", "twin"): False,
}
"""By the address of the write, and what answers there, after a check at the file's address a."""

QUICK = {("found", "one cluster"), ("named", "connection")}


def meet(directory, capfd, behind):
    """Check a cluster at the address a, unless it is the one that the test goes on with."""
    if behind != "same":
        with open_incident(directory, capfd) as earlier:
            earlier.cluster.clock.advance(-600.0)
            earlier.cluster.cluster_id += behind == "another"
            earlier.lock("/l/earlier")
            earlier.run("check /l/ --endpoints a:2379")


@pytest.mark.parametrize(
    ("file", "addresses", "address", "behind"),
    [
        pytest.param(
            file, addresses, *place, marks=[] if (file, addresses) in QUICK else pytest.mark.slow
        )
        for file, addresses, place in itertools.product(
            ("none", "found", "named"), ADDRESSES, IS_DESCRIBED
        )
        if file != "none" or addresses == "none"
    ],
)
def test_limits_count_only_if_the_file_describes_the_cluster(
    tmp_path, capfd, file, addresses, address, behind
):
    meet(tmp_path, capfd, behind)
    with open_incident(tmp_path, capfd) as incident:
        # All fakes count their leases alike, so a twin's first lock needs another revision.
        incident.cluster.put(b"/data", b"1")
        link = incident.lock("/l/link")  # it shows where the same cluster answers
        leases = {*map(incident.lock, LOCKS), incident.cluster.session(15)}
        if behind == "same":
            incident.run("check /l/ --endpoints a:2379")
        if file != "none":
            Path("lockdoctor.toml").write_text(LIMITS + ADDRESSES[addresses])
        named = "--config lockdoctor.toml" if file == "named" else ""
        flags = f"--yes --endpoints {address}:2379 {named}"

        screens = [
            unwrapped(incident.run(f"revoke {what} {flags}"))
            for what in (" ".join(LOCKS), "-p /l/ --sessions")
        ]

    is_doubted = file == "found" and addresses != "none" and not IS_DESCRIBED[address, behind]
    assert incident.cluster.lease_ids - {link} == (
        leases if is_doubted or file == "none" else set()
    )
    assert ["name it with --config" in screen for screen in screens] == [is_doubted] * 2


@pytest.mark.parametrize("address", ["a", "b"])
@pytest.mark.parametrize("command", ["-p /s/ --max-hold 2s", "/s/web --force"])
@pytest.mark.parametrize(
    "table",
    [
        '[[prefix]]\nprefix = "/s/"\nkind = "lock"\n',
        '[[recipe]]\nname = "ours"\nmatch = "/s/{lock}"\nkind = "lock"\n',
    ],
)
def test_doubted_file_makes_no_key_a_lock(incident, table, command, address):
    Path("lockdoctor.toml").write_text(ADDRESSES["connection"] + table)
    incident.cluster.put(b"/s/web", b"up", incident.cluster.session(15))

    incident.run(f"revoke {command} --yes --endpoints {address}:2379")

    assert bool(incident.cluster.lease_ids) == (address == "b")


def test_flags_count_beside_a_doubted_file(incident):
    Path("lockdoctor.toml").write_text(LIMITS + ADDRESSES["connection"])
    incident.lock("/l/prefix/a")
    incident.cluster.session(15)

    for flags in ("--max-hold 2s", "--sessions --max-idle-session 2s"):
        incident.run(f"revoke -p /l/ {flags} --yes --endpoints b:2379")

    assert not incident.cluster.lease_ids


@pytest.mark.parametrize("address", ["a", "b"])
def test_limit_flag_does_not_make_a_doubted_treat_count(incident, address):
    table = '[[prefix]]\nprefix = "/l/"\nkind = "lock"\ntreat = "revoke"\ntreat_min_held = "30m"\n'
    Path("lockdoctor.toml").write_text(ADDRESSES["connection"] + table)
    incident.lock("/l/job")

    for _ in range(6):
        incident.run(f"check --treat --max-hold 2s --endpoints {address}:2379")
        incident.cluster.clock.advance(600.0)

    assert bool(incident.cluster.lease_ids) == (address == "b")


@pytest.mark.parametrize(
    ("addresses", "behind", "is_kept"),
    [("one cluster", "same", False), ("one cluster", "another", True), ("several", "same", True)],
)
def test_table_for_the_unnamed_cluster_needs_no_address(
    tmp_path, capfd, addresses, behind, is_kept
):
    """Beside a [connection], that is the unnamed cluster."""
    meet(tmp_path, capfd, behind)
    with open_incident(tmp_path, capfd) as incident:
        table = '[[lock]]\nname = "/l/job"\ncluster = ""\nmax_hold = "2s"\n'
        Path("lockdoctor.toml").write_text(ADDRESSES[addresses].replace("a:", "x:") + table)
        incident.lock("/l/job")

        incident.run("revoke -p /l/ --yes --endpoints a:2379")

    assert bool(incident.cluster.lease_ids) is is_kept


@pytest.mark.parametrize("flags", ["", "--endpoints b:2379", "--cluster a"])
def test_address_that_led_to_another_cluster_stays_doubted(tmp_path, capfd, flags):
    """Further runs there do not settle it, and neither does a second address of the new cluster."""
    meet(tmp_path, capfd, "another")
    with open_incident(tmp_path, capfd) as incident:
        addresses = ADDRESSES["connection"] + ADDRESSES["one cluster"]
        Path("lockdoctor.toml").write_text(LIMITS + addresses)
        incident.lock("/l/table")
        incident.run("check")

        incident.run(f"revoke /l/table --yes {flags}")

    assert incident.cluster.lease_ids


def test_write_that_reads_no_keys_also_doubts_a_reused_address(tmp_path, capfd):
    meet(tmp_path, capfd, "another")
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text('max_idle_session = "2s"\n' + ADDRESSES["connection"])
        incident.cluster.session(15)

        screen = unwrapped(incident.run("revoke --sessions --yes"))

    assert incident.cluster.lease_ids
    assert "another cluster ID" in screen


@pytest.mark.parametrize("behind", ["same", "another"])
def test_commands_on_a_page_do_not_name_a_doubted_file(tmp_path, capfd, behind):
    meet(tmp_path, capfd, behind)
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(LIMITS + ADDRESSES["connection"])
        incident.lock("/l/table")

        incident.run("scan --html page.html")
        page = Path("page.html").read_text()

    assert ">revoke<" in page
    assert ("--config" in page) == (behind == "same")
