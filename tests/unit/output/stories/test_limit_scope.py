"""A --kind or a limit stays with the keys that it was given for, in every printed step."""

import re

import pytest

from tests.support.commands.incident import open_incident, revoke_steps

JOB, REGISTRATION = "/jobs/nightly", "/services/web-1"
GUESS = "--kind lock --max-hold 5s"


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as opened:
        for key in (JOB, REGISTRATION):
            opened.cluster.put(key.encode(), b"worker-1", opened.cluster.session(15))
        yield opened


def scans(screen):
    return re.findall(r"lockdoctor (scan .*)", screen)


@pytest.mark.parametrize("first", ["scan --all-keys", "scan /jobs/", "scan /jobs/ --max-hold 1h"])
def test_check_of_the_result_repeats_the_last_scan_as_it_was(incident, first):
    incident.run(first)
    (step,) = revoke_steps(incident.run(f"show {JOB} {GUESS}"))

    screen = incident.run(step, f"{JOB}\n")

    assert incident.cluster.key_names == {REGISTRATION.encode()}
    assert scans(screen) == [first]


@pytest.mark.parametrize(
    ("first", "step"),
    [
        ("scan --all-keys", "scan --all-keys"),
        ("scan /jobs/", f"scan /jobs/ {GUESS}"),
    ],
)
def test_flags_for_a_prefix_reach_no_wider_scan(incident, first, step):
    incident.run(first)

    assert scans(incident.run(f"revoke --prefix /jobs/ {GUESS} --yes")) == [step]


def test_flags_for_a_lock_do_not_reach_the_prefix_that_it_turns_out_to_be(incident):
    assert "`lockdoctor revoke --prefix /jobs/`" in incident.run(f"revoke /jobs {GUESS}")


def test_flags_for_a_key_reach_no_scan_of_its_prefix(incident):
    screen = incident.run(f"revoke --prefix /jobs/ --lock-key {JOB} {GUESS} --yes")

    assert scans(screen) == ["scan /jobs/"]


def test_flags_for_an_empty_prefix_reach_no_other_locks(incident):
    assert scans(incident.run(f"scan /gone/ {GUESS}")) == ["scan /"]
