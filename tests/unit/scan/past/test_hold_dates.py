"""A first scan dates a mutex by the checks that ran on another prefix."""

import re

import pytest

from tests.support.commands.incident import keys_of

LOCK = "/jobs/export"


def check_elsewhere(incident):
    """Run a check of another prefix at a new revision, and let ten minutes pass."""
    incident.cluster.put(b"/other/counter")
    incident.run("check /other/")
    incident.cluster.clock.advance(600)


def held_minutes(incident):
    held = re.search(r" (\d+)m(\d+s)?\+", incident.run("list /jobs/"))
    return int(held[1]) if held else 0


@pytest.mark.parametrize("checks_before", range(4))
@pytest.mark.parametrize("event", ["lock", "handover", "compaction"])
def test_hold_counts_from_the_first_readable_revision_that_shows_it(incident, event, checks_before):
    first = incident.lock(LOCK) if event != "lock" else None
    if event == "handover":
        incident.lock(LOCK)
    for _ in range(checks_before):
        check_elsewhere(incident)
    if event == "lock":
        incident.lock(LOCK)
    elif event == "handover":
        incident.unlock(LOCK, first)
    else:
        incident.cluster.put(b"/other/counter")
        incident.cluster.compact()
    for _ in range(3 - checks_before):
        check_elsewhere(incident)

    assert held_minutes(incident) == 10 * (3 - checks_before)


@pytest.mark.parametrize(("started_after_s", "minutes"), [(-300, 10), (300, 0)])
def test_run_from_before_the_member_started_dates_nothing(incident, started_after_s, minutes):
    started_ms = int((incident.cluster.now + started_after_s) * 1000) % (1 << 40)
    incident.lock(LOCK, incident.cluster.grant(3600, 1 << 48 | started_ms << 8))
    check_elsewhere(incident)

    assert held_minutes(incident) == minutes


@pytest.mark.parametrize("is_scanned", [False, True])
def test_revoke_goes_by_the_date_only_after_a_scan_has_reported_it(incident, is_scanned):
    incident.lock(LOCK)
    check_elsewhere(incident)
    if is_scanned:
        (finding,) = incident.json("scan /jobs/ --max-hold 5m")["findings"]
        assert finding["verdict"] == "leaked-lock"
        incident.cluster.compact()

    incident.run("revoke --prefix /jobs/ --max-hold 5m --yes")

    assert (keys_of(incident) == {"/other/counter"}) is is_scanned
