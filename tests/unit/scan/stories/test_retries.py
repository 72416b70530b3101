"""A session that retries a lock waits: scripts spare its locks, but it is in no deadlock."""

import re
from functools import partial
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

TRY_LOCK_S = 0.01


def retry(incident, name, session, *, timeout_s=5.0, pause_s=0.01, times=1000):
    """Queue for a lock again and again."""
    cluster = incident.cluster
    incident.lock(name, session)
    cluster.at(cluster.now + timeout_s, partial(incident.unlock, name, session))
    if times > 1:
        timing = {"timeout_s": timeout_s, "pause_s": pause_s, "times": times - 1}
        again = partial(retry, incident, name, session, **timing)
        cluster.at(cluster.now + timeout_s + pause_s, again)


def cross(incident, **timing):
    """Let two sessions each hold a lock, and retry the other's."""
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    retry(incident, "/l/b", first, **timing)
    retry(incident, "/l/a", second, **timing)
    return {f"/l/a/{first:x}", f"/l/b/{second:x}"}


@pytest.mark.parametrize("has_waiter", [False, True])
@pytest.mark.parametrize(("timeout_s", "pause_s"), [(5, 0.01), (5, 3), (5, 600), (TRY_LOCK_S, 2)])
def test_worker_that_retries_a_leaked_lock_keeps_its_own(incident, timeout_s, pause_s, has_waiter):
    leaker, worker = incident.lock("/l/stock"), incident.lock("/l/orders")
    if has_waiter:
        incident.lock("/l/orders")
    retry(incident, "/l/stock", worker, timeout_s=timeout_s, pause_s=pause_s)
    incident.cluster.clock.advance(6)

    screen = incident.run("scan /l/ --max-hold 10s")
    (step,) = revoke_steps(screen)
    incident.run(f"{step} --yes --how release --no-history")

    assert re.search(r"l/orders .*\n  Its session .* for /l/stock", screen)
    assert f"/l/orders/{worker:x}" in keys_of(incident)
    assert f"/l/stock/{leaker:x}" not in keys_of(incident)


def poll_a_job(incident):
    """Let a session leak /l/orders, and poll /l/nightly, whose job is within its own limit."""
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/l/nightly"\nmax_hold = "1h"\n')
    leaker, job = incident.lock("/l/orders"), incident.lock("/l/nightly")
    retry(incident, "/l/nightly", leaker, timeout_s=TRY_LOCK_S, pause_s=2)
    return leaker, job


@pytest.mark.parametrize("line", ["scan /l/", "revoke -p /l/ --yes"])
def test_leaker_that_polls_a_running_job_is_freed_by_name_and_the_job_never(incident, line):
    leaker, job = poll_a_job(incident)

    step, *for_the_job = revoke_steps(incident.run(f"{line} --max-hold 35s", typed="\n"))
    # The job's age is not known, so a script leaves it to a prompt.
    assert [it.split()[2] for it in for_the_job] == ["--prefix"] * ("--yes" in line)
    assert step.split()[2] == ("--prefix" if line.startswith("scan") else "/l/orders")
    assert f"/l/orders/{leaker:x}" in keys_of(incident)

    screen = incident.run(step, typed="/l/orders\n")
    assert "for /l/nightly" in unwrapped(screen) or "--prefix" not in step  # else it is not read
    assert keys_of(incident) - {f"/l/nightly/{leaker:x}"} == {f"/l/nightly/{job:x}"}


def test_victim_among_many_equal_leaks_keeps_its_lock(incident):
    """Equal locks share one analysis, which must not hide an attempt from before the run."""
    holders = [incident.lock(f"/l/orders/{number}") for number in range(10, 30)]
    incident.lock("/l/stock")
    retry(incident, "/l/stock", holders[10], times=1)
    incident.run("check /l/")
    incident.cluster.clock.advance(6)

    incident.run("revoke -p /l/ --max-hold 35s --max 30 --how release --yes")

    assert keys_of(incident) == {f"/l/orders/20/{holders[10]:x}"}


def test_attempt_that_only_the_history_knows_protects_except_by_name_with_how(incident):
    incident.lock("/l/stock")
    retry(incident, "/l/stock", incident.lock("/l/orders"), times=1)
    incident.run("check /l/")
    incident.cluster.clock.advance(60)
    incident.cluster.compact()
    line = "revoke --prefix /l/ --max-hold 10s --dry-run"

    by_prefix, by_name = (
        incident.json(line + name)["plan"] for name in ("", " /l/orders --how release")
    )

    assert [refusal["lock"] for refusal in by_prefix["refused"]] == ["/l/orders"]
    assert (len(by_name["targets"]), by_name["refused"]) == (1, [])


def test_attempt_behind_an_earlier_hold_protects_nothing(incident):
    earlier = incident.lock("/l/stock")
    retry(incident, "/l/stock", incident.lock("/l/orders"), timeout_s=2, times=1)
    incident.run("check /l/")
    incident.cluster.clock.advance(3)
    incident.unlock("/l/stock", earlier)
    incident.lock("/l/stock")
    incident.lock("/l/stock")
    incident.run("check /l/")

    plan = incident.json("revoke --prefix /l/ --max-hold 10s --dry-run")["plan"]

    assert (len(plan["targets"]), plan["refused"]) == (2, [])


def list_waits(report):
    """Return the lock for which each finding's holder has queued, by the finding's lock."""
    return {
        finding["lock"]: fact["lock"]
        for finding in report["findings"]
        for fact in finding["evidence"]
        if fact["kind"] == "holder-waits"
    }


CROSSED = {"/l/a": "/l/b", "/l/b": "/l/a"}


@pytest.mark.parametrize("flags", ["", "--max-hold 10s", "--window 35s", "--no-history"])
@pytest.mark.parametrize(
    ("timeout_s", "pause_s"), [(5, 0.01), (5, 2), (20, 0.01), (TRY_LOCK_S, 2), (5, 90)]
)
def test_crossed_retries_are_a_fact_beside_each_lock(incident, timeout_s, pause_s, flags):
    cross(incident, timeout_s=timeout_s, pause_s=pause_s)
    incident.cluster.clock.advance(6)

    report = incident.json(f"scan /l/ {flags}")

    assert "deadlock" not in [finding["verdict"] for finding in report["findings"]]
    assert list_waits(report) == CROSSED


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("pause_s", [0.01, 2, 85])
def test_checks_of_crossed_retries_agree_and_warn_after_ten_minutes(
    incident, pause_s, is_compacted
):
    cross(incident, pause_s=pause_s)
    found = []
    for _ in range(14):
        report = incident.json("check /l/")
        found.append([finding["verdict"] for finding in report["findings"]])
        incident.cluster.clock.advance(60)
        if is_compacted:
            incident.cluster.compact()

    assert found[:10] == [[]] * 10
    assert found[11:] == [["blocked-queue"] * 2] * 3
    assert list_waits(report) == CROSSED


def test_session_that_retries_behind_its_own_key_is_blocking_and_spared_by_scripts(incident):
    session = incident.lock("/l/a/b")
    retry(incident, "/l/a", session)

    report = incident.json("scan /l/ --window 35s")
    incident.run("revoke --prefix /l/ --max-hold 10s --yes --how release")

    assert {finding["verdict"] for finding in report["findings"]} == {"suspected-leak"}
    assert set(list_waits(report).values()) == {"/l/a"}
    assert f"/l/a/b/{session:x}" in keys_of(incident)


@pytest.mark.parametrize(
    ("arguments", "freed"),
    [
        ("/l/a", 0),
        ("--prefix /l/ --max-hold 10s", 0),
        ("--prefix /l/ --verdict blocking", 0),
        ("/l/a --max-hold 10s", 1),
    ],
)
def test_script_frees_a_lock_of_crossed_retries_only_as_a_named_leak(incident, arguments, freed):
    holders = cross(incident)
    incident.run("scan /l/")

    incident.run(f"revoke {arguments} --yes --how release")

    assert len(holders - keys_of(incident)) == freed
