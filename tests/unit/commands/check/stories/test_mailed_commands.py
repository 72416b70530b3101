"""A mail's commands reach the check's history from a shell that lacks the check's variables."""

import os
import pwd
from pathlib import Path
from types import SimpleNamespace

import pytest

from lockdoctor.commands.check.changes import ChangePrinter, _describe_access
from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.scan.prepare import load_config, prepare_run
from lockdoctor.scan.request import ScanMode
from tests.support.commands.incident import open_incident, revoke_steps
from tests.support.factories.checks import a_check_result, a_leak
from tests.support.factories.reports import NOON
from tests.support.scan.cron_jobs import a_job

LOCK = "/jobs/export"
CONFIG = '[[prefix]]\nprefix = "/jobs/"\nmax_hold = "10m"\n'
ACCOUNT = "Run these as root or alice on ops-1, so that they reuse what the check has seen."


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        account = SimpleNamespace(pw_dir=str(tmp_path / "cron"), pw_name="alice")
        patch.setattr(pwd, "getpwuid", lambda _: account)
        patch.setenv("HOME", account.pw_dir)
        patch.delenv("LOCKDOCTOR_HISTORY")
        patch.delenv("XDG_STATE_HOME", raising=False)
        Path("jobs.toml").write_text(CONFIG)
        incident.lock(LOCK)
        incident.lock(LOCK)
        yield incident


def mail_of(incident, line, **variables):
    """Return the output of the check that first finds the lock over its limit."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in variables.items():
            patch.setenv(name, str(value))
        incident.run(line.replace(" --changes", ""))
        incident.cluster.clock.advance(900)
        return incident.run(line)


def paste_from_another_account(incident, mail):
    os.environ["HOME"] = str(Path("other").absolute())  # the fixture restores it
    (command,) = revoke_steps(mail)
    return incident.run(f"{command} --dry-run")


@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("check --changes --config jobs.toml", {"XDG_STATE_HOME": "."}),
        ("check --changes --config jobs.toml", {"LOCKDOCTOR_HISTORY": "h.sqlite3"}),
        ("check --changes", {"XDG_STATE_HOME": ".", "LOCKDOCTOR_CONFIG": "jobs.toml"}),
        ("check --changes --history h.sqlite3", {"LOCKDOCTOR_CONFIG": "jobs.toml"}),
        ("check --changes /jobs/ --max-hold 10m --endpoints a:1", {"XDG_STATE_HOME": "."}),
        ("check --config jobs.toml", {"XDG_STATE_HOME": "."}),
    ],
)
def test_revoke_finds_the_leak_that_the_check_reported(incident, line, variables):
    paths = {name: Path(value).absolute() for name, value in variables.items()}
    mail = mail_of(incident, line, **paths)

    assert f"{LOCK}  leaked " in paste_from_another_account(incident, mail)
    assert (ACCOUNT in mail) == ("--changes" in line)


@pytest.mark.parametrize("is_in_config", [True, False])
def test_mail_of_a_users_own_cron_names_no_history_or_account(incident, tmp_path, is_in_config):
    if is_in_config:  # as `init` writes it
        history = tmp_path / "cron/.local/state/lockdoctor/history.sqlite3"
        history.parent.mkdir(parents=True)
        Path("jobs.toml").write_text(f'history = "{history}"\n{CONFIG}')

    mail = mail_of(incident, "check --changes --config jobs.toml")

    assert revoke_steps(mail) == [f"lockdoctor revoke {LOCK} --config {tmp_path}/jobs.toml"]
    assert "history" not in mail.replace(str(tmp_path), "")


def test_history_that_the_config_names_is_not_repeated(incident):
    Path("jobs.toml").write_text(f'history = "h.sqlite3"\n{CONFIG}')

    mail = mail_of(incident, "check --changes --config jobs.toml")

    assert "--history" not in mail
    assert ACCOUNT in mail
    assert f"{LOCK}  leaked " in paste_from_another_account(incident, mail)


def test_commands_that_need_no_file_still_work_on_any_host(incident, tmp_path):
    mail = mail_of(incident, "check --changes /jobs/ --max-hold 10m", XDG_STATE_HOME=tmp_path)

    assert revoke_steps(mail) == [f"lockdoctor revoke {LOCK}"]
    assert ACCOUNT not in mail


def test_mail_without_commands_names_no_account(incident):
    line = "check --changes --config jobs.toml --history h.sqlite3"
    mail_of(incident, line)
    for key in list(incident.cluster.key_names):
        incident.cluster.delete(key)

    mail = incident.run(line)

    assert mail.startswith("RESOLVED")
    assert ACCOUNT not in mail


def test_only_a_search_for_the_holder_continues_on_a_host_without_that_history(incident):
    show = f"show {LOCK} --config jobs.toml --history missing/h.sqlite3 --endpoints 127.0.0.1:1"

    assert "Ignoring --history" in incident.run(f"{show} --local")
    incident.run(show)
    assert incident.status == 2


def test_next_steps_work_on_a_host_without_that_history(incident):
    show = f"show {LOCK} --local --history missing/h.sqlite3 --endpoints 127.0.0.1:1"

    screen = incident.run(show)
    (command,) = revoke_steps(screen)

    assert f"{LOCK}  blocking " in incident.run(f"{command} --dry-run")
    assert incident.status != 2


@pytest.mark.parametrize("flags", ["", "--local --history absent/h.sqlite3"])
def test_only_a_read_only_command_continues_without_the_configs_history(incident, flags):
    Path("jobs.toml").write_text(f'history = "missing/h.sqlite3"\n{CONFIG}')

    screen = incident.run(f"show {LOCK} --config jobs.toml --endpoints 127.0.0.1:1 {flags}")

    assert screen.count("Continuing without the config's history") == 1
    assert incident.status != 2
    incident.run(f"revoke {LOCK} --config jobs.toml --dry-run")
    assert incident.status == 2


@pytest.mark.usefixtures("incident")
@pytest.mark.parametrize(
    ("url", "named"),
    [
        ("postgresql://ops@db:5432/locks?connect_timeout=5", "postgresql://ops@db:5432/locks"),
        ("postgresql://ops:secret@db/locks", ""),
        ("postgresql://ops@db/locks?password=secret", ""),
        ("host=db password=secret", ""),
    ],
)
def test_database_is_named_unless_that_would_lose_its_password(url, named, tmp_path, capfd):
    os.environ["LOCKDOCTOR_HISTORY"] = url  # the fixture restores it
    flags = CheckFlags(config=Path("jobs.toml"))
    run = prepare_run(flags, ScanMode.CHECK, load_config(flags))
    check = a_check_result(a_leak(), user_flags=run.user_flags)

    ChangePrinter().print_changes(a_job(tmp_path), check, "ams1", NOON)

    mail = capfd.readouterr().out
    assert revoke_steps(mail)[0].partition(" --history ")[2] == named
    assert "secret" not in mail
    assert ("can log in" if named else "same LOCKDOCTOR_HISTORY") in _describe_access(run.history)
