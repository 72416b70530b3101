"""`check --changes` prints a finding when it appears, escalates, resolves or is due again."""

import contextlib
import sqlite3
import sys
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.cli.main import main
from lockdoctor.commands.check.changes import NO_RECORD, ChangePrinter
from lockdoctor.commands.check.health import CheckOutcome, ClusterChecks
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.notify import deduplication
from lockdoctor.commands.check.notify.deduplication import Claim, RecordStore, list_topics
from lockdoctor.core.evidence.cluster_changes import Disruption, DisruptionKind
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.report.notes import HistoryReplaced
from lockdoctor.errors import OutputError
from lockdoctor.history import sqlite_store
from tests.support.factories.checks import (
    FAILED,
    a_check_result,
    a_healthy_lock,
    a_leak,
    a_suspect,
    some_clusters,
)
from tests.support.factories.notifications import PEOPLE
from tests.support.factories.remediation_examples import UNATTENDED
from tests.support.factories.reports import NOON
from tests.support.http_sink import http_sink
from tests.support.scan.cron_jobs import FullDisk, a_job

CRON_S, HOUR_S = 300.0, 3600.0
HEALTHY = a_check_result(a_healthy_lock())
LEAKED = a_check_result(a_leak())
BLOCKING = a_check_result(a_suspect(b"/my-lock/orders", waiters=2))
CLOSED_PORT = "127.0.0.1:1"


class Cron:
    """Reports a result every five minutes, and returns the mail."""

    def __init__(self, job: Job, capsys: pytest.CaptureFixture[str]) -> None:
        self.printer, self.job, self.now = ChangePrinter(), job, NOON
        self._capsys = capsys

    def mail(self, check: CheckOutcome, warning: str = "") -> str:
        self.now += CRON_S
        with self.printer.hold_warnings():
            sys.stderr.write(warning)
            has_printed = self.printer.print_changes(self.job, check, "ams1", self.now)
        out, err = self._capsys.readouterr()
        assert (has_printed, err) == (bool(out), "")
        return out

    def labels(self, *checks: CheckOutcome) -> list[str]:
        """Return the first word of each check's mail; "" if there is none."""
        return [self.mail(check).partition(" ")[0] for check in checks]


@pytest.fixture
def cron(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Cron:
    return Cron(a_job(tmp_path), capsys)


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
    first, *others = cron.mail(
        a_check_result(a_leak(), a_suspect(b"/my-lock/export", waiters=1))
    ).splitlines()

    assert first == "WARNING on ams1: /my-lock/export is blocking (new)"
    assert "lockdoctor show /my-lock/export" in "\n".join(others)


def test_restart_of_etcd_is_no_change(cron: Cron) -> None:
    restart = Disruption(kind=DisruptionKind.NEW_TERM, after_at=NOON - 60, by_at=NOON)

    assert cron.mail(a_check_result(a_healthy_lock(), changes=(restart,))) == ""


def test_write_by_treat_is_printed_although_the_finding_is_known(cron: Cron) -> None:
    cron.mail(LEAKED)

    assert cron.mail(replace(LEAKED, remediation=replace(UNATTENDED[1], results=()))) == ""
    assert "--treat /my-lock/orders" in cron.mail(replace(LEAKED, remediation=UNATTENDED[1]))


@pytest.mark.parametrize("other", [b"/my-lock/export", b"/my-lock/orders-2"])
def test_lock_that_was_freed_is_not_listed_as_still_open(cron: Cron, other: bytes) -> None:
    both = a_check_result(a_leak(), a_suspect(other, waiters=2))
    cron.mail(both)

    lines = cron.mail(replace(both, remediation=UNATTENDED[1])).splitlines()

    (still_open,) = (line for line in lines if line.startswith("Still open"))
    assert f" {other.decode()} " in still_open
    assert "/my-lock/orders " not in still_open
    assert "The next check will confirm what --treat did." in lines


def test_lock_that_could_not_be_freed_is_still_open(cron: Cron) -> None:
    cron.mail(LEAKED)

    mail = cron.mail(replace(LEAKED, remediation=UNATTENDED[2]))

    assert "Still open since" in mail
    assert "will confirm" not in mail


def test_warning_on_stderr_is_printed_once(cron: Cron) -> None:
    mails = [cron.mail(HEALTHY, "lockdoctor: Prefer --cacert.\n") for _ in range(60)]

    assert "Prefer --cacert." in mails[0]
    assert not any(mails[1:])


def test_setting_without_an_effect_is_printed_once(cron: Cron) -> None:
    mails = []
    for _ in range(2):
        cron.printer.add_warnings(["max_hold has no effect."])
        mails.append(cron.mail(HEALTHY))

    assert ["max_hold" in mail for mail in mails] == [True, False]


@pytest.mark.parametrize("is_broken", [False, True], ids=["no history", "nothing can be written"])
def test_without_a_history_every_check_that_is_not_ok_prints(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], *, is_broken: bool
) -> None:
    place = tmp_path if is_broken else None
    cron = Cron(a_job(tmp_path, history=place, fallback=place), capsys)

    assert cron.labels(LEAKED, LEAKED, FAILED, HEALTHY) == ["CRITICAL", "CRITICAL", "UNKNOWN", ""]
    assert NO_RECORD in cron.mail(LEAKED)


def test_change_that_could_not_be_printed_is_printed_by_the_next_check(
    cron: Cron, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", FullDisk())
        with pytest.raises(OutputError):
            cron.printer.print_changes(cron.job, LEAKED, "ams1", NOON)

    assert cron.labels(LEAKED, LEAKED) == ["CRITICAL", ""]


def test_each_cluster_and_the_run_itself_have_their_own_record(cron: Cron) -> None:
    def headlines(check: CheckOutcome) -> list[str]:
        lines = cron.mail(check).splitlines()
        return [
            line.partition(":")[0]
            for line in lines
            if line.startswith(("CRITICAL", "UNKNOWN", "RESOLVED"))
        ]

    cron.job = replace(cron.job, clusters={name: name for name in some_clusters().by_name})
    healthy = ClusterChecks(by_name=dict.fromkeys(some_clusters().by_name, HEALTHY), took_s=1)

    assert headlines(some_clusters()) == ["CRITICAL on fra1", "UNKNOWN on lon|1"]
    assert headlines(some_clusters()) == []
    assert headlines(some_clusters().with_problem("Cannot write a.prom")) == ["UNKNOWN"]
    assert headlines(healthy) == ["RESOLVED on fra1", "RESOLVED", "RESOLVED on lon|1"]


def test_terminal_does_not_use_up_a_mail(cron: Cron) -> None:
    cron.printer = ChangePrinter(is_terminal=True)
    assert cron.labels(LEAKED, LEAKED) == ["CRITICAL", ""]
    cron.printer = ChangePrinter()

    assert cron.labels(LEAKED) == ["CRITICAL"]


def test_write_by_treat_is_printed_among_many_changes_and_after_a_lost_mail(cron: Cron) -> None:
    others = [a_suspect(b"/my-lock/" + bytes([name]), waiters=1) for name in b"ghijklmnopqr"]
    check = a_check_result(a_leak(), *others)
    with contextlib.redirect_stdout(FullDisk()), pytest.raises(OutputError):
        cron.printer.print_changes(cron.job, replace(check, remediation=UNATTENDED[1]), "", NOON)

    mail = cron.mail(check)

    assert "--treat /my-lock/orders: Deleted 1 key" in mail
    assert all(f"{lock.lock.name.decode()} " in mail for lock in others)
    assert cron.mail(check) == ""


def test_replaced_history_is_printed_once(cron: Cron) -> None:
    replaced = a_check_result(past_runs=0, notes=(HistoryReplaced("the history was damaged"),))

    assert "was damaged" in cron.mail(replaced)
    assert cron.mail(a_check_result(notes=("another note",))) == ""


def test_history_that_is_replaced_while_etcd_is_down_is_printed_too(cron: Cron) -> None:
    cron.mail(HEALTHY)
    cron.job.history.write_bytes(cron.job.history.read_bytes()[:5000])

    assert "was damaged" in cron.mail(FAILED)


def test_locked_history_prints_once_reminds_and_recovers(cron: Cron, monkeypatch) -> None:
    monkeypatch.setattr(deduplication, "open_history", partial(sqlite_store.open_history, wait_s=0))
    gap = CoverageGap(what=Part.OWN_RUN, count=None, why="The history is in use.", is_failure=True)
    failing = a_check_result(a_leak(), coverage_gaps=(gap,))
    cron.mail(LEAKED)
    with contextlib.closing(sqlite3.connect(cron.job.history)) as other:
        other.execute("BEGIN IMMEDIATE")
        assert cron.mail(failing).splitlines()[1] == "The history is in use."
        assert cron.mail(failing) == ""
        cron.now += 4 * HOUR_S
        assert "the check is failing (still open" in cron.mail(failing)

    assert cron.mail(LEAKED).startswith("RESOLVED on ams1: the check works again")
    assert cron.labels(LEAKED, HEALTHY, HEALTHY) == ["", "RESOLVED", ""]


def test_failure_on_one_host_is_not_resolved_by_another_while_it_lasts(cron: Cron) -> None:
    def label(host: str, check: CheckOutcome) -> str:
        cron.job = replace(cron.job, host=host)
        return cron.labels(check)[0]

    rounds = [[label("a", FAILED), label("b", HEALTHY)] for _ in range(4)]

    assert rounds == [["UNKNOWN", ""], *[["", ""]] * 3]
    assert [label("b", HEALTHY) for _ in range(4)] == ["", "", "RESOLVED", ""]


def test_overlapping_check_prints_nothing_until_the_claim_of_a_killed_one_ends(cron: Cron) -> None:
    *_, topic = list_topics(cron.job, LEAKED, "ams1", "", PEOPLE, NOON + CRON_S)
    with RecordStore(cron.job) as store:
        assert Claim(store, cron.job, topic, NOON + CRON_S + 30).message.alerts

    assert cron.labels(LEAKED, LEAKED, LEAKED) == ["", "CRITICAL", ""]


def test_slower_check_does_not_resolve_what_a_later_one_has_found(cron: Cron) -> None:
    earlier = a_check_result(cluster=replace(LEAKED.report.cluster, revision=9))
    cron.mail(LEAKED)
    cron.now -= CRON_S - 1

    assert cron.labels(earlier, HEALTHY) == ["", "RESOLVED"]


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


@pytest.mark.parametrize("line", ["max_hld = 5", "max_hold = 10m"])
def test_invalid_config_is_told_once_on_each_channel(
    line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "lockdoctor.toml"
    config.write_text(f'history = "h"\n[[prefix]]\nprefix = "/a/"\n{line}\n')
    with http_sink() as sink:
        args = [
            "--changes",
            f"--config={config}",
            "--notify-unknown",
            f"--notify=webhook+{sink.url}",
        ]
        assert [main(["check", *args]) for _ in range(3)] == [3, 3, 3]

    assert capsys.readouterr().out.count("line 4") == len(sink.take()) == 1


@pytest.mark.parametrize(("check", "label"), [(HEALTHY, "RESOLVED"), (FAILED, "UNKNOWN")])
def test_fixed_config_works_again_only_if_the_check_does(cron: Cron, check, label) -> None:
    job = cron.job
    cron.job = replace(job, clusters={}, history=None)
    assert cron.labels(FAILED, FAILED) == ["UNKNOWN", ""]
    cron.job = job
    mail = cron.mail(check)

    assert (mail.split()[0], "works again" in mail) == (label, check is HEALTHY)
    assert cron.mail(check) == ""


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
