"""A scan that only shows more of the last one answers at once, and leaves nothing out."""

import uuid

import pytest

from tests.support.commands.incident import unwrapped


@pytest.fixture(autouse=True)
def _leak(incident):
    incident.lock("/locks/leak", incident.cluster.session(60))


def waits(incident, line):
    incident.run(line)
    assert incident.status == 1
    return incident.took_s > 3


@pytest.mark.parametrize("flag", ["--all", "--details", "--leases", "--html page.html"])
def test_added_flag_spares_the_wait_but_a_repetition_does_not(incident, flag):
    lines = ["scan", f"scan {flag}", f"scan {flag}", "scan"]

    assert [waits(incident, line) for line in lines] == [True, False, True, True]


@pytest.mark.parametrize("rest", ["--window 30s", "--all-keys --json", "/locks/"])
def test_window_script_or_other_prefix_samples_again(incident, rest):
    incident.run("scan")

    assert waits(incident, f"scan --all {rest}")


def test_lock_that_was_active_is_still_named(incident):
    cluster = incident.cluster
    cluster.at(cluster.now + 5, lambda: incident.job("/locks/busy", cluster.session(15)))
    incident.run("scan")

    for line in ("scan --all", "scan --details"):
        assert "free now: /locks/busy." in unwrapped(incident.run(line))


def test_finding_that_only_a_watch_can_see_is_sampled_for_again(incident):
    cluster = incident.cluster
    lease = incident.lock("/locks/lost")
    cluster.at(cluster.now + 12, lambda: cluster.stop_renewing(lease))
    assert len(incident.json("scan --all-keys")["findings"]) == 2

    assert waits(incident, "scan --all")


@pytest.mark.parametrize("ttl_s", [60, 3600])
def test_python_locks_and_their_leftover_leases_add_no_wait(incident, ttl_s):
    cluster, value = incident.cluster, uuid.UUID("5f0c2a3e-9b1d-11ee-8c90-0242ac120002").bytes

    def take_turn(key, again_s):
        cluster.put(key, value, cluster.grant(ttl_s))
        cluster.at(cluster.now + 0.2, lambda: cluster.delete(key))
        cluster.at(cluster.now + again_s, lambda: take_turn(key, again_s))

    cluster.put(b"/locks/report-1", value, cluster.grant(3600))
    take_turn(b"/locks/report-2", 1.3)
    cluster.clock.advance(70)
    cluster.put(b"/locks/export", value, cluster.grant(ttl_s))
    cluster.at(cluster.now + 5, lambda: cluster.delete(b"/locks/export"))
    incident.run("scan")

    screen = unwrapped(incident.run("scan --all"))

    assert incident.took_s < 4
    assert "/locks/export" in screen
    assert ("/locks/export (long-ttl)" in screen) is (ttl_s == 3600)
