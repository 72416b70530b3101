"""Delivery of a check's result to stdout, files and the ping URL, including failures."""

import json
import sys
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import AnyCheckResult
from lockdoctor.commands.check.options import CheckFormat, ReportFlags
from lockdoctor.commands.check.reporter import build_reporter, guess_reporter
from lockdoctor.errors import ConfigError
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock, a_leak

OK = a_check_result(a_healthy_lock())
CRITICAL = a_check_result(a_leak())


def report(checked: AnyCheckResult, *, by_signal: bool = False, **flags: Any) -> int:
    return build_reporter(ReportFlags(**flags)).report(checked, by_signal=by_signal)


@pytest.mark.parametrize(("checked", "status"), [(OK, 0), (CRITICAL, 2), (FAILED, 3)])
def test_exit_code_matches_status_line(
    checked: AnyCheckResult, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert report(checked) == status

    out, err = capsys.readouterr()
    assert out.startswith(f"LOCKDOCTOR {checked.health.name} - ")
    assert err == ""


def test_cluster_and_custom_labels_are_on_every_metric(tmp_path: Path) -> None:
    """Otherwise the textfiles of two clusters would collide."""
    for name in ("production", "staging"):
        reporter = build_reporter(ReportFlags(textfile=tmp_path / name, label=["dc=ams1"]))
        replace(reporter, cluster=name).report(CRITICAL)
    textfiles = {name: (tmp_path / name).read_text() for name in ("production", "staging")}
    samples = {
        name: {line.rpartition(" ")[0] for line in textfile.splitlines() if line[0] != "#"}
        for name, textfile in textfiles.items()
    }

    assert all('dc="ams1"' in sample for textfile in samples.values() for sample in textfile)
    assert not samples["production"] & samples["staging"]


def test_labels_and_cluster_are_recovered_from_invalid_command_line() -> None:
    args = ["check", "--cluster", "lab", "--label", "dc=ams1", "--no-such-flag"]

    assert dict(guess_reporter(args).labels) == {"dc": "ams1"}
    assert guess_reporter(args).cluster == "lab"
    assert dict(guess_reporter([*args, "--label=cluster=x", "--label=bad"]).labels) == {
        "dc": "ams1",
        "cluster": "x",
    }


@pytest.mark.parametrize(
    ("label", "why"),
    [
        ("dc", "Write NAME=VALUE"),
        ("1st=x", "Write NAME=VALUE"),
        ("__name__=x", "Write NAME=VALUE"),
        ("verdict=x", "this label is reserved"),
        ("lock=orders", "this label is reserved"),
    ],
)
def test_invalid_or_reserved_label_is_rejected(label: str, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        build_reporter(ReportFlags(label=[label]))


def test_signal_exits_130_and_still_prints_result(capsys: pytest.CaptureFixture[str]) -> None:
    assert report(CRITICAL, by_signal=True) == 130
    assert "CRITICAL" in capsys.readouterr().out


def test_each_output_file_gets_its_own_format(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    forms = ["json", "nagios", "prometheus", "table"]
    output = [f"{form}={tmp_path / form}" for form in forms]
    textfile = tmp_path / "a=b.prom"

    assert report(CRITICAL, output=output, textfile=textfile, format=CheckFormat.JSON) == 2

    printed = json.loads(capsys.readouterr().out)
    assert json.loads((tmp_path / "json").read_text()) == printed
    assert (tmp_path / "nagios").read_text().startswith("LOCKDOCTOR CRITICAL - ")
    assert (tmp_path / "table").read_text().startswith("LOCKDOCTOR CRITICAL - ")
    assert '\nlockdoctor_status{cluster=""} 2.0\n' in (tmp_path / "prometheus").read_text()
    assert (tmp_path / "a=b.prom").read_text() == (tmp_path / "prometheus").read_text()


def test_quiet_suppresses_only_ok_on_stdout(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Cron mails whatever is printed. Files are still written."""
    assert report(OK, quiet=True, textfile=tmp_path / "x") == 0
    assert capsys.readouterr().out == ""
    assert (tmp_path / "x").exists()

    assert report(CRITICAL, quiet=True) == 2
    assert capsys.readouterr().out != ""


def test_unwritable_file_is_unknown_unless_critical(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flags: dict[str, Any] = {
        "output": [f"json={tmp_path / 'no' / 'x'}"],
        "textfile": tmp_path / "x.prom",
    }

    assert report(OK, **flags) == 3
    assert "No such file or directory" in capsys.readouterr().out
    assert '\nlockdoctor_status{cluster=""} 3.0\n' in (tmp_path / "x.prom").read_text()
    assert report(CRITICAL, **flags) == 2
    assert report(FAILED, **flags) == 3
    assert "nobody listens; Cannot write" in capsys.readouterr().out


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs Linux's /dev/full")
@pytest.mark.parametrize(("checked", "status"), [(OK, 3), (CRITICAL, 2)])
def test_full_stdout_is_reported_on_stderr_and_never_ok(
    checked: AnyCheckResult,
    status: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    with Path("/dev/full").open("w") as full:
        monkeypatch.setattr(sys, "stdout", full)
        assert report(checked) == status
        monkeypatch.undo()

    assert capsys.readouterr().err == (
        "lockdoctor: Cannot write the result to standard output: No space left on device.\n"
    )


def test_failed_ping_warns_unless_quiet_and_keeps_exit_code(
    capsys: pytest.CaptureFixture[str],
) -> None:
    url = "http://127.0.0.1:1/secret"

    assert report(OK, ping_url=url) == 0
    assert capsys.readouterr().err == (
        "lockdoctor: the ping to 127.0.0.1 failed: connection refused\n"
    )
    assert report(OK, ping_url=url, quiet=True) == 0
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize("output", ["json", "json=", "xml=/x", "=/x", "/x"])
def test_invalid_output_flag_error_lists_formats(output: str) -> None:
    with pytest.raises(ConfigError, match="FORMAT=FILE, with one of nagios, json, prometheus"):
        build_reporter(ReportFlags(output=[output]))


def test_ping_url_is_hidden_in_repr_and_errors() -> None:
    flags = ReportFlags(ping_url="ftp://secret/")

    assert "secret" not in repr(flags)
    with pytest.raises(ConfigError) as raised:
        build_reporter(flags)
    assert "secret" not in str(raised.value)


def test_outputs_are_recovered_from_invalid_command_line() -> None:
    line = (
        "check --prefx /a --textfile=/x=y.prom --format json --output nagios=/z --output bad"
        " --ping-url ftp://x --quiet --timeout"
    )
    guessed = guess_reporter(line.split())
    expected = build_reporter(
        ReportFlags(format=CheckFormat.JSON, output=["nagios=/z"], textfile=Path("/x=y.prom"))
    )

    assert set(guessed.files) == set(expected.files)
    assert replace(guessed, files=()) == replace(expected, files=())


def test_invalid_format_falls_back_to_nagios() -> None:
    assert guess_reporter(["check", "--format", "xml"]).stdout_format == "nagios"
    assert guess_reporter(["check", "--format"]).stdout_format == "nagios"
