"""A scan gives the likeliest locks of unknown kind a row, and lists the other leased keys."""

import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.output.messages.unclassified import fold_directories
from tests.support.commands.incident import put, revoke_steps, unwrapped

STUCK = ["mailer/digest", "/pricing/running/eu"]
SERVICES = [f"/services/web-{number}" for number in range(5)]


def rows_of(screen):
    """Return the words of each row of the list."""
    _, *rows = screen.partition("Not judged, ")[2].partition("\n\n")[0].splitlines()
    return [row.split() for row in rows]


def table_keys(screen):
    """Return the names in the table of locks whose status is unknown."""
    return re.findall(r"^(\S+) +unknown ", screen.partition("LOCK  ")[2], re.MULTILINE)


def test_bare_scan_leads_to_a_stuck_key_and_frees_it(incident):
    put(incident, *SERVICES, *STUCK)
    incident.run("scan --all-keys")
    incident.cluster.clock.advance(3 * 3600 + 10)

    screen = incident.run("scan --all-keys")

    assert table_keys(screen) == STUCK
    assert screen.count(" 3h") == len(STUCK)
    assert rows_of(screen) == [["/services/*", "5", "keys"]]
    assert (incident.status, incident.took_s < 5) == (0, True)  # one keepalive period
    (show,) = re.findall("lockdoctor .*", screen)
    (revoke,) = revoke_steps(incident.run(show))
    incident.run(revoke, "mailer/digest\n")
    assert {key.decode() for key in incident.cluster.key_names} == {*SERVICES, STUCK[1]}


@pytest.mark.parametrize("lock_count", [1, 2, 3])
def test_findings_still_fit_on_one_screen_with_the_names(incident, lock_count):
    put(incident, *SERVICES, *STUCK)
    for name in ("/a/orders", "/a/invoices", "/a/stock")[:lock_count]:
        incident.lock(name), incident.lock(name)

    screen = incident.run("scan --all-keys")

    assert len(screen.splitlines()) < 24
    assert screen.count("  blocking  ") == lock_count
    assert all(key in unwrapped(screen) for key in STUCK)


def test_all_lists_every_key(incident):
    put(incident, *SERVICES, *STUCK)

    screen = incident.run("scan --all-keys --all")

    assert [*table_keys(screen), *(row[0] for row in rows_of(screen))] == [*STUCK, *SERVICES]


def test_lone_key_precedes_the_lone_instances_of_many_services(incident):
    put(incident, *(f"/app/services/s{number}/1" for number in range(9)), "/app/jobs/nightly")

    screen = incident.run("scan --all-keys")

    assert table_keys(screen) == ["/app/jobs/nightly"]
    assert rows_of(screen)[-1] == ["/app/services/*", "4", "keys"]


def test_oldest_keys_are_named_if_no_directory_is_small(incident):
    put(incident, *(f"/jobs/{number}" for number in range(9, 0, -1)))

    screen = incident.run("scan --all-keys")

    assert table_keys(screen) == ["/jobs/9", "/jobs/8", "/jobs/7"]
    assert [row[0] for row in rows_of(screen)] == ["/jobs/6", "/jobs/5", "/jobs/4", "/jobs/*"]


@pytest.mark.parametrize("line", ["scan --all-keys", "scan rx/", "show rx/manifest"])
def test_source_answers_for_a_key_of_unknown_kind_and_changes_no_status(incident, line):
    put(incident, "rx/manifest", *SERVICES, value="")
    Path("app.js").write_text('client.lock("rx/manifest");\nclient.put("/services/" + id);\n')
    incident.run(line)
    status = incident.status

    screen = incident.run(f"{line} --source app.js")

    assert re.findall(r"Code: +(\S+)", screen) == ["app.js:1"]
    assert incident.status == status


def test_step_is_for_a_key_that_is_not_named_like_a_leader(incident):
    put(incident, "/a/leader", "/b/job")

    steps = re.findall("lockdoctor .*", incident.run("scan --all-keys"))

    assert steps == ["lockdoctor show /b/job --kind lock"]


@given(st.sets(st.text("ab/", max_size=7), min_size=1), st.integers(2, 6))
def test_folding_loses_no_key_and_keeps_to_its_rows(directories, max_rows):
    counts = {f"{name}/".encode(): len(name) + 1 for name in directories}

    rows = fold_directories(counts, max_rows)

    assert len(rows) <= max_rows
    assert sum(key_count for _, key_count in rows) == sum(counts.values())


@pytest.mark.parametrize("line", ["scan --all-keys", "scan pay/"])
@pytest.mark.parametrize(("directory", "value"), [("instances", "up"), ("api", "192.0.2.7:80")])
def test_no_step_proposes_a_registration_as_a_lock(incident, line, directory, value):
    put(incident, *(f"pay/{directory}/api-{number}" for number in range(4)), value=value)
    assert re.findall("lockdoctor .*", incident.run(line)) == []

    put(incident, *(f"pay/run/{number}" for number in range(7)))
    assert re.findall("lockdoctor .*", incident.run(line)) == [
        "lockdoctor show pay/run/0 --kind lock"
    ]
