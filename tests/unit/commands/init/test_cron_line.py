"""The cron line repeats the settings that cron would lack, and no secret."""

import io
import shlex
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from lockdoctor.commands.init.cron_line import Instruction, list_cron_instructions, replace_secrets
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.screen import show_steps
from lockdoctor.config.clusters import merge_connection
from lockdoctor.config.file import Config
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation

FILE = Config(
    file=Path("/etc/lockdoctor.toml"),
    connection={"endpoints": ("a:2379",), "cacert": "/etc/ca.pem"},
    clusters={"fra1": {"endpoints": ("fra1:2379",)}},
)


class CronLine(NamedTuple):
    preparations: tuple[Instruction, ...]
    line: str
    alerts: Instruction

    @property
    def notifies(self) -> bool:
        return self.alerts.command.endswith("--notify-test")


def build_cron_line(*steps: Instruction) -> CronLine:
    *preparations, (_, line), alerts = steps
    return CronLine(tuple(preparations), line, alerts)


def cron_line(
    environ: dict[str, str],
    history: HistoryLocation | None = None,
    prefixes: tuple[bytes, ...] = (),
    **options: Any,
) -> CronLine:
    flags = InitFlags(**options)
    connection = merge_connection(FILE, flags, environ, flags.cluster)
    environ = {"HOME": "/home/ops"} | environ
    connection, steps = replace_secrets(connection, environ)
    steps += list_cron_instructions(flags, FILE, connection, history, prefixes, environ)
    return build_cron_line(*steps)


@pytest.mark.parametrize(
    ("environ", "options", "words"),
    [
        ({}, {}, []),
        ({"ETCDCTL_ENDPOINTS": "b:2379"}, {}, ["--endpoints", "b:2379"]),
        ({"ETCDCTL_ENDPOINTS": "b:2379"}, {"cluster": "fra1"}, ["--cluster", "fra1"]),
        ({"ETCDCTL_DIAL_TIMEOUT": "5s"}, {}, ["--dial-timeout", "5s"]),
        ({}, {"cacert": "ca.pem"}, ["--cacert", "/ca.pem"]),
        ({}, {"metrics": ["a:2381"]}, ["--metrics", "http://a:2381"]),
        ({}, {"cacert": ""}, ["--cacert", ""]),
        ({}, {"no_sessions": True, "max_hold_s": 60.0}, ["--max-hold", "1m", "--no-sessions"]),
    ],
)
def test_line_has_what_the_config_file_does_not_say(
    environ: dict[str, str],
    options: dict[str, Any],
    words: list[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir("/")
    cron = cron_line(environ, **options)
    arguments = shlex.split(cron.line.partition(" check ")[2])

    assert arguments == [
        "--config",
        "/etc/lockdoctor.toml",
        *words,
        "--changes",
        "--notify-unknown",
    ]
    assert cron.preparations == ()


@pytest.mark.parametrize(
    ("environ", "options", "flag"),
    [
        ({}, {"user": "ops:SECRET"}, "--password-file"),
        ({}, {"user": "ops", "password": "SECRET"}, "--password-file"),
        ({}, {"user": "ops"}, "--password-file"),
        ({}, {"user": "ops", "password_file": "/dev/fd/63"}, "--password-file"),
        ({"ETCDCTL_USER": "ops:SECRET"}, {}, "--password-file"),
        ({"ETCDCTL_AUTH_JWT_TOKEN": "SECRET"}, {}, "--auth-token-file"),
    ],
)
def test_secret_is_replaced_with_a_file_and_a_step_that_creates_it(
    environ: dict[str, str], options: dict[str, Any], flag: str
) -> None:
    cron = cron_line(environ, **options)
    words, ((_, command),) = shlex.split(cron.line), cron.preparations

    assert "SECRET" not in repr(cron)
    assert command.endswith(f"> {words[words.index(flag) + 1]})")


def test_password_of_the_history_is_left_out() -> None:
    cron = cron_line({}, DatabaseAddress("postgresql://ops:SECRET@db/ops"))

    assert "--history postgresql://ops@db/ops " in cron.line
    assert "SECRET" not in repr(cron)


def test_password_of_a_metrics_url_is_left_out() -> None:
    assert "SECRET" not in repr(cron_line({}, metrics=["http://ops:SECRET@a:2381/m?t=SECRET"]))


def test_command_that_crontab_would_refuse_moves_to_a_script(tmp_path: Path) -> None:
    prefixes = tuple(b"/it's %d/%b/" % (n, b"x" * 40) for n in range(30))
    cron = cron_line({"XDG_STATE_HOME": str(tmp_path)}, prefixes=prefixes)
    ((_, step),) = cron.preparations
    subprocess.run(["/bin/sh", "-c", step], check=True)
    script = Path(shlex.split(cron.line)[-1]).read_bytes()

    assert len(cron.line) < 200
    assert set(prefixes) < set(map(str.encode, shlex.split(script.decode())))


def test_piped_config_must_be_saved_before_cron_can_read_it() -> None:
    config = Config(file=Path("/dev/fd/63"))

    cron = build_cron_line(*list_cron_instructions(InitFlags(), config, {}, None, (), {}))

    assert "--config FILE" in cron.line
    assert ["replace FILE" in sentence for sentence, _ in cron.preparations] == [True]
    assert cron_line({}).preparations == ()


@pytest.mark.parametrize("has_mail", [True, False])
def test_host_without_a_mail_program_is_told_that_alerts_are_lost(tmp_path, monkeypatch, has_mail):
    monkeypatch.setattr("lockdoctor.commands.init.cron_line.MAIL_PATH", str(tmp_path))
    if has_mail:
        (tmp_path / "sendmail").touch(0o755)

    sentence, recipe = cron_line({}).alerts

    assert ("cannot send mail" in sentence, recipe) == (not has_mail, "")


def test_each_connection_gets_its_own_password_file():
    logins = [("a:2379", "ops"), ("b:2379", "ops"), ("a:2379", "dev"), ("a:2379", "ops")]
    steps = [cron_line({}, endpoints=where, user=user).preparations for where, user in logins]

    assert len(set(steps)) == 3


def test_notification_url_reaches_the_check_through_a_private_file(tmp_path, monkeypatch):
    program = ["/bin/sh", "-c", "printenv LOCKDOCTOR_NOTIFY"]
    monkeypatch.setattr("lockdoctor.commands.init.cron_line.find_program", lambda: program)
    state, url = {"XDG_STATE_HOME": str(tmp_path / "it's")}, "slack://SECRET/?a=1&b=$c"
    assert not cron_line(state).notifies

    cron = cron_line(state | {"LOCKDOCTOR_NOTIFY": url})
    ((_, step),) = cron.preparations
    subprocess.run(["/bin/sh", "-c", step], env={"LOCKDOCTOR_NOTIFY": url}, check=True)
    seen = subprocess.check_output(["/bin/sh", "-c", cron.line.split(" ", 5)[5]], env={}, text=True)

    assert seen == f"{url}\n"
    assert "SECRET" not in repr(cron)
    assert [file.stat().st_mode & 0o777 for file in tmp_path.rglob("notify-*")] == [0o600]
    assert cron_line(state).line == cron.line
    assert not cron_line(state, prefixes=(b"/another-team/",)).notifies


@pytest.mark.parametrize(
    ("name", "is_printed"), [("caf\udce9", False), ("a\nb", False), ("café", True)]
)
def test_line_is_printed_only_if_its_paths_can_be(name, is_printed):
    history, out = Path("/", name, "h.db"), io.StringIO()
    show_steps(out, list(list_cron_instructions(InitFlags(), FILE, {}, history, (), {})))

    assert ("*/5" in out.getvalue()) is is_printed


def test_piped_key_is_replaced_by_a_file_that_cron_can_read() -> None:
    connection = {"endpoints": ("a:1",), "cert": "/etc/client.pem", "key": "/dev/fd/63"}

    values, (preparation,) = replace_secrets(connection, {"XDG_STATE_HOME": "/state"})

    assert values["cert"] == "/etc/client.pem"
    assert values["key"].startswith("/state/")
    assert preparation.command.endswith(f"cat FILE > {values['key']})")
