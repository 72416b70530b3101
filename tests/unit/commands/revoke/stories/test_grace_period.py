"""A worker holds /v/orders and waits for the leaked /v/stock. Once unblocked, it may finish."""

import re
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.scan.keys.outside_queues import MAX_KEYS
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.fakes import cluster as fakes

LIMIT_S = 600
CONFIG = f'[[prefix]]\nprefix = "/v/"\nkind = "lock"\nmax_hold = "{LIMIT_S}s"\n'
SCRIPT = "revoke -p /v/ --how release --yes"
CAUTION = "Its session recently waited for another lock"


@pytest.fixture
def incident(incident, monkeypatch):
    monkeypatch.setattr(fakes, "POLL_S", 0.25)
    Path("lockdoctor.toml").write_text(CONFIG)
    return incident


def check_after(incident, seconds, flags=""):
    incident.cluster.clock.advance(seconds)
    return incident.run(f"check {flags}")


def block_worker(incident):
    """Return the leases of the leak and the worker, once a check has seen both over the limit."""
    leak = incident.lock("/v/stock")
    worker = incident.lock("/v/stock", incident.lock("/v/orders"))
    incident.run("check")
    check_after(incident, LIMIT_S + 1)
    return leak, worker


def unblock_worker(incident):
    """Free the leak, and return the lease of the worker, which then has only /v/orders."""
    leak, worker = block_worker(incident)
    incident.cluster.revoke(leak)
    incident.unlock("/v/stock", worker)
    return worker


def is_freed_by(incident, command=SCRIPT):
    incident.run(command)
    return not any(key.startswith("/v/orders/") for key in keys_of(incident))


def test_second_script_leaves_the_worker_that_the_first_unblocked(incident):
    _, worker = block_worker(incident)
    incident.run(SCRIPT)

    screen = incident.run(SCRIPT)

    assert keys_of(incident) == {f"/v/orders/{worker:x}", f"/v/stock/{worker:x}"}
    assert (incident.status, revoke_steps(screen)) == (0, [])
    assert "grace period" in unwrapped(screen)
    assert "Nothing to revoke." in screen  # the selection is not the reason


def test_period_lasts_one_limit_from_the_first_run_without_the_wait(incident):
    unblock_worker(incident)
    check_after(incident, 2 * LIMIT_S)

    incident.cluster.clock.advance(LIMIT_S - 30)
    assert not is_freed_by(incident)
    incident.cluster.clock.advance(30)
    assert is_freed_by(incident)


def test_later_wait_does_not_restart_the_period(incident):
    worker = unblock_worker(incident)
    check_after(incident, LIMIT_S / 2)  # too late for an early period
    other = incident.lock("/v/stock")
    incident.lock("/v/stock", worker)
    incident.run("check")
    check_after(incident, LIMIT_S + 1)
    incident.cluster.revoke(other)

    assert is_freed_by(incident)


def test_used_up_period_of_another_hold_does_not_cost_a_worker_its_second(incident):
    cluster, other = incident.cluster, incident.lock("/v/other")
    incident.run("check")
    check_after(incident, 2 * LIMIT_S)
    worker = incident.lock("/v/orders")
    # The first wait is early for the worker, and late for the other hold.
    for awaited in ("/v/stock", "/v/mail"):
        job = incident.lock(awaited)
        for session in (worker, other):
            incident.lock(awaited, session)
        incident.run("check")
        check_after(incident, 60)
        cluster.revoke(job)
        for session in (worker, other):
            incident.unlock(awaited, session)
        incident.run("check")
        cluster.clock.advance(LIMIT_S - 30)

    incident.run(SCRIPT)

    assert keys_of(incident) == {f"/v/orders/{worker:x}"}


def test_run_that_does_not_read_the_blocker_does_not_use_up_the_period(incident):
    block_worker(incident)
    incident.run("check /v/orders/")
    incident.cluster.clock.advance(LIMIT_S + 1)
    incident.run(SCRIPT)

    assert not is_freed_by(incident)


def test_period_of_a_lock_with_a_cached_verdict_begins_on_time(incident):
    worker = incident.lock("/v/orders")
    incident.run("check")
    check_after(incident, 30)
    leak = incident.lock("/v/stock")
    incident.lock("/v/stock", worker)
    incident.run("scan")
    incident.cluster.clock.advance(30)
    incident.run("scan")
    incident.cluster.revoke(leak)
    incident.unlock("/v/stock", worker)
    check_after(incident, 60)

    incident.cluster.clock.advance(LIMIT_S - 30)
    assert not is_freed_by(incident)
    incident.cluster.clock.advance(30)
    assert is_freed_by(incident)


def test_follow_up_that_sees_a_wait_for_a_busy_lock_gives_no_period(incident):
    session = incident.lock("/v/orders")
    incident.run("check")
    check_after(incident, LIMIT_S + 1)
    incident.run("scan")
    job = incident.lock("/v/stock")
    incident.lock("/v/stock", session)
    incident.run("scan --all --window 0")
    incident.cluster.revoke(job)

    assert is_freed_by(incident)


def test_survivor_of_a_deadlock_gets_a_period(incident):
    worker, other = incident.lock("/v/orders"), incident.lock("/v/stock")
    incident.lock("/v/stock", worker)
    incident.lock("/v/orders", other)
    incident.run("check")
    check_after(incident, LIMIT_S + 1)
    incident.cluster.revoke(other)

    assert not is_freed_by(incident)


def test_deadlock_during_the_period_is_still_broken(incident):
    worker = unblock_worker(incident)
    incident.run("check")
    other = incident.lock("/v/stock")
    incident.lock("/v/stock", worker)
    incident.lock("/v/orders", other)

    assert revoke_steps(incident.run("scan"))
    assert CAUTION not in unwrapped(incident.run("revoke /v/orders --dry-run"))


def test_remedy_in_json_is_not_to_revoke(incident):
    unblock_worker(incident)

    (finding,) = incident.json("scan")["findings"]

    assert "revoke" not in finding["remedy"]


def test_named_lock_gets_only_a_caution(incident):
    unblock_worker(incident)

    assert CAUTION in unwrapped(incident.run("revoke /v/orders", typed="\n"))
    assert is_freed_by(incident, "revoke /v/orders --yes")


@pytest.mark.parametrize(
    "command",
    ["revoke /v/orders", "revoke /v/orders --dry-run", "revoke -p /v/ --whole-prefix"],
)
def test_plan_suggests_yes_only_after_the_period(incident, command):
    worker = unblock_worker(incident)
    if "--dry-run" in command:  # which mentions --yes only for a shared session
        incident.cluster.put(b"/cache/1", b"data", worker)

    during = incident.run(command)
    incident.cluster.clock.advance(LIMIT_S + 1)

    assert CAUTION in unwrapped(during)
    assert "--yes" not in during
    assert "--yes" in incident.run(command)


def test_plan_does_not_suggest_yes_for_a_worker_that_still_waits(incident):
    block_worker(incident)

    screen = unwrapped(incident.run("revoke /v/orders --how release"))

    assert "the holder may only be waiting" in screen
    assert "--yes" not in screen


def test_plan_does_not_suggest_yes_for_a_suspect_in_its_period(incident):
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/v/"\n')
    unblock_worker(incident)

    screen = unwrapped(incident.run("revoke /v/orders"))

    assert CAUTION in screen
    assert "--yes" not in screen


@pytest.mark.parametrize("command", ["scan", "scan --all", "show /v/orders", "check --changes"])
def test_report_keeps_the_status_and_makes_its_step_conditional(incident, command):
    unblock_worker(incident)
    incident.lock("/v/orders")

    screen = incident.run(command)

    assert "leaked" in screen.replace("has leaked", "")
    assert "recently waited for another lock" in unwrapped(screen)
    assert re.search("If it has leaked.*lockdoctor revoke /v/orders", screen)
    incident.cluster.clock.advance(LIMIT_S)
    assert "If it has leaked" not in incident.run("scan")


@pytest.mark.parametrize("flags", ["", "--source ."])
def test_report_with_several_findings_says_which_hold_has_waited(incident, flags):
    Path("main.go").write_text("package main\n")
    incident.lock("/v/mail")
    unblock_worker(incident)

    screen = incident.run(f"scan {flags} --html report.html")

    page = re.sub("<[^>]*>", "", Path("report.html").read_text())
    assert revoke_steps(screen) == ["lockdoctor revoke --prefix /v/"]
    assert re.search(rf"v/orders .*\n  .*{CAUTION}", screen)
    assert "lockdoctor revoke /v/orders" in page


@pytest.mark.parametrize("position", [0, 3])
def test_step_for_a_family_does_not_free_the_hold_in_its_period_unasked(incident, position):
    names = [f"/v/job/{1000 + number}" for number in range(4)]
    leases = [incident.lock(name) for name in names]
    leak = incident.lock("/v/stock")
    incident.lock("/v/stock", leases[position])
    incident.run("check")
    check_after(incident, LIMIT_S + 1)
    incident.cluster.revoke(leak)
    incident.unlock("/v/stock", leases[position])

    (step,) = revoke_steps(incident.run("scan"))
    incident.run(f"{step} --yes")

    assert keys_of(incident) == {f"{names[position]}/{leases[position]:x}"}


SHORT_LIMIT_S = 40
FIRST_RUN = f"revoke -p /v/ --max-hold {SHORT_LIMIT_S}s --how release --yes"
AWAITED = pytest.mark.parametrize("awaited", ["/v/stock", "/outside/stock"])


def wait_during_run(incident, awaited, wait_s):
    """Queue the holder of /v/orders for another lock, which it acquires after `wait_s`."""
    cluster, job = incident.cluster, incident.lock(awaited)
    worker = incident.lock(awaited, incident.lock("/v/orders"))
    cluster.at(cluster.now + wait_s - 3, lambda: cluster.put(b"/other"))  # the watch lags behind
    cluster.at(cluster.now + wait_s, lambda: cluster.revoke(job))
    cluster.at(cluster.now + wait_s + 1, lambda: incident.unlock(awaited, worker))
    return worker


@AWAITED
def test_wait_that_ends_during_the_first_run_earns_one_period(incident, awaited):
    wait_during_run(incident, awaited, wait_s=33)

    assert not is_freed_by(incident, FIRST_RUN)
    incident.cluster.clock.advance(SHORT_LIMIT_S - 20)
    assert not is_freed_by(incident, FIRST_RUN)
    incident.cluster.clock.advance(20)
    assert is_freed_by(incident, FIRST_RUN)


@AWAITED
def test_wait_is_remembered_after_a_later_look_finds_it_over(incident, awaited):
    """The run looks after 30s and 60s, and the hold passes its limit after 70s."""
    wait_during_run(incident, awaited, wait_s=33)

    assert not is_freed_by(incident, "revoke -p /v/ --max-hold 70s --window 2m --how release --yes")


@AWAITED
def test_wait_during_the_run_spares_only_the_worker_among_identical_holds(incident, awaited):
    incident.lock("/v/mail")
    worker = wait_during_run(incident, awaited, wait_s=33)
    incident.lock("/v/sync")

    incident.run(f"{FIRST_RUN} --no-history")

    assert keys_of(incident) == {f"/v/orders/{worker:x}", "/other"}


def test_wait_during_the_run_spares_more_workers_than_a_check_looks_up(incident):
    cluster, job = incident.cluster, incident.lock("/outside/stock")
    workers = [incident.lock(f"/v/orders-{number}") for number in range(MAX_KEYS + 2)]
    for worker in workers:
        incident.lock("/outside/stock", worker)
        cluster.at(cluster.now + 34, partial(incident.unlock, "/outside/stock", worker))
    cluster.at(cluster.now + 33, lambda: cluster.revoke(job))

    incident.run(f"{FIRST_RUN} --max 100")

    assert len(keys_of(incident)) == len(workers)


@AWAITED
def test_wait_that_ends_too_soon_to_count_earns_no_period(incident, awaited):
    wait_during_run(incident, awaited, wait_s=27)

    assert is_freed_by(incident, FIRST_RUN)


@AWAITED
def test_wait_that_begins_late_in_a_long_run_earns_a_period(incident, awaited):
    cluster, job, worker = incident.cluster, incident.lock(awaited), incident.lock("/v/orders")
    cluster.at(cluster.now + 40, lambda: incident.lock(awaited, worker))
    cluster.at(cluster.now + 75, lambda: cluster.revoke(job))

    assert not is_freed_by(incident, "revoke -p /v/ --max-hold 80s --window 2m --how release --yes")


@pytest.mark.parametrize("start_s", [4, 17, 31])
def test_wait_of_over_a_minute_for_a_scanned_lock_counts_whenever_it_begins(incident, start_s):
    cluster, worker = incident.cluster, incident.lock("/v/orders")
    job, wait_s = cluster.session(15), 61
    for session in (job, worker):
        cluster.at(cluster.now + start_s, partial(incident.lock, "/v/stock", session))
        cluster.at(cluster.now + start_s + wait_s, partial(incident.unlock, "/v/stock", session))

    assert not is_freed_by(incident, "revoke -p /v/ --max-hold 2m --window 3m --how release --yes")


@AWAITED
def test_leak_whose_session_keeps_queuing_for_a_busy_lock_is_freed(incident, awaited):
    cluster, session = incident.cluster, incident.lock("/v/orders")

    def queue_behind_a_short_job():
        job = incident.lock(awaited)
        incident.lock(awaited, session)
        cluster.at(cluster.now + 3, lambda: cluster.revoke(job))
        cluster.at(cluster.now + 3.5, lambda: incident.unlock(awaited, session))
        cluster.at(cluster.now + 4, queue_behind_a_short_job)

    queue_behind_a_short_job()

    assert is_freed_by(incident, FIRST_RUN)
