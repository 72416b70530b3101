"""The CLI entry point: help, usage errors and exit statuses."""

import asyncio
import contextlib
import json
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor import __version__
from lockdoctor.cli.main import COMMANDS, load_command, main
from lockdoctor.config.file import read_config
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.etcd.connection.identify import no_member_error
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.parsers import CONNECTION_HEADING
from lockdoctor.options.topics import TOPICS
from lockdoctor.scan.prepare import resolve_connection_settings
from tests.support.commands.process import run_process
from tests.support.commands.scan import PROGRAM
from tests.support.factories.history import a_run, stored
from tests.support.paths import ROOT

CLOSED_PORT = "127.0.0.1:1"
"""A privileged port where nothing listens."""

SCAN_OPTIONS = (
    *("--prefix", "--prefix-hex", "--all-keys"),
    *("--window", "--timeout", "--max-rate", "--no-sessions", "--history", "--no-history"),
    "--format",
    *("--pprof", "--pprof-file", "--metrics", "--no-metrics"),
    *("--kind", "--max-hold", "--critical-hold", "--max-wait", "--max-ttl", "--max-idle-session"),
)
CONNECTION_OPTIONS = (
    *("--endpoints", "--cacert", "--cert", "--key", "--user", "--password", "--password-file"),
    *("--auth-token-file", "--insecure-skip-tls-verify", "--insecure-transport"),
    *("--discovery-srv", "--discovery-srv-name", "--insecure-discovery"),
    *("--keepalive-time", "--keepalive-timeout"),
    *("--dial-timeout", "--command-timeout", "--config", "--cluster"),
)
VARIABLES = (
    *("ETCDCTL_ENDPOINTS", "ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY", "ETCDCTL_USER"),
    *("ETCDCTL_PASSWORD", "ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"),
    *("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "ETCDCTL_INSECURE_TRANSPORT"),
    *("ETCDCTL_DISCOVERY_SRV", "ETCDCTL_DISCOVERY_SRV_NAME", "ETCDCTL_INSECURE_DISCOVERY"),
    *("ETCDCTL_KEEPALIVE_TIME", "ETCDCTL_KEEPALIVE_TIMEOUT", "ETCDCTL_AUTH_JWT_TOKEN"),
    *("LOCKDOCTOR_PASSWORD_FILE", "LOCKDOCTOR_AUTH_TOKEN_FILE"),
    "LOCKDOCTOR_CONFIG",
)


@pytest.fixture(autouse=True)
def _isolated_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the developer's own configuration."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))


@pytest.mark.parametrize("flag", ["-h", "--help"])
def test_scan_and_connection_help_list_every_option_and_variable(
    flag: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["scan", flag]) == 0
    text = capsys.readouterr().out
    assert main(["help", "connection"]) == 0
    connection = capsys.readouterr().out

    assert named(text) >= {*SCAN_OPTIONS, "LOCKDOCTOR_HISTORY"}
    assert "--cacert" not in named(text)
    assert named(connection) >= {*CONNECTION_OPTIONS, *VARIABLES}
    assert max(len(line) for line in (text + connection).splitlines()) <= 80
    assert "lockdoctor scan /my-lock/" in text
    assert "Connection: as etcdctl; see `lockdoctor help connection`" in text


def every_help() -> Iterator[list[str]]:
    """Yield every argument list that `lockdoctor help` accepts."""
    yield []
    for name in COMMANDS:
        yield [name]
        yield from ([name, inner] for inner in getattr(load_command(name), "commands", {}))
    yield from ([topic] for topic in TOPICS)


@pytest.mark.parametrize("words", [*every_help()], ids=" ".join)
def test_every_help_fits_80_columns(
    words: list[str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert main(["help", *words]) == 0
    lines = capsys.readouterr().out.splitlines()

    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize("command", ["scan", "check", "show", "revoke"])
def test_help_lists_every_option_except_connection_options(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([command, "--help"]) == 0
    text = capsys.readouterr().out

    panels = [
        p
        for p in load_command(command).params
        if getattr(p, "rich_help_panel", None) != CONNECTION_HEADING
    ]
    options = {opt for param in panels for opt in param.opts if opt.startswith("--")}
    assert options <= named(text)


@pytest.mark.parametrize("words", [[], ["scan"], ["history", "show"]])
def test_help_command_matches_help_flag(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["help", *words]) == 0
    text = capsys.readouterr().out

    assert main([*words, "--help"]) == 0
    assert capsys.readouterr().out == text


def named(text: str) -> set[str]:
    """Return the options and environment variables that `text` mentions."""
    return set(re.findall(r"--[a-z-]+|[A-Z]+_[A-Z_]+", text))


@pytest.mark.parametrize(
    ("command", "usage", "argument"),
    [
        ("show", "KEY-OR-LEASE", r"Arguments:\n  KEY-OR-LEASE\s"),
        ("revoke", "[LEASE-OR-LOCK]...", r"What to revoke, and how:\n  LEASE-OR-LOCK\s"),
        ("explain", "[WORD]...", r"Arguments:\n  WORD\s"),
        ("lint", "[PATH]...", r"Arguments:\n  PATH\s"),
        ("history show", "LOCK-OR-LEASE", r"Arguments:\n  LOCK-OR-LEASE\s"),
        ("journal show", "ENTRY", r"Arguments:\n  ENTRY\s"),
        ("scan", "[PREFIX]...", r"What to scan:\n(.*\n)*  PREFIX\s"),
        ("help", "[COMMAND-OR-TOPIC]...", ""),
    ],
)
def test_usage_line_names_arguments_without_types(
    command: str, usage: str, argument: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*command.split(), "--help"]) == 0

    text = capsys.readouterr().out
    first = text.splitlines()[0]
    assert first == f"Usage: lockdoctor {command} [OPTIONS] {usage}".rstrip()
    assert re.search(argument, text)
    assert "<" not in text


def test_top_level_help_does_not_truncate_summaries(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0

    text = capsys.readouterr().out
    assert re.search(r"^  scan +\S.*\.$", text, re.MULTILINE)
    assert "..." not in text.rpartition("Diagnose:")[2]


@pytest.mark.parametrize("words", [[], ["-v"], ["--endpoints", CLOSED_PORT]], ids=" ".join)
def test_no_command_names_every_command_on_one_screen_and_exits_2(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == 2
    text = capsys.readouterr().out

    assert len(text.splitlines()) <= 24 - 2  # the prompt before, and the one after
    assert max(map(len, text.splitlines())) <= 80
    assert set(COMMANDS) <= set(re.findall(r"\w+", text))


def test_help_groups_the_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    headings = re.findall(r"^(\w+):$", capsys.readouterr().out, re.MULTILINE)
    assert headings == ["Diagnose", "Fix", "Monitor", "Develop", "Other", "Options"]


def test_ls_is_an_alias_of_list(capsys: pytest.CaptureFixture[str]) -> None:
    helps = []
    for name in ("ls", "list"):
        assert main(["help", name]) == 0
        helps.append(capsys.readouterr().out.splitlines()[1:])
    assert helps[0] == helps[1]


@pytest.mark.parametrize("flag", ["--version", "-V"])
def test_version_flag_prints_name_and_version(
    flag: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([flag]) == 0
    assert capsys.readouterr().out == f"lockdoctor {__version__}\n"


@pytest.mark.parametrize(
    ("argv", "sentence"),
    [
        ("scan --json", "No prefix given. Add `--prefix /my-lock/`, or list prefixes in"),
        ("scan --prefix=", "An empty prefix would select every key."),
        ("scan --prefix /a --all-keys", "--all-keys cannot be combined with a prefix"),
        ("scan /a --all-keys", "--all-keys cannot be combined with a prefix"),
        ("scan /a -o xml", "Invalid value for '-o' / '--format': 'xml'"),
        ("scan --prefix-hex 2f6", "--prefix-hex '2f6' is not valid hex"),
        ("scan --prefix /a --window 60", "Invalid value for '--window': '60' has no unit;"),
        ("scan --prefix /a --max-hold=-5s", "Invalid value for '--max-hold': '-5s' is negative"),
        ("scan --prefix /a --dial-timeout 2", "Invalid value for '--dial-timeout': '2' has no"),
        ("scan --prefix /a --max-rate 0", "Invalid value for '--max-rate': '0' is not a positive"),
        (
            "scan --prefix /a --format xml",
            "Invalid value for '-o' / '--format': 'xml' is not one of: table,",
        ),
        ("scan --prefix /a --kind ignore", "Invalid value for '--kind': 'ignore' is not one of"),
        ("scan --prefix /a --cluster x", "--cluster x needs a config file"),
        ("scan --prefix /a --config no.toml", "Cannot read the config file no.toml: no such"),
        ("scan --prefix /a --endpoints ,", "The list of endpoints is empty"),
        ("scan --prefix /a --user ops", "No password for the user 'ops'. Add `--password-file"),
        ("scan --prefix /a --cert c", "A client certificate needs its key"),
        ("scan --prefix /a --insecure-transport=no", "Invalid value for '--insecure-transport':"),
        ("scan --prefix /a --user o --auth-token-file f", "--user and --auth-token-file are"),
        ("scan --prefix /a --auth-token-file no", "Cannot read the token file no: no such file"),
        ("scan --prefix", "Option '--prefix' requires an argument. See `lockdoctor scan --help`"),
        ("history runs /b", "Got unexpected extra argument"),
        ("scan --windw 1s", "No such option"),
        ("scam", "No such command 'scam'. Did you mean scan? See `lockdoctor --help`."),
        ("--endpoints a:1 scam /a", "No such command 'scam'. Did you mean scan?"),
        ("get /a", "No such command 'get'. Did you mean list?"),
        ("describe /a", "No such command 'describe'. Did you mean show?"),
        ("who /a", "No such command 'who'. Did you mean show?"),
        ("top", "No such command 'top'. Did you mean watch?"),
        ("map", "No such command 'map'. Did you mean scan --all-keys?"),
        ("completion", "Name one shell: bash, zsh or fish."),
        ("help completion", "Name one shell: bash, zsh or fish."),
        ("completion tcsh", "Name one shell: bash, zsh or fish."),
        ("serve --json", "No such option"),
        ("ls check --bogus", "No such option"),
        ("--cluster check scan --bogus", "No such option"),
        ("chekc check", "No such command 'chekc'. Did you mean check?"),
        ("xyzzy", "No such command 'xyzzy'. See `lockdoctor --help`."),
        ("history shwo /a", "No such command 'shwo'. Did you mean show? See `lockdoctor history"),
        ("help conection", "Unknown command or topic 'conection'. Did you mean connection?"),
        ("help xyzzy", "Unknown command or topic 'xyzzy'. See `lockdoctor help`."),
        (
            "explain leaked-lok",
            "'leaked-lok' is not a status, verdict, column or lint rule. Did you mean leaked-lock?",
        ),
    ],
)
def test_usage_error_prints_one_line_and_exits_2(
    argv: str, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(argv.split()) == 2

    out, err = capsys.readouterr()
    assert out == ""
    assert err.startswith(f"lockdoctor: {sentence}")
    assert err.count("\n") == 1


def test_config_error_names_its_line_and_exits_2(capsys: pytest.CaptureFixture[str]) -> None:
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/a/"\nmax_hold = "5"\n')

    assert main(["scan"]) == 2
    assert capsys.readouterr().err == (
        "lockdoctor: lockdoctor.toml line 3: max_hold: '5' has no unit;"
        " write 5s for seconds, 5m for minutes.\n"
    )


def test_invalid_environment_variable_is_named_and_exits_2(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDCTL_COMMAND_TIMEOUT", "5")

    assert main(["scan", "--prefix", "/a"]) == 2
    assert capsys.readouterr().err.startswith("lockdoctor: ETCDCTL_COMMAND_TIMEOUT: '5' has no")


@pytest.mark.parametrize(
    ("variable", "text", "sentence"),
    [
        ("ETCDCTL_INSECURE_TRANSPORT", "no", "ETCDCTL_INSECURE_TRANSPORT: 'no' is not true or"),
        ("ETCDCTL_KEEPALIVE_TIME", "2", "ETCDCTL_KEEPALIVE_TIME: '2' has no unit"),
    ],
)
def test_invalid_connection_variable_exits_2_or_3_for_check(
    variable: str,
    text: str,
    sentence: str,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(variable, text)

    assert main(["scan", "--prefix", "/a"]) == 2
    assert capsys.readouterr().err.startswith(f"lockdoctor: {sentence}")
    assert main(["check", "--prefix", "/a"]) == 3
    assert sentence in capsys.readouterr().out


def test_unknown_variable_and_skipped_tls_verification_warn(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDCTL_CA_CERT", "secret.pem")
    monkeypatch.setenv("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true")
    argv = ["scan", "--prefix", "/a", "--endpoints", CLOSED_PORT, "--dial-timeout", "1s"]

    assert main(argv) == 3
    ignored, unverified, refused = capsys.readouterr().err.splitlines()
    assert ignored == "lockdoctor: Ignored, because etcdctl has no such variable: ETCDCTL_CA_CERT."
    assert "not verified (--insecure-skip-tls-verify)" in unverified
    assert CLOSED_PORT in refused


def test_control_characters_in_errors_are_escaped(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["scan", "--prefix", "/a", "--config", "a\x1b[31m\nb\udcff"]) == 2

    assert capsys.readouterr().err == (
        "lockdoctor: Cannot read the config file a\\x1b[31m\\nb\\xff: no such file."
        " Check the path.\n"
    )


def test_unreachable_cluster_prints_one_line_and_exits_3() -> None:
    done = run_process("scan", "--prefix", "/a", "--endpoints", CLOSED_PORT, "--dial-timeout", "1s")

    assert done.returncode == 3
    assert done.stdout == ""
    assert done.stderr.startswith("lockdoctor: ")
    assert done.stderr.count("\n") == 1
    assert CLOSED_PORT in done.stderr


def test_debug_prints_traceback_before_error() -> None:
    argv = ("scan", "--prefix", "/a", "--config", "no.toml")

    for done in (
        run_process(*argv, "--debug"),
        run_process("--debug", *argv),
        run_process(*argv, LOCKDOCTOR_DEBUG="1"),
    ):
        assert done.returncode == 2
        assert done.stderr.startswith("Traceback")
        assert done.stderr.splitlines()[-1].startswith("lockdoctor: Cannot read the config file")


def test_password_is_never_printed_even_with_debug() -> None:
    environ = {"ETCDCTL_PASSWORD": "hunter2", "LOCKDOCTOR_DEBUG": "1"}
    argv = ("scan", "--prefix", "/a", "--endpoints", CLOSED_PORT, "--dial-timeout", "1s")

    for done in (
        run_process(*argv, "--user", "ops", **environ),
        run_process(*argv, "--user", "ops:hunter2"),
        run_process(*argv, "--user", "ops", "--password", "hunter2", "--debug"),
        run_process(
            *argv, "--user", "ops", "--password", "hunter2", "--password-file", "x", "--debug"
        ),
        run_process("scan", "--pasword=hunter2"),
    ):
        assert done.returncode in {2, 3}
        assert "hunter2" not in done.stdout + done.stderr


@pytest.mark.parametrize(
    "words",
    [
        ["scan", "--help"],
        *(["history", "runs", "-o", output_format] for output_format in ("table", "json", "csv")),
    ],
)
def test_broken_pipe_exits_141_silently(words: list[str], tmp_path: Path) -> None:
    stored(tmp_path / "history", a_run())
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe:
        done = subprocess.run(
            [*PROGRAM, *words],
            env={**os.environ, "LOCKDOCTOR_HISTORY": str(tmp_path / "history")},
            stdout=pipe,
            stderr=subprocess.PIPE,
            timeout=60,
            check=False,
        )

    assert done.returncode == 141
    assert done.stderr == b""


@pytest.mark.parametrize(
    "words",
    [
        ["revoke", "--yes", "--from-plan"],
        ["scan", "--prefix", "/l/", "--no-history", "--pprof-file"],
    ],
    ids=lambda words: words[0],
)
def test_sigterm_during_blocking_read_exits_130_silently(words: list[str], tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    command = [*PROGRAM, *words, str(pipe)]
    with (
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process,
        pipe.open("wb"),  # blocks until the process opens the pipe, which then blocks reading
    ):
        out = None
        while out is None:  # a signal just before the read is handled only after it, so retry
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                out, _ = process.communicate(timeout=3)

    assert (process.returncode, out) == (130, b"")


@pytest.mark.parametrize("words", [["version"], ["version", "-o", "json"]], ids=" ".join)
def test_version_command_lists_library_versions(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == 0
    out = capsys.readouterr().out

    if words == ["version"]:
        assert out.splitlines()[0] == f"lockdoctor {__version__}"
        assert re.search(r"^etcd3 \d", out, re.MULTILINE)
    else:
        document = json.loads(out)
        assert document["lockdoctor"] == __version__
        assert document["python"] == platform.python_version()
        assert "etcd3" in document["libraries"]


@pytest.mark.parametrize(
    "argv",
    [
        ("scan", "/a", "/b"),
        ("scan", "-p", "/a", "-p", "/b"),
        ("check", "/a", "--prefix", "/b"),
        ("selfcheck", "/a", "/b"),
    ],
    ids=" ".join,
)
def test_prefixes_are_accepted_as_arguments_or_flags(argv: tuple[str, ...]) -> None:
    parsed = load_command(argv[0]).make_context(argv[0], list(argv[1:]))

    assert [*parsed.params["positional"], *parsed.params["prefix"]] == ["/a", "/b"]


@pytest.mark.parametrize(
    "argv",
    [
        ("scan", "/a", "-q", "-o", "json"),
        ("check", "/a", "-q", "-ojson"),
        ("show", "/a", "-q", "-o", "json"),
        ("revoke", "-q", "-o", "json"),
    ],
    ids=" ".join,
)
def test_short_flags_set_quiet_and_format(argv: tuple[str, ...]) -> None:
    parsed = load_command(argv[0]).make_context(argv[0], list(argv[1:]))

    assert parsed.params["quiet"] is True
    assert parsed.params["format"] == "json"


@pytest.mark.parametrize("words", [["version"], ["--version"], ["explain"], ["check", "/a"]])
def test_closed_stdout_prints_one_line_and_exits_3(words: list[str]) -> None:
    """Otherwise the next file opened would get descriptor 1, and the output with it."""
    done = subprocess.run(
        ["sh", "-c", 'exec "$@" >&-', "sh", *PROGRAM, *words],
        stderr=subprocess.PIPE,
        text=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == 3
    assert done.stderr.splitlines() == [
        "lockdoctor: Standard output is closed. Redirect it, for example to /dev/null."
    ]


def test_closed_stdin_and_stderr_are_tolerated() -> None:
    done = subprocess.run(
        ["sh", "-c", 'exec "$@" <&- 2>&-', "sh", *PROGRAM, "version"],
        stdout=subprocess.PIPE,
        text=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == 0
    assert done.stdout.startswith("lockdoctor ")


def test_character_that_the_locale_lacks_is_escaped(tmp_path: Path) -> None:
    stored(source := tmp_path / "history", a_run())

    done = run_process(
        "history", "copy", str(source), f"{tmp_path}/schön", PYTHONIOENCODING="ascii"
    )

    assert done.returncode == 0
    assert r"sch\xf6n" in done.stdout


def test_force_color_enables_color_unless_no_color_is_set(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NO_COLOR", raising=False)

    assert "\x1b[" in run_process("explain", FORCE_COLOR="1").stdout
    assert "\x1b[" not in run_process("explain", FORCE_COLOR="1", NO_COLOR="1").stdout
    assert "\x1b[" not in run_process("explain").stdout


def test_narrow_terminal_does_not_split_verdict_names() -> None:
    text = run_process("explain", COLUMNS="20").stdout

    assert {kind.value for kind in VerdictKind} - {"healthy", "undetermined"} <= set(text.split())


@pytest.mark.parametrize(
    ("endpoints", "remedy"),
    [
        ((), "That is the default endpoint. To use another: `export ETCDCTL_ENDPOINTS=HOST:2379`"),
        (("10.0.0.5:2379",), "Check etcd's health, the network, and the address."),
    ],
)
def test_connection_error_says_how_to_set_the_endpoint(
    endpoints: tuple[str, ...], remedy: str
) -> None:
    settings = ConnectionSettings(endpoints=endpoints) if endpoints else ConnectionSettings()

    error = asyncio.run(no_member_error((), None, settings))

    assert str(error).endswith(f" {remedy}")


@pytest.mark.parametrize(
    ("environ", "cluster", "is_suggested"),
    [({}, None, True), ({}, "local", False), ({"ETCDCTL_ENDPOINTS": "a:1"}, None, False)],
)
def test_connection_error_suggests_the_clusters_if_nothing_chose_an_address(
    tmp_path: Path, environ: dict[str, str], cluster: str | None, *, is_suggested: bool
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_text('[clusters.prod]\nendpoints = ["prod:1"]\n[clusters.local]\n')
    flags = ConnectionFlags(cluster=cluster)
    settings = resolve_connection_settings(flags, read_config(file), environ)

    error = asyncio.run(no_member_error((), None, settings))

    assert ("`--cluster prod` or `--cluster local`" in str(error)) is is_suggested
    assert "prod:1" not in settings.endpoints
