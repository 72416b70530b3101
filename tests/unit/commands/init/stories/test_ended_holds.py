"""A scan reported a hold, and the hold has ended. `init` asks whether it was a leak or a job."""

from pathlib import Path

import pytest

from lockdoctor.config.file import read_config
from lockdoctor.core.locks.durations import DAY_S, HOUR_S
from lockdoctor.core.locks.policy import Scope
from tests.support.commands.incident import unwrapped

FILE = Path("lockdoctor.toml")
CRON_S = 300
HUNG, RUNNING = "/bins/t-1", "/bins/t-2"
WARNING, JOB = {"suspect_after_s": 120.0}, {"max_hold_s": 30 * HOUR_S}
ENTERS = "\n" * 9


def tables():
    locks = (table for table in read_config(FILE).tables if table.scope is not Scope.PREFIX)
    return {table.prefix.decode(): table.limits for table in locks}


def report_and_end(incident, name, *, held_s=60):
    """Let two scans report a hold, and then close its session, as a restart does."""
    lease = incident.lock(name)
    incident.run("scan /bins/")
    incident.cluster.clock.advance(held_s)
    assert "suspect" in incident.run("scan /bins/")
    incident.cluster.revoke(lease)


@pytest.mark.parametrize("selection", ["/bins/north/", "/bins/", "--all-keys"])
def test_leak_that_a_restart_ended_gets_a_warning_for_its_neighbors(incident, selection):
    report_and_end(incident, "/bins/north")

    incident.run(f"init {selection} --write", f"k\n{ENTERS}")

    assert tables() == {"/bins/*": WARNING}


def test_leak_does_not_count_as_a_healthy_hold_that_delays_the_warning(incident):
    incident.run("check /bins/")
    report_and_end(incident, "/bins/north", held_s=CRON_S)

    incident.run("init /bins/north/ --write", f"k\n{ENTERS}")

    assert tables() == {"/bins/*": WARNING}


@pytest.mark.parametrize(
    ("typed", "written"),
    [(ENTERS, {}), (f"j\n{ENTERS}", {}), (f"j\n30h\n{ENTERS}", {"/bins/north": JOB})],
    ids=["not sure", "a job", "a job with a limit"],
)
def test_job_that_began_before_the_history_gets_only_a_typed_limit(incident, typed, written):
    report_and_end(incident, "/bins/north")

    incident.run("init /bins/north/ --write", typed)

    assert tables() == written


def test_job_that_checks_have_measured_gets_a_limit_from_enter(incident):
    incident.run("check /bins/")
    report_and_end(incident, "/bins/north")

    incident.run("init /bins/north/ --write", f"j\n{ENTERS}")

    assert tables() == {"/bins/north": {"max_hold_s": 600.0}}


@pytest.mark.parametrize(("days", "is_asked"), [(6.9, True), (7.1, False)])
def test_question_is_asked_for_a_week(incident, days, is_asked):
    report_and_end(incident, "/bins/north")
    incident.run("check /bins/")
    incident.cluster.clock.advance(days * DAY_S)

    assert ("What is /bins/" in incident.run("init /bins/north/", ENTERS)) is is_asked


def test_hold_that_checks_saw_without_a_warning_gets_no_question(incident):
    lease = incident.lock("/bins/north")
    for _ in range(2):
        incident.run("check /bins/")
        incident.cluster.clock.advance(CRON_S)
    incident.cluster.revoke(lease)

    assert "What is" not in incident.run("init /bins/north/", ENTERS)


def test_reported_hold_that_was_force_released_gets_only_the_question_about_a_warning(incident):
    incident.lock("/bins/north")
    incident.run("scan /bins/")
    incident.run("revoke /bins/north --force --yes")

    screen = incident.run("init /bins/north/ --write", ENTERS)

    assert ("What is" in screen, tables()) == (False, {"/bins/*": WARNING})


@pytest.mark.parametrize(
    ("about_job", "written"),
    [("\n", {}), ("j\n\n", {}), ("j\n30h\n", {RUNNING: JOB})],
    ids=["not sure", "a job", "a job with a limit"],
)
def test_hung_lock_is_offered_a_warning_whatever_the_answer_about_its_running_sibling(
    incident, about_job, written
):
    incident.lock(RUNNING)
    report_and_end(incident, HUNG)

    screen = unwrapped(incident.run("init /bins/ --write", f"{about_job}k\n{ENTERS}"))

    assert tables() == {**written, "/bins/*": WARNING}
    assert f"What is {RUNNING}?" in screen
    assert screen.count(f"{HUNG} was reported") == 2


@pytest.mark.parametrize("choice", ["", "/bins/t-*", "/bins/*"])
def test_limit_for_an_ended_job_never_covers_its_skipped_sibling(incident, choice):
    incident.lock(RUNNING)
    report_and_end(incident, HUNG)

    screen = incident.run("init /bins/ --write", f"s\nj\n30h {choice}\n30h\n")

    assert f"What is {HUNG}?" in screen
    assert tables() == {HUNG: JOB}


def test_warning_by_name_is_for_the_freed_lock_and_not_for_its_skipped_sibling(incident):
    report_and_end(incident, "/bins/t-3")
    incident.lock(HUNG)
    incident.run(f"revoke {HUNG} --force --yes")

    screen = incident.run("init /bins/ --write", f"s\n{HUNG}\n{ENTERS}")

    assert (screen.count("What is"), tables()) == (1, {HUNG: WARNING})
