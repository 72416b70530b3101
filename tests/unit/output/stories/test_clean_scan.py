"""A scan that finds nothing wrong names no process, and has no steps."""

from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import SeenReplies, SessionState
from tests.support.commands.incident import put
from tests.support.fakes.host import FakeHost

BY_NAME = '[[lock]]\nname = "/l/bins/12"\nmax_hold = "2d"\n'
BY_PATTERN = '[[lock]]\npattern = "/l/crates/*"\nmax_hold = "1h"\n'
JOBS = ("/l/bins/12", "/l/crates/1", "/l/crates/2", "/l/crates/3")


@pytest.fixture
def host(incident, monkeypatch):
    """Four running jobs, a busy lock, a pool and eight keys of unknown kind."""
    cluster, host = incident.cluster, FakeHost(monkeypatch)
    Path("lockdoctor.toml").write_text(BY_NAME + BY_PATTERN)
    leases = [incident.lock(name) for name in JOBS]
    host.keep_alive(400, leases[1:], SessionState.KEPT)
    host.keep_alive(401, [])
    host.change(401, program="python3", is_go=False, replies=SeenReplies(new=frozenset(leases[:1])))
    host.keep_alive(402, [cluster.session(15) for _ in range(12)], SessionState.KEPT)
    put(incident, *(f"/l/things/k{number}" for number in range(8)))
    session = cluster.session(15)
    for second in range(1, 60):
        cluster.at(cluster.now + second, partial(incident.job, "/l/crates/busy", session))
    return host


@pytest.mark.usefixtures("host")
def test_clean_scan_counts_jobs_and_other_keys_and_names_no_process(incident):
    screen = incident.run("scan /l/ --local")

    verdict, jobs, keys = screen.splitlines()[:3]
    assert verdict.startswith("No problems in 5 locks. ")
    assert jobs.startswith("4 declared jobs are running")
    assert keys.startswith("8 leased keys may be")
    assert [word for word in ("pid", "lockdoctor ", "py-spy") if word in screen] == []


@pytest.mark.usefixtures("host")
def test_all_lists_the_other_keys_and_the_holders(incident):
    screen = incident.run("scan /l/ --local --all")

    assert ("/l/things/k7" in screen, "pid 400" in screen) == (True, True)
    assert "--kind lock" in screen


@pytest.mark.parametrize(
    ("fact", "is_shown"), [(HolderFact.MUTEX_DROPPED, True), (HolderFact.RAN, False)]
)
def test_declared_job_that_looks_leaked_still_shows_its_fact(incident, host, fact, is_shown):
    host.set_holder_state("/l/crates/2", HolderState(fact=fact))

    screen = incident.run("scan /l/ --local")

    assert ("/l/crates/2: " in screen, incident.status) == (is_shown, 0)


def test_clean_scan_says_which_process_it_could_not_read(incident, host):
    host.change(402, why_unread="some of its memory is swapped out")

    assert "swapped out" in incident.run("scan /l/ --local")


@pytest.mark.usefixtures("host")
def test_holds_under_the_limit_of_a_flag_are_no_declared_jobs(incident):
    Path("lockdoctor.toml").unlink()

    screen = incident.run("scan /l/ --max-hold 1h")

    assert ("apart from 4" in screen, "declared" in screen) == (True, False)
    assert "Scan again after" in screen


def test_limit_for_a_pattern_alone_is_no_all_clear(incident):
    Path("lockdoctor.toml").write_text(BY_PATTERN)
    incident.lock("/l/crates/1")

    screen = incident.run("scan /l/")

    assert ("No problems" in screen, "again after" in screen) == (False, True)
