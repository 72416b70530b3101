"""`check --changes` prints a finding when it appears, escalates, resolves or is due again."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.check.changes import NO_RECORD, ChangePrinter, identify_job
from lockdoctor.check.health import CheckOutcome, ClusterChecks
from lockdoctor.check.options import CheckFlags
from lockdoctor.cli.main import main
from lockdoctor.config.file import Config
from lockdoctor.errors import OutputError
from lockdoctor.evidence.cluster_changes import Disruption, DisruptionKind
from tests.support.factories.checks import (
    FAILED,
    a_check_result,
    a_healthy_lock,
    a_leak,
    a_suspect,
    some_clusters,
)
from tests.support.factories.remediation_examples import UNATTENDED
from tests.support.factories.reports import NOON
from tests.support.http_sink import http_sink

CRON_S, HOUR_S = 300.0, 3600.0
HEALTHY = a_check_result(a_healthy_lock())
LEAKED = a_check_result(a_leak())
BLOCKING = a_check_result(a_suspect(b"/my-lock/orders", waiters=2))
CLOSED_PORT = "127.0.0.1:1"


class Cron:
    """Reports a result every five minutes, and returns the mail."""

    def __init__(self, history: Path | None, capsys: pytest.CaptureFixture[str]) -> None:
        self.printer, self.now = ChangePrinter(job="job", history=history), NOON
        self._capsys = capsys

    def mail(self, check: CheckOutcome, warning: str = "") -> str:
        self.now += CRON_S
        with self.printer.hold_warnings():
            sys.stderr.write(warning)
            has_printed = self.printer.print_changes(check, "ams1", self.now)
        out, err = self._capsys.readouterr()
        assert (has_printed, err) == (bool(out), "")
        return out

    def labels(self, *checks: CheckOutcome) -> list[str]:
        """Return the first word of each check's mail; "" if there is none."""
        return [self.mail(check).partition(" ")[0] for check in checks]


@pytest.fixture
def cron(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Cron:
    return Cron(tmp_path / "history", capsys)


def test_finding_is_printed_when_it_appears_escalates_and_resolves(cron: Cron) -> None:
    labels = cron.labels(HEALTHY, BLOCKING, BLOCKING, LEAKED, BLOCKING, LEAKED, HEALTHY, HEALTHY)

    assert labels == ["", "WARNING", "", "CRITICAL", "", "", "RESOLVED", ""]


@pytest.mark.parametrize("check", [LEAKED, FAILED], ids=["finding", "failure"])
def test_reminder_is_printed_every_four_hours(cron: Cron, check: CheckOutcome) -> None:
    minutes = [5 * number for number in range(100) if cron.mail(check)]

    assert minutes == [0, 240, 480]


def test_failure_and_recovery_are_changes_and_resolve_no_finding(cron: Cron) -> None:
    assert cron.labels(LEAKED, FAILED, FAILED) == ["CRITICAL", "UNKNOWN", ""]
    recovery = cron.mail(LEAKED)

    assert recovery.startswith("RESOLVED on ams1: the check works again")
    assert "Still open" in recovery


def test_recovery_is_printed_even_in_a_first_run(cron: Cron) -> None:
    first_run = a_check_result(a_healthy_lock(), past_runs=0)

    assert cron.labels(FAILED, first_run) == ["UNKNOWN", "RESOLVED"]


def test_new_warning_leads_before_an_open_critical_finding(cron: Cron) -> None:
    cron.mail(LEAKED)
    cron.now += 4 * HOUR_S
    first, *_, command = cron.mail(
        a_check_result(a_leak(), a_suspect(b"/my-lock/export", waiters=1))
    ).splitlines()

    assert first == "WARNING on ams1: /my-lock/export is blocking (new)"
    assert command.split() == ["lockdoctor", "show", "/my-lock/export"]


def test_restart_of_etcd_is_no_change(cron: Cron) -> None:
    restart = Disruption(kind=DisruptionKind.NEW_TERM, after_at=NOON - 60, by_at=NOON)

    assert cron.mail(a_check_result(a_healthy_lock(), changes=(restart,))) == ""


def test_write_by_treat_is_printed_although_the_finding_is_known(cron: Cron) -> None:
    cron.mail(LEAKED)

    assert cron.mail(replace(LEAKED, remediation=replace(UNATTENDED[1], results=()))) == ""
    assert "--treat /my-lock/orders" in cron.mail(replace(LEAKED, remediation=UNATTENDED[1]))


def test_warning_on_stderr_is_printed_once(cron: Cron) -> None:
    mails = [cron.mail(HEALTHY, "lockdoctor: Prefer --cacert.\n") for _ in range(60)]

    assert "Prefer --cacert." in mails[0]
    assert not any(mails[1:])


def test_setting_without_an_effect_is_printed_once(cron: Cron) -> None:
    mails = []
    for _ in range(2):
        cron.printer = cron.printer.with_config(Config(warnings=("max_hold has no effect.",)))
        mails.append(cron.mail(HEALTHY))

    assert ["max_hold" in mail for mail in mails] == [True, False]


@pytest.mark.parametrize("is_broken", [False, True], ids=["no history", "broken history"])
def test_without_a_history_every_check_that_is_not_ok_prints(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], *, is_broken: bool
) -> None:
    cron = Cron(tmp_path if is_broken else None, capsys)

    assert cron.labels(LEAKED, LEAKED, FAILED, HEALTHY) == ["CRITICAL", "CRITICAL", "UNKNOWN", ""]
    assert NO_RECORD in cron.mail(LEAKED)


def test_change_that_could_not_be_printed_is_printed_by_the_next_check(
    cron: Cron, monkeypatch: pytest.MonkeyPatch
) -> None:
    class FullDisk:
        def write(self, _: str) -> None:
            raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", FullDisk())
        with pytest.raises(OutputError):
            cron.printer.print_changes(LEAKED, "ams1", NOON)

    assert cron.labels(LEAKED, LEAKED) == ["CRITICAL", ""]


def test_each_cluster_and_the_run_itself_have_their_own_record(cron: Cron) -> None:
    def headlines(check: CheckOutcome) -> list[str]:
        lines = cron.mail(check).splitlines()
        return [line.partition(":")[0] for line in lines if line.split(" ")[1:2] == ["on"]]

    healthy = ClusterChecks(by_name=dict.fromkeys(some_clusters().by_name, HEALTHY), took_s=1)

    assert headlines(some_clusters()) == ["CRITICAL on fra1", "UNKNOWN on lon|1"]
    assert headlines(some_clusters()) == []
    assert headlines(some_clusters().with_problem("Cannot write a.prom")) == ["UNKNOWN on ams1"]
    assert headlines(healthy) == ["RESOLVED on ams1", "RESOLVED on fra1", "RESOLVED on lon|1"]


@pytest.mark.parametrize(
    ("flags", "environ", "is_terminal", "is_same"),
    [
        ({"max_hold_s": 60.0}, {"PATH": "/bin"}, False, True),
        ({"prefix": ["/b/"]}, {}, False, False),
        ({"cluster": "fra1"}, {}, False, False),
        ({}, {"ETCDCTL_ENDPOINTS": "fra1:2379"}, False, False),
        ({}, {}, True, False),
    ],
)
def test_record_depends_on_cluster_prefixes_and_terminal_but_not_on_limits(
    flags: dict[str, Any], environ: dict[str, str], *, is_terminal: bool, is_same: bool
) -> None:
    job = identify_job(CheckFlags(positional=["/a/"]), {}, is_terminal=False)
    other = identify_job(CheckFlags(positional=["/a/"], **flags), environ, is_terminal=is_terminal)

    assert (job == other) is is_same


@pytest.mark.parametrize(
    "flags",
    [[], ["--user=ops", "--password-file=/no/such/file"], ["--cluster=missing"]],
    ids=["unreachable", "no password file", "unknown cluster"],
)
def test_broken_check_prints_once_and_always_exits_unknown(
    flags: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    args = ["check", "/a/", "--changes", f"--endpoints={CLOSED_PORT}", f"--history={tmp_path}/h"]

    assert main([*args, *flags]) == 3
    assert capsys.readouterr().out.startswith("UNKNOWN")
    assert main([*args, *flags]) == 3
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(("line", "mails"), [("max_hld = 5", 1), ("max_hold = ", 2)])
def test_invalid_config_prints_once_unless_its_history_is_unreadable_too(
    line: str, mails: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "lockdoctor.toml"
    config.write_text(f'history = "h"\n[[prefix]]\nprefix = "/a/"\n{line}\n')

    assert [main(["check", "--changes", f"--config={config}"]) for _ in range(2)] == [3, 3]
    assert capsys.readouterr().out.count("line 4") == mails


def test_changes_and_notify_do_not_use_up_each_others_message(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with http_sink() as sink:
        args = ["check", "/a/", f"--endpoints={CLOSED_PORT}", f"--history={tmp_path}/h"]
        main([*args, "--changes", "--notify-unknown", f"--notify=webhook+{sink.url}"])

    assert len(sink.take()) == 1
    assert capsys.readouterr().out.startswith(f"UNKNOWN on {CLOSED_PORT}")


def test_changes_refuses_another_format(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["check", "/a/", "--changes", "-o", "json"]) == 3
    assert "--output json=FILE" in capsys.readouterr().out
