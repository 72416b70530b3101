"""A session that retries a lock waits for it: it keeps its own locks, and it can deadlock."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, revoke_steps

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


def verdicts(incident, line):
    return [finding["verdict"] for finding in incident.json(line)["findings"]]


@pytest.mark.parametrize("has_waiter", [False, True])
@pytest.mark.parametrize(("timeout_s", "pause_s"), [(5, 0.01), (5, 3), (5, 600), (TRY_LOCK_S, 2)])
def test_worker_that_retries_a_leaked_lock_keeps_its_own(incident, timeout_s, pause_s, has_waiter):
    leaker, worker = incident.lock("/l/stock"), incident.lock("/l/orders")
    if has_waiter:
        incident.lock("/l/orders")
    retry(incident, "/l/stock", worker, timeout_s=timeout_s, pause_s=pause_s)
    incident.cluster.clock.advance(6)

    (step,) = revoke_steps(incident.run("scan /l/ --max-hold 10s"))
    incident.run("revoke --prefix /l/ --max-hold 10s --yes --how release --no-history")

    assert step == "lockdoctor revoke /l/stock --max-hold 10s"
    assert f"/l/orders/{worker:x}" in keys_of(incident)
    assert f"/l/stock/{leaker:x}" not in keys_of(incident)


def poll_a_job(incident):
    """Let a session leak /l/orders, and poll /l/nightly, whose job is within its own limit."""
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/l/nightly"\nmax_hold = "1h"\n')
    leaker, job = incident.lock("/l/orders"), incident.lock("/l/nightly")
    retry(incident, "/l/nightly", leaker, timeout_s=TRY_LOCK_S, pause_s=2)
    return leaker, job


@pytest.mark.parametrize("line", ["scan /l/", "revoke -p /l/ --yes", "revoke -p /l/"])
def test_leaker_that_polls_a_running_job_is_freed_by_name_and_the_job_never(incident, line):
    leaker, job = poll_a_job(incident)

    (step,) = revoke_steps(incident.run(f"{line} --max-hold 35s", typed="\n"))
    assert step.startswith("lockdoctor revoke /l/orders ")
    assert f"/l/orders/{leaker:x}" in keys_of(incident)

    screen = incident.run(step, typed="/l/orders\n")
    assert "has queued for /l/nightly" in screen or "--prefix" not in step  # else it is not read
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


def test_step_that_inspects_the_awaited_lock_keeps_the_limit(incident):
    incident.lock("/l/stock")
    worker = incident.lock("/l/orders")
    incident.lock("/l/orders")
    incident.lock("/l/stock", worker)

    screen = incident.run("show /l/orders --max-hold 1h")

    assert "lockdoctor show /l/stock --max-hold 1h" in screen


def test_step_of_a_check_without_limits_spares_the_worker(incident):
    incident.lock("/l/stock")
    retry(incident, "/l/stock", incident.lock("/l/orders"))
    incident.lock("/l/orders")
    incident.run("check /l/")
    incident.cluster.clock.advance(660)

    assert revoke_steps(incident.run("check /l/ -o table")) == ["lockdoctor revoke /l/stock"]


def test_attempt_that_only_the_history_knows_protects_except_by_name(incident):
    incident.lock("/l/stock")
    retry(incident, "/l/stock", incident.lock("/l/orders"), times=1)
    incident.run("check /l/")
    incident.cluster.clock.advance(60)
    incident.cluster.compact()
    line = "revoke --prefix /l/ --max-hold 10s --dry-run"

    by_prefix, by_name = (incident.json(line + name)["plan"] for name in ("", " /l/orders"))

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


@pytest.mark.parametrize("flags", ["", "--max-hold 10s", "--max-hold 1h", "--no-history"])
@pytest.mark.parametrize("pause_s", [0.01, 2])
def test_crossed_retries_are_a_deadlock_that_the_step_breaks_at_one_place(incident, pause_s, flags):
    holders = cross(incident, pause_s=pause_s)

    screen = incident.run(f"scan /l/ {flags}")
    _, step = revoke_steps(screen)
    incident.run(step, step.split()[2] + "\n")

    assert "/l/a and /l/b may be deadlocked" in screen
    assert len(holders & keys_of(incident)) == 1


def test_script_revokes_no_lease_of_crossed_retries(incident):
    cross(incident, timeout_s=20)
    incident.run("scan /l/")

    plan = incident.json("revoke /l/a --max-hold 10s --yes --dry-run")["plan"]

    assert [reason["kind"] for reason in plan["refused"][0]["reasons"]] == ["other-keys"]


def test_prompt_for_crossed_retries_deletes_only_the_key_that_does_not_change(incident):
    holders = cross(incident)
    leases = incident.cluster.lease_ids

    step, _ = revoke_steps(incident.run("revoke --prefix /l/"))
    incident.run(step, "/l/a\n")

    assert (len(holders & keys_of(incident)), incident.cluster.lease_ids) == (1, leases)


def test_crossed_retries_within_their_own_limits_are_only_a_note(incident):
    Path("lockdoctor.toml").write_text('[[lock]]\npattern = "/l/*"\nmax_hold = "1h"\n')
    cross(incident)
    incident.run("check /l/")
    incident.cluster.clock.advance(60)

    screen = incident.run("check /l/")

    assert (incident.status, "wait for each other" in screen) == (0, True)
    assert "--window 30s" not in screen


def test_cycle_of_one_wait_and_one_retry_is_broken_by_its_step(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    incident.lock("/l/b", first)
    retry(incident, "/l/a", second)

    step, _ = revoke_steps(incident.run("scan /l/"))
    incident.run(step, "/l/a\n")

    assert keys_of(incident) & {f"/l/a/{first:x}", f"/l/b/{second:x}"} == {f"/l/b/{second:x}"}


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


@pytest.mark.parametrize(
    ("after_s", "expected"), [(28, []), (31, ["deadlock"]), (34, ["deadlock"])]
)
def test_second_check_reports_crossed_retries_even_in_a_pause(incident, after_s, expected):
    cross(incident, pause_s=2)

    assert verdicts(incident, "check /l/") == []
    incident.cluster.clock.advance(after_s)
    assert verdicts(incident, "check /l/") == expected


def test_first_check_of_a_prefix_is_critical_for_crossed_retries_that_a_scan_saw(incident):
    cross(incident)
    incident.run("scan /")

    assert (verdicts(incident, "check /l/"), incident.status) == (["deadlock"], 2)


@pytest.mark.parametrize("after_s", [60 + step * 0.37 for step in range(9)])
@pytest.mark.parametrize(
    ("timeout_s", "pause_s", "expected"),
    [(1, 2, []), (1, 0.01, ["deadlock"]), (5, 2, ["deadlock"])],
)
def test_check_needs_sessions_that_are_queued_most_of_the_time(
    incident, timeout_s, pause_s, expected, after_s
):
    cross(incident, timeout_s=timeout_s, pause_s=pause_s)
    incident.cluster.clock.advance(2.3)
    assert " waiters=2;" in incident.run("check /l/ --max-hold 1h")
    incident.cluster.clock.advance(after_s)

    assert verdicts(incident, "check /l/ --max-hold 1h") == expected


def test_polls_that_two_checks_happen_to_see_are_no_deadlock(incident):
    first, second = incident.lock("/l/a"), incident.lock("/l/b")
    for _ in range(2):
        retry(incident, "/l/b", first, timeout_s=0.3, times=100)
        retry(incident, "/l/a", second, timeout_s=0.3, times=100)
        report = incident.json("check /l/")
        incident.cluster.clock.advance(60)

        assert [len(lock["waiters"]) for lock in report["locks"]] == [1, 1]
        assert report["findings"] == []


@pytest.mark.parametrize(
    "timing",
    [
        {"timeout_s": TRY_LOCK_S, "pause_s": 0.5},
        {"timeout_s": 2, "pause_s": 8},
        {"timeout_s": 25, "times": 1},
        {"times": 2},
    ],
    ids=["polling", "mostly paused", "one attempt", "stopped"],
)
def test_sessions_that_do_not_keep_waiting_are_no_deadlock(incident, timing):
    cross(incident, **timing)

    assert verdicts(incident, "scan /l/ --window 35s") == ["suspected-leak"] * 2


@pytest.mark.parametrize(("times", "expected"), [(100, ["deadlock"]), (2, [])])
def test_repeated_scan_outlasts_the_pause_between_attempts(incident, times, expected):
    cross(incident, timeout_s=10, pause_s=5, times=times)
    incident.run("scan /l/")

    for _ in range(3):
        assert verdicts(incident, "scan /l/") == [*expected, *["suspected-leak"] * 2]
        assert incident.took_s < 31


def test_reported_deadlock_lasts_through_pauses_until_the_retries_stop(incident):
    cross(incident, timeout_s=10, pause_s=7, times=27)
    found, began_at = [], incident.cluster.now
    for at_s in (0, 51, *(11 + 68 * number for number in range(2, 7)), 500, 560):
        incident.cluster.clock.advance(began_at + at_s - incident.cluster.now)
        found.append(verdicts(incident, "check /l/"))

    assert (found[1:7], found[-1]) == ([["deadlock"]] * 6, [])


def test_deadlock_of_retries_with_waiters_gets_one_step_for_each_lock(incident):
    cross(incident)
    incident.lock("/l/a")
    incident.lock("/l/b")

    screen = incident.run("scan /l/")

    assert revoke_steps(screen) == [
        f"lockdoctor revoke {name} --prefix /l/ --how release" for name in ("/l/a", "/l/b")
    ]


def test_cycle_of_retries_in_many_directories_gets_steps_with_the_scanned_prefix(incident):
    names = [f"/l/{tenant * 60}/lock" for tenant in "abcdefghijklmnop"]
    sessions = list(map(incident.lock, names))
    for name, session in zip(names, [*sessions[1:], sessions[0]], strict=True):
        retry(incident, name, session)

    steps = revoke_steps(incident.run("scan /l/"))

    assert steps[0] == f"lockdoctor revoke {names[0]} --prefix /l/ --how release"
