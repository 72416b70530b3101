"""A job that blocks others stops warning once a [[lock]] declares it by name."""

import re
from pathlib import Path

import pytest

from tests.support.commands.incident import revoke_steps

JOB = "/jobs/rebuild"
BY_NAME = f'[[lock]]\nname = "{JOB}"\nmax_hold = "1h"\n'


@pytest.fixture(autouse=True)
def blocking_job(incident):
    incident.lock(JOB)
    incident.lock(JOB)


def scan(incident, config, command="scan /jobs/"):
    Path("jobs.toml").write_text(config)
    return incident.run(f"{command} --config jobs.toml")


def has_row(screen):
    return any(line.split()[:2] == [JOB, "blocking"] for line in screen.splitlines())


@pytest.mark.parametrize("command", ["scan /jobs/", "scan --all-keys", "scan /jobs/ --max-hold 5s"])
def test_job_within_its_limit_keeps_its_row_under_a_note(incident, command):
    screen = scan(incident, BY_NAME, command)

    assert incident.status == 0
    assert has_row(screen)
    assert f"NOTE  {JOB} is a declared job" in screen
    assert revoke_steps(screen) == []


def test_job_keeps_its_row_beside_several_findings(incident):
    incident.lock("/jobs/a")
    incident.lock("/jobs/b")

    screen = scan(incident, BY_NAME)

    assert has_row(screen)
    assert f"{JOB} is a declared job" in screen
    assert "Also" not in screen
    assert not any(JOB in step for step in revoke_steps(screen))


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
    scan(incident, config, command)

    assert incident.status == 1


def test_job_over_its_limit_is_leaked(incident):
    scan(incident, BY_NAME)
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

    screen = scan(incident, f'[[lock]]\n{table} = "{target}"\nmax_hold = "1h"\n', "scan /batch/")

    assert incident.status == status, screen
