"""A script that reads only /pay/ spares a holder that waits for a lock under /stock/."""

from pathlib import Path

import pytest

SCRIPT = "revoke -p /pay/ --max-hold 10m --how release --yes"
BY_NAME = "revoke /pay/orders -p /pay/ --max-hold 10m --how release --yes"
TREAT = "check --treat --config treat.toml"
TREAT_CONFIG = """
[[prefix]]
prefix = "/pay/"
kind = "lock"
max_hold = "10m"
treat = "release"
treat_min_held = "10m"
treat_min_runs = 2
"""


@pytest.fixture(autouse=True)
def incident(incident):
    Path("treat.toml").write_text(TREAT_CONFIG)
    return incident


@pytest.fixture
def worker(incident):
    """A session that holds /pay/orders, which has a waiter."""
    session = incident.lock("/pay/orders")
    incident.lock("/pay/orders")
    return session


def run_checks(incident, count=4):
    """Run cron's checks. Four of them take a hold past its limit."""
    for _ in range(count):
        incident.run("check --config treat.toml")
        incident.cluster.clock.advance(290)


def is_freed(incident, worker, command=SCRIPT):
    incident.run(command)
    return b"/pay/orders/%x" % worker not in incident.cluster.key_names


@pytest.mark.parametrize("command", [BY_NAME, TREAT])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_holder_behind_a_stuck_hold_is_spared(incident, worker, command, is_compacted):
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    if is_compacted:
        incident.cluster.put(b"/other", b"")
        incident.cluster.compact()

    assert not is_freed(incident, worker, command)
    assert "for /stock/eu" in incident.run("check --config treat.toml")


@pytest.mark.parametrize("has_lasted", [True, False])
def test_wait_in_a_moving_queue_counts_only_if_it_has_lasted(incident, worker, has_lasted):
    ahead = [incident.lock("/stock/eu") for _ in range(5)]
    if has_lasted:
        incident.lock("/stock/eu", worker)
    for session in ahead[:-1]:
        run_checks(incident, 1)
        incident.unlock("/stock/eu", session)
    if not has_lasted:
        incident.lock("/stock/eu", worker)

    assert is_freed(incident, worker, TREAT) != has_lasted


def test_grace_period_follows_a_wait_behind_a_hold_that_the_last_check_saw(incident, worker):
    run_checks(incident)
    leak = incident.lock("/stock/eu")
    run_checks(incident)
    incident.lock("/stock/eu", worker)
    assert not is_freed(incident, worker, TREAT)

    incident.cluster.revoke(leak)

    assert not is_freed(incident, worker)


@pytest.mark.parametrize("command", [SCRIPT, BY_NAME, TREAT])
def test_session_that_holds_the_other_lock_is_freed(incident, worker, command):
    incident.lock("/stock/eu", worker)
    incident.lock("/stock/eu")
    run_checks(incident)

    assert is_freed(incident, worker, command)


def test_standby_of_a_declared_election_is_freed(incident, worker):
    election = '[[lock]]\nname = "/stock/eu"\nkind = "election"\n'
    Path("treat.toml").write_text(TREAT_CONFIG + election)
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)

    assert is_freed(incident, worker, TREAT)


def queue_workers(incident, count):
    incident.lock("/stock/eu")
    for number in range(count):
        incident.lock("/stock/eu", incident.lock(f"/pay/{number}"))


def test_script_looks_up_every_holder(incident):
    queue_workers(incident, 51)
    keys = set(incident.cluster.key_names)
    incident.lock("/pay/leaked")
    incident.run("check /pay/")
    incident.cluster.clock.advance(900)

    incident.run(f"{SCRIPT} --max 100")

    assert incident.cluster.key_names == keys


def test_scan_looks_up_the_first_fifty_holders(incident):
    queue_workers(incident, 51)

    locks = incident.json("scan /pay/")["locks"]

    assert sum("holder-waits" in str(lock["verdicts"]) for lock in locks) == 50
