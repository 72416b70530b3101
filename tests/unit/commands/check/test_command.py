"""`lockdoctor check` without a running etcd: usage errors and failures."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.check import runner as check_run
from lockdoctor.commands.check.metrics import METRIC_NAMES
from lockdoctor.commands.check.options import CheckFlags, StatusFlags
from lockdoctor.commands.check.runner import parse_metric_limits
from lockdoctor.config.file import Config
from lockdoctor.core.locks.policy import ConfigTable
from lockdoctor.errors import ConfigError
from lockdoctor.scan.prepare import build_scan_request, prepare_run
from lockdoctor.scan.request import ScanMode
from tests.support.commands.process import run_process
from tests.support.paths import ROOT

OPTIONS = (
    *("--prefix", "--warning", "--critical", "--first-run-unknown", "--timeout", "--history"),
    *("--no-history", "--format", "--output", "--textfile", "--ping-url", "--quiet"),
    "--max-hold",
)
CLOSED_PORT = "127.0.0.1:1"
"""Only root can listen on this port, so connections are refused."""

UNREACHABLE_CHECK = ("check", "--prefix", "/a", "--endpoints", CLOSED_PORT, "--dial-timeout", "1s")


@pytest.fixture(autouse=True)
def _isolated_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the developer's own config."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))


def test_help_lists_options_and_metrics_within_80_columns(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["check", "--help"]) == 0

    text = capsys.readouterr().out
    assert {*re.findall(r"--[a-z-]+", text)} >= {*OPTIONS}
    assert set(re.findall(r"\w+", text)) >= {*METRIC_NAMES}
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize(
    ("argv", "sentence"),
    [
        ("", "No prefix given. Add `--prefix /my-lock/`, or list prefixes in lockdoctor.toml."),
        ("--prefix /a --windw 1", "No such option: --windw"),
        ("--prefix", "Option '--prefix' requires an argument"),
        ("--prefix /a --timeout 5", "Invalid value for '--timeout': '5' has no unit;"),
        (
            "--prefix /a --format xml",
            "Invalid value for '-o' / '--format': 'xml' is not one of:",
        ),
        ("--prefix /a --config no.toml", "Cannot read the config file no.toml: no such file"),
        ("--prefix /a -w waiters", "--warning waiters: '' is not a range;"),
        ("--prefix /a -c x=1", "--critical x=1 is invalid. Write METRIC=RANGE, with one of"),
        ("--prefix /a --user ops", "No password for the user 'ops'. Add `--password-file"),
        ("--prefix /a --history x --no-history", "--history and --no-history exclude"),
        ("--prefix /a --output x", "--output x is invalid. Write FORMAT=FILE"),
    ],
)
def test_usage_error_is_unknown_in_one_line(
    argv: str, sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """A typo in a crontab must not look CRITICAL, and the textfile must report up 0."""
    assert main(["check", "--textfile", "x.prom", *argv.split()]) == 3

    out, err = capsys.readouterr()
    assert out.startswith(f"LOCKDOCTOR UNKNOWN - {sentence}")
    assert out.count("\n") == 1
    assert err == ""
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 0.0\n", Path("x.prom").read_text())


def test_unknown_option_exits_3_for_check_and_2_for_scan(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["--nonsense", "check"]) == 3
    assert capsys.readouterr().out.startswith("LOCKDOCTOR UNKNOWN - No such option")
    assert main(["scan", "--prefix", "check", "--nonsense"]) == 2
    assert capsys.readouterr().out == ""


def test_config_error_is_unknown_with_line_number(capsys: pytest.CaptureFixture[str]) -> None:
    Path("lockdoctor.toml").write_text('[[accept]]\nlock = "/a"\nverdict = "leaked-lock"\n')

    assert main(["check"]) == 3
    assert capsys.readouterr().out.startswith(
        "LOCKDOCTOR UNKNOWN - lockdoctor.toml line 1: an [[accept]] needs verdict, until and"
    )


def test_unreachable_etcd_is_unknown_in_every_output() -> None:
    result = run_process(*UNREACHABLE_CHECK, "--textfile", "x.prom", "--output", "json=x.json")

    assert (result.returncode, result.stderr) == (3, "")
    (line,) = result.stdout.splitlines()
    assert line.startswith("LOCKDOCTOR UNKNOWN - Cannot reach etcd: 127.0.0.1:1:")
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 0.0\n", Path("x.prom").read_text())
    assert '"status": "unknown"' in Path("x.json").read_text()


@pytest.mark.parametrize("error", [RuntimeError("boom | x=1\nsecond"), MemoryError()])
def test_internal_error_is_unknown_in_one_line_with_traceback_on_stderr(
    error: Exception, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:

    def broken(*_: object) -> None:
        raise error

    monkeypatch.setattr(check_run, "execute_scan", broken)

    assert main([*UNREACHABLE_CHECK, "--textfile", "x.prom"]) == 3
    out, err = capsys.readouterr()
    assert out.startswith(f"LOCKDOCTOR UNKNOWN - Internal error: {type(error).__name__}")
    assert (out.count("\n"), out.count("|")) == (1, 1)
    assert "Traceback" in err
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 0.0\n", Path("x.prom").read_text())


def test_import_error_is_unknown(tmp_path: Path) -> None:
    (tmp_path / "grpc.py").write_text("raise ImportError('libstdc++.so.6 is missing')")
    code = (
        f"import sys; sys.path.insert(0, {str(tmp_path)!r}); from lockdoctor.cli.main import main;"
        f"sys.exit(main({[*UNREACHABLE_CHECK]!r}))"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False
    )

    assert result.returncode == 3
    assert result.stdout.startswith("LOCKDOCTOR UNKNOWN - ")
    assert result.stdout.count("\n") == 1
    assert "Traceback" in result.stderr


def test_debug_prints_traceback_and_keeps_status_line() -> None:
    for result in (
        run_process(*UNREACHABLE_CHECK, "--debug"),
        run_process(*UNREACHABLE_CHECK, LOCKDOCTOR_DEBUG="1"),
    ):
        assert result.returncode == 3
        assert result.stdout.count("\n") == 1
        assert "Traceback" in result.stderr


def test_password_and_ping_url_are_never_printed() -> None:
    for result in (
        run_process(*UNREACHABLE_CHECK, "--user", "ops:hunter2", "--debug"),
        run_process(*UNREACHABLE_CHECK, "--ping-url", "http://127.0.0.1:1/hunter2", "--debug"),
        run_process(*UNREACHABLE_CHECK, "--ping-url", "http://ops:hunter2@127.0.0.1/", "--debug"),
        run_process(
            *UNREACHABLE_CHECK, "--pign-url=http://127.0.0.1:1/hunter2", "--ping-url", "hunter2"
        ),
    ):
        assert result.returncode == 3
        assert "hunter2" not in result.stdout + result.stderr


def test_warning_and_critical_ranges_are_parsed_per_metric() -> None:
    limits = parse_metric_limits(
        StatusFlags(warning=["waiters=5", "locks=1:"], critical=["waiters=@9:10"])
    )

    assert {name: limit.text for name, limit in limits.warning.items()} == {
        "waiters": "5",
        "locks": "1:",
    }
    assert limits.critical["waiters"].text == "@9:10"


def test_second_range_for_same_metric_is_rejected() -> None:
    with pytest.raises(ConfigError, match="is a second range for waiters"):
        parse_metric_limits(StatusFlags(warning=["waiters=5", "waiters=6"]))


def test_request_samples_configured_prefixes_once_without_default_limit() -> None:
    config = Config(tables=(ConfigTable(b"/jobs/", {"max_hold_s": 60.0}), ConfigTable(b"/x/", {})))
    request = build_scan_request(prepare_run(CheckFlags(), ScanMode.CHECK, config))

    assert (request.mode, request.window_s, request.scans_sessions) == (ScanMode.CHECK, 0.0, True)
    assert request.prefixes == (b"/jobs/", b"/x/")
    assert request.policy.thresholds_for(b"/jobs/a").max_hold_s == 60.0
    assert request.policy.thresholds_for(b"/x/a").configured_limit_s is None
    assert request.policy.thresholds_for(b"/x/a").is_alerting
