"""A declared job that blocks others stops warning only with evidence about this very hold."""

import re
from pathlib import Path

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped

JOB = "/jobs/rebuild"
BY_NAME = f'[[lock]]\nname = "{JOB}"\nmax_hold = "1h"\n'


@pytest.fixture(autouse=True)
def blocking_job(incident):
    """Return the sessions of the holder and its waiter."""
    return incident.lock(JOB), incident.lock(JOB)


def declare(incident, flags="--max-hold 1h --write", typed=None):
    Path("jobs.toml").write_text("")
    return incident.run(f"init {JOB} --config jobs.toml {flags}", typed)


def scan(incident, config=None, command="scan /jobs/"):
    if config is not None:
        Path("jobs.toml").write_text(config)
    return incident.run(f"{command} --config jobs.toml")


def has_row(screen):
    return re.search(r"^(/jobs/)?rebuild +blocking \(declared\)", screen, re.MULTILINE)


@pytest.mark.parametrize("command", ["scan /jobs/", "scan --all-keys", "scan /jobs/ --max-hold 5s"])
def test_job_within_its_limit_is_named_as_running(incident, command):
    declare(incident)

    screen = scan(incident, BY_NAME, command)

    assert incident.status == 0
    assert has_row(screen) or "--all-keys" in command  # the map replaces the table
    assert screen.startswith("No problems")
    assert f"1 declared job is running: {JOB}" in screen
    assert revoke_steps(screen) == []


@pytest.mark.parametrize("command", ["scan /jobs/", f"show {JOB}"])
@pytest.mark.parametrize("flags", ["", "--no-history"])
def test_hold_of_unknown_age_warns_that_it_may_be_older(incident, command, flags):
    for _ in range(2):  # the first scan is no evidence for the second
        screen = scan(incident, BY_NAME, f"{command} {flags}")

        assert incident.status == 1
        assert "may already be older than its limit of 1h" in unwrapped(screen)
        assert "declared job" not in screen


@pytest.mark.parametrize(("since_last_run_s", "status"), [(300, 0), (7200, 1)])
def test_earlier_run_excuses_a_hold_only_if_it_ended_within_the_limit(
    incident, since_last_run_s, status
):
    config = BY_NAME.replace(JOB, "/batch/export")
    scan(incident, config, "check /batch/")
    incident.cluster.clock.advance(since_last_run_s)
    incident.lock("/batch/export"), incident.lock("/batch/export")

    scan(incident, config, "scan /batch/")

    assert incident.status == status


def test_check_does_not_warn_before_the_limit(incident):
    for _ in range(3):
        scan(incident, BY_NAME, "check /jobs/")
        incident.cluster.clock.advance(900)

    assert incident.status == 0


@pytest.mark.parametrize("command", ["scan /jobs/", f"show {JOB}"])
@pytest.mark.parametrize(("answer", "status"), [("y", 0), ("n", 1)])
def test_limit_that_was_typed_excuses_the_hold_only_if_init_saved_it(
    incident, command, answer, status
):
    declare(incident, "", typed=f"j\n1h\n{answer}\n")

    scan(incident, BY_NAME, command)

    assert incident.status == status


def test_limit_that_init_only_printed_excuses_nothing(incident):
    declare(incident, "--max-hold 1h")

    scan(incident, BY_NAME)

    assert incident.status == 1


def test_limit_that_was_edited_after_init_excuses_nothing(incident):
    declare(incident)

    scan(incident, BY_NAME.replace("1h", "30m"))

    assert incident.status == 1


def test_saved_limit_does_not_excuse_a_later_hold_of_the_same_session(incident, blocking_job):
    declare(incident)
    for session in blocking_job:
        incident.unlock(JOB, session)
    for session in blocking_job:
        incident.lock(JOB, session)
    incident.cluster.clock.advance(7200)

    scan(incident)

    assert incident.status == 1


def test_saved_limit_outlasts_other_runs_and_the_next_declaration(incident):
    incident.lock("/jobs/b"), incident.lock("/jobs/b")
    declare(incident)
    incident.run("init /jobs/b --config jobs.toml --max-hold 2h --write")
    for _ in range(3):
        incident.cluster.clock.advance(900)
        scan(incident, command="check /jobs/")

    screen = scan(incident)

    assert (incident.status, "2 declared jobs are running" in screen) == (0, True)


def test_job_is_named_beside_several_findings(incident):
    declare(incident)
    incident.lock("/jobs/a")
    incident.lock("/jobs/b")

    screen = scan(incident, BY_NAME)

    assert f"1 declared job is running: {JOB}" in screen
    assert "Also" not in screen
    assert JOB not in incident.run(*revoke_steps(screen), typed="\n\n\n").partition("Free ")[2]


@pytest.mark.parametrize(
    ("config", "command"),
    [
        ("", "scan /jobs/ --max-hold 1h"),
        ('[[prefix]]\nprefix = "/jobs/"\nmax_hold = "1h"\n', "scan /jobs/"),
        ('[[lock]]\npattern = "/jobs/*"\nmax_hold = "1h"\n', "scan /jobs/"),
        (BY_NAME.replace("max_hold", "critical_hold"), "scan /jobs/"),
        (BY_NAME, f"show {JOB} --max-hold 2h"),
        (f'{BY_NAME}max_wait = "1s"\n', "scan /jobs/"),
    ],
    ids=["flag", "prefix", "pattern", "critical_hold", "flag that wins", "max_wait"],
)
def test_any_other_limit_still_warns(incident, config, command):
    declare(incident)

    scan(incident, config, command)

    assert incident.status == 1


def test_job_over_its_limit_is_leaked(incident):
    declare(incident)
    incident.cluster.clock.advance(3600)

    screen = scan(incident, BY_NAME)

    assert incident.status == 1
    assert "declared job" not in screen
    assert len(revoke_steps(screen)) == 1


@pytest.mark.parametrize(("limit", "has_date"), [("1d", True), ("10m", False)])
def test_time_to_look_again_has_its_date_unless_it_is_today(incident, limit, has_date):
    screen = incident.run(f"scan /jobs/ --max-hold {limit}")

    when = re.search(r"Look again after (\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d", screen)
    assert bool(when[1]) is has_date


@pytest.mark.parametrize(("table", "status"), [("name", 0), ("pattern", 1)])
def test_job_without_keepalives_is_also_declared_only_by_name(incident, table, status):
    incident.lock("/batch/export", incident.cluster.grant(500))
    incident.lock("/batch/export")
    target = "/batch/export" if table == "name" else "/batch/*"
    incident.cluster.clock.advance(120)
    incident.run("init /batch/export --max-hold 1h --write")

    screen = scan(incident, f'[[lock]]\n{table} = "{target}"\nmax_hold = "1h"\n', "scan /batch/")

    assert incident.status == status, screen
