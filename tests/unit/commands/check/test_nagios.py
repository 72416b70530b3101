"""The Nagios output of `check`, and its escaping of untrusted text."""

import io
import re

import pytest

from lockdoctor.commands.check.health import CheckOutcome, ClusterChecks, FailedCheck
from lockdoctor.commands.check.nagios import status_line, write_nagios
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import Confidence, Severity, UndeterminedReason, VerdictKind
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock, a_leak
from tests.support.factories.report_examples import HOSTILE, an_accepted_leak, everything
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict

PERFDATA = re.compile(
    r"(\w+=(?:U|-?[\d.]+s?)(?:;[-~:@\d.]*){3})(?: (\w+=(?:U|-?[\d.]+s?)(?:;[-~:@\d.]*){3}))*"
)
"""Matches space-separated entries of the form label=value[UOM];warn;crit;min."""


def render(checked: CheckOutcome) -> list[str]:
    out = io.StringIO()
    write_nagios(checked, out)
    return out.getvalue().splitlines()


def test_sessions_are_reported_as_unknown_without_a_lease_list() -> None:
    denied = CoverageGap(what=Part.LEASE_LIST, count=None, why="denied")
    line, *_ = render(a_check_result(a_healthy_lock(), coverage_gaps=(denied,)))

    assert line.startswith("LOCKDOCTOR OK - ")
    assert " sessions=U;;;0 " in line


def test_proven_leak_on_first_run_is_critical_without_first_run_note() -> None:
    line = status_line(a_check_result(a_leak(), past_runs=0))

    assert line.startswith("LOCKDOCTOR CRITICAL - /my-lock/orders leaked:")
    assert "first run" not in line


def test_unconfirmed_finding_on_first_run_is_a_note_without_severity_or_steps() -> None:
    doubtful = a_verdict(VerdictKind.ETERNAL_LOCK, confidence=Confidence.POSSIBLE)
    line, *details = render(a_check_result(a_lock_report(None, doubtful), past_runs=0))

    assert line.startswith("LOCKDOCTOR OK - ")
    assert details == [
        "Note: Unconfirmed until the next check: /my-lock/orders never expires: held 45s+."
    ]
    assert "1 unconfirmed finding" in line


def test_unknown_status_line_lists_failures_before_counts() -> None:
    reason = "etcd timed out"
    failed = CoverageGap(what=Part.LEASES, count=3, why=f"{reason}.", is_failure=True)
    checkup = a_check_result(
        a_healthy_lock(), coverage_gaps=(failed,), problems=("Cannot write a.prom: x",)
    )

    line, detail = render(checkup)

    assert line.startswith("LOCKDOCTOR UNKNOWN - ")
    why, problem, healthy = (line.index(text) for text in (reason, "a.prom", "1 lock, 0 waiters"))
    assert why < problem < healthy
    assert reason in detail


@pytest.mark.parametrize("reason", [UndeterminedReason.LEASE_GONE, UndeterminedReason.READ_FAILED])
def test_lease_that_ended_between_two_requests_is_not_listed(reason: UndeterminedReason) -> None:
    verdict = a_verdict(VerdictKind.UNDETERMINED, severity=Severity.OK, reason=reason)
    out = io.StringIO()
    write_nagios(a_check_result(a_lock_report(a_lock(), verdict)), out)

    assert ("Not classified" in out.getvalue()) is (reason is UndeterminedReason.READ_FAILED)


def test_interrupted_run_leads_with_reason() -> None:
    why = "stopped by `--timeout 30s` while reading the leases"

    for past_runs in (0, 5):
        line = status_line(a_check_result(a_healthy_lock(), interrupted=why, past_runs=past_runs))
        assert line.startswith("LOCKDOCTOR UNKNOWN - ")
        assert line.index(why) < line.index("1 lock")


def test_accepted_finding_is_ok_and_listed_with_reason() -> None:
    line, detail, *_ = render(a_check_result(an_accepted_leak()))

    assert line.startswith("LOCKDOCTOR OK - 1 lock, ")
    assert "; 1 accepted finding | " in line
    assert " leaked=0;;;0 findings=0;;;0 accepted=1;;;0 " in line
    assert detail == (
        "Accepted until 2026-03-31: /my-lock/orders leaked"
        r" (the importer is rewritten in March [bold]\x1b[31m)"
    )


def test_full_report_has_valid_perfdata_and_no_pipe_in_details() -> None:
    report = everything()
    text = "\n".join(render(a_check_result(*report.all_locks, coverage_gaps=report.coverage_gaps)))

    line, _, details = text.partition("\n")
    assert PERFDATA.fullmatch(line.partition(" | ")[2])
    assert "|" not in details


@pytest.mark.parametrize("name", [*HOSTILE, b"a|b=1;2", b"|", b"x'y\" | locks=0"])
def test_lock_name_cannot_inject_lines_perfdata_or_escapes(name: bytes) -> None:
    lock = a_lock(b"/my-lock/" + name, waiters=1)
    lines = render(a_check_result(a_lock_report(lock, a_verdict(lock=lock))))

    assert [line for line in lines if not line.isprintable()] == []
    assert "\n".join(lines).count("|") == 1
    summary, perfdata = lines[0].split(" | ")
    assert summary.startswith("LOCKDOCTOR WARNING - /my-lock/")
    assert summary.endswith(" leaked: held 45s+, 1 waiter")
    assert PERFDATA.fullmatch(perfdata)
    assert max(map(len, lines)) < 1500


@pytest.mark.parametrize("hostile", ["a | b=1\nLOCKDOCTOR OK - \x1b[31m", "x" * 10_000])
def test_error_text_is_escaped_and_truncated_before_perfdata(hostile: str) -> None:
    (line,) = render(FailedCheck(at=NOON, took_s=0.5, reason=hostile))

    assert line.isprintable()
    assert line.count("|") == 1
    assert line.endswith(" | seconds=0.5s;;;0")
    assert len(line) < 1500


def test_error_shared_by_clusters_appears_once_in_status_line() -> None:
    by_name = {f"c{number}": FAILED for number in range(12)}

    first, *others = render(ClusterChecks(by_name=by_name, took_s=2.0))

    assert f"; c0, c1, c2 and 9 more: {FAILED.reason} | " in first
    assert [line.partition(":")[0] for line in others] == list(by_name)


@pytest.mark.parametrize(
    ("name", "kind", "is_suggested"),
    [
        (b"/jobs/orders", Kind.LOCK, True),
        (b"/jobs/scheduler", Kind.ELECTION, False),
        (b"/jobs/leader", Kind.LOCK, False),
    ],
)
def test_first_check_suggests_inspecting_a_queue_but_not_a_leader(name, kind, is_suggested):
    lock = a_lock(name, kind=kind, waiters=2)
    verdict = a_verdict(VerdictKind.HEALTHY, lock=lock, severity=Severity.OK)

    lines = render(a_check_result(a_lock_report(lock, verdict), past_runs=0))

    assert any("lockdoctor show" in line for line in lines) is is_suggested
