"""A lock that is one plain key is reported like any other, but deleted only by a person."""

import json
import re
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, put, revoke_steps, unwrapped

JOB = "/my-lock/job1"
QUEUE = [f"/lock/stock/{first}b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d" for first in "915"]
TREAT = (
    '[[prefix]]\nprefix = "/my-lock/"\nmax_hold = "5s"\ntreat = "revoke"\ntreat_min_held = "5s"\n'
)


def check_for(incident, minutes, line):
    for _ in range(minutes // 5 + 1):
        output = incident.run(line)
        incident.cluster.clock.advance(300)
    return output


@pytest.mark.parametrize("value", ["worker-1", "", "9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d"])
def test_leak_is_reported_warned_of_and_freed_without_any_flag(incident, value):
    put(incident, JOB, value=value)

    screen = incident.run("scan --prefix /my-lock/")
    name, status, *_, waiters = screen.splitlines()[1].split()
    assert (name, status, waiters, incident.status) == (JOB, "suspect", "?", 1)
    assert "TTL reset to 15s" in unwrapped(screen)

    mail = check_for(incident, 65, "check /my-lock/")
    assert (incident.status, JOB in mail, "no waiters" in mail) == (1, True, False)

    assert "only by its name" in unwrapped(incident.run("revoke --prefix /my-lock/", f"{JOB}\n"))
    assert keys_of(incident) == set()


def test_printed_step_frees_the_lock_and_spares_its_neighbors(incident):
    others = {"/cron/workers/192.0.2.7", "/cron/lock/workers/a"}
    put(incident, *others, "/cron/lock/backup")

    screen = incident.run("scan /cron/")
    (step,) = revoke_steps(screen)
    incident.run(step, "/cron/lock/backup\n")

    assert all(key in screen for key in others)
    assert keys_of(incident) == others


SCRIPTS = [
    "--prefix /my-lock/",
    "--prefix /my-lock/ --max-hold 5s",
    "--prefix /my-lock/ --verdict suspect",
    "--prefix /my-lock/ --whole-prefix",
    f"{JOB} --max-hold 5s",
    f"{JOB} --force",
    f"--lock-key {JOB} --verdict suspect",
    f"--lock-key {JOB} --force --how release",
    "{lease:016x} --force",
]


@pytest.mark.parametrize("mode", ["--yes", "--plan plan.json", "--dry-run"])
@pytest.mark.parametrize("flags", SCRIPTS)
def test_no_script_plans_a_lock_by_its_name_alone(incident, flags, mode):
    put(incident, JOB)
    (lease,) = incident.cluster.lease_ids

    result = incident.json(f"revoke {flags.format(lease=lease)} {mode}")

    assert (result["plan"]["targets"], keys_of(incident)) == ([], {JOB})


@pytest.mark.parametrize("flags", SCRIPTS[1:])
def test_script_with_a_kind_still_frees_the_lock(incident, flags):
    put(incident, JOB)
    (lease,) = incident.cluster.lease_ids

    incident.run(f"revoke {flags.format(lease=lease)} --kind lock --yes")

    assert keys_of(incident) == set()


@pytest.mark.parametrize(("kind", "left"), [("", {JOB}), ('kind = "lock"\n', set())])
def test_treat_needs_a_configured_kind(incident, kind, left):
    Path("lockdoctor.toml").write_text(TREAT + kind)
    put(incident, JOB)

    check_for(incident, 30, "check --treat")

    assert keys_of(incident) == left


@pytest.mark.parametrize("flags", ["", "--kind lock", "--kind lock --max-hold 5s"])
def test_only_the_oldest_key_of_a_possible_queue_is_offered(incident, flags):
    put(incident, *QUEUE)

    screen = incident.run(f"scan /lock/ {flags}")
    (step,) = revoke_steps(screen)
    prompt = incident.run(step, "\n".join([*QUEUE, "3", ""]))

    assert "and 2 possible waiters" in screen
    assert (
        unwrapped(screen).count("include waiting")
        == unwrapped(prompt).count("include waiting")
        == 1
    )
    assert keys_of(incident) == set(QUEUE[1:])
    assert "is free" not in prompt
    assert "the next one takes over" in unwrapped(prompt)


@pytest.mark.parametrize(("keys", "is_free"), [(QUEUE, False), ([JOB], True)])
def test_verify_calls_a_lock_free_only_if_it_cannot_have_a_queue(incident, keys, is_free):
    put(incident, *keys)

    screen = incident.run(f"revoke {keys[0]} --verify 5s", f"{keys[0]}\n")

    verdict = unwrapped(screen.partition("Verifying")[2])
    assert ("is free" in verdict, "UNKNOWN" in verdict) == (is_free, not is_free)


def test_page_has_a_row_for_a_leased_key_of_unknown_kind(incident):
    put(incident, "/jobs/nightly")

    incident.run("scan /jobs/ --html page.html")

    page = Path("page.html").read_text()
    assert re.search(r"<td[^>]*>(<[^>]+>)*/jobs/(<wbr>)?nightly", page)


def test_later_key_of_a_possible_queue_can_be_named(incident):
    put(incident, *QUEUE)

    incident.run(f"revoke {QUEUE[2]}", f"{QUEUE[2]}\n")

    assert keys_of(incident) == set(QUEUE[:2])


@pytest.mark.parametrize(("flags", "deleted"), [("--verdict suspect", 1), ("--whole-prefix", 3)])
def test_script_takes_a_possible_waiter_only_with_an_override(incident, flags, deleted):
    put(incident, *QUEUE)

    incident.run(f"revoke --prefix /lock/ --kind lock {flags} --yes")

    assert keys_of(incident) == set(QUEUE[deleted:])


def test_other_key_is_charted_but_not_accused(incident):
    put(incident, "/jobs/nightly", "/jobs/hourly")

    screen = incident.run("scan /jobs/")

    assert (incident.status, "are kept alive" in screen) == (0, True)
    assert re.search("[▁-█]{5}", screen)
    assert re.findall("lockdoctor .*", screen) == ["lockdoctor show /jobs/nightly --kind lock"]
    assert "2 leased keys of unknown kind under /jobs/" in check_for(incident, 65, "check /jobs/")
    assert incident.status == 0


@pytest.mark.parametrize(
    "value", ["s3cret", json.dumps({"id": "s3cret", "host": "web-3", "pid": 7})]
)
def test_only_show_prints_a_value(incident, value):
    put(incident, JOB, value=value)
    lines = (
        "scan /my-lock/ --details",
        "scan /my-lock/ -o json",
        "check /my-lock/ --max-hold 1s",
        f"revoke {JOB} --dry-run",
        "history export",
    )
    outputs = [incident.run(line) for line in lines]
    shown = incident.run(f"show {JOB} --html page.html")

    assert [text for text in (*outputs, Path("page.html").read_text()) if "s3cret" in text] == []
    assert ("s3cret" in shown) is (value == "s3cret")
    assert ("pid 7 on web-3" in outputs[2]) is (value != "s3cret")


@pytest.mark.parametrize(
    ("key", "typed", "status"),
    [
        (JOB, "n\ny\n", 0),
        (JOB, "s\ny\n", 1),
        ("/jobs/nightly", "j\n10m\ny\n", 1),
        ("/jobs/nightly", "s\ny\n", 0),
    ],
)
def test_answer_to_init_decides_whether_a_key_is_a_lock(incident, key, typed, status):
    put(incident, key)
    incident.run(f"init {key}", typed)

    check_for(incident, 65, "check")

    assert incident.status == status


@pytest.mark.parametrize(
    ("keys", "widens"), [(QUEUE, True), (QUEUE, False), (["/lock/stock/a", "/lock/stock/b"], True)]
)
def test_limit_from_init_lets_no_script_delete_a_possible_waiter(incident, keys, widens):
    put(incident, *keys)
    incident.run("scan /lock/")
    subject = "/lock/stock/*" if widens else keys[1]
    incident.run(f"init {keys[1]}", f"j\n10m {subject}\ny\ny\n")
    check_for(incident, 15, "check /lock/")
    assert incident.status == 1

    incident.run("revoke --prefix /lock/ --yes")

    assert keys_of(incident) == set(keys)


def test_waiters_stay_unknown_after_the_lock_is_released(incident):
    cluster = incident.cluster
    cluster.at(cluster.now + 3, lambda: put(incident, JOB))
    cluster.at(cluster.now + 3.001, lambda: cluster.delete(JOB.encode()))

    screen = incident.run("scan /my-lock/ --window 10s")

    assert next(row for row in screen.splitlines() if row.startswith(JOB)).split()[-1] == "?"
