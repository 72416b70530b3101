"""Tests for `scan --source`, which matches lint findings to leaks."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.evidence import Evidence
from lockdoctor.evidence.process_data import Frame, SessionOpener
from lockdoctor.evidence.processes import KeptAliveBy, LeakingCode
from lockdoctor.lint.findings import Cause, Finding, LintReport, Place, Rule, Severity
from lockdoctor.scan.lint_evidence import add_lint_evidence
from tests.support.factories.report_examples import a_healthy_lock, a_leak
from tests.support.factories.reports import a_report

RENEWED = KeptAliveBy("orders-7f", 1, 1, saved=False)


def a_finding(function: str, line: int, rule: Rule = Rule.SESSION_NOT_CLOSED) -> Finding:
    return Finding(
        rule=rule,
        severity=Severity.ERROR,
        place=Place("gone/orders.go", line),
        cause=Cause.RETURNS,
        call="concurrency.NewSession",
        function=function,
    )


REQUEST, RETRY = a_finding("request", 15), a_finding("retry", 40)
SAME = a_finding("request", 23, Rule.LOCK_NOT_RELEASED)


def blamed_lines(
    *findings: Finding, seen_in: str | None = None, evidence: Evidence = RENEWED
) -> list[int]:
    """Return the source lines blamed for a leak whose session was created in `seen_in`."""
    lock = a_leak()
    verdict = lock.verdict.with_evidence(evidence)
    frames = (Frame("lib.Take", "take.go:9"), Frame(f"main.{seen_in}", "orders.go:23", "/build"))
    opener = SessionOpener("orders-7f", 8, has_ended=True, frames=frames if seen_in else ())
    report = a_report(
        replace(lock, verdicts=(verdict,)),
        a_healthy_lock(),
        openers=dict.fromkeys(verdict.leases, opener),
    )
    leak, healthy = add_lint_evidence(report, LintReport(findings=findings)).all_locks
    assert healthy == a_healthy_lock()
    return [item.line for item in leak.verdict.evidence if isinstance(item, LeakingCode)]


def test_finding_in_function_that_created_session_is_blamed() -> None:
    assert blamed_lines(REQUEST, RETRY, seen_in="retry") == [40]


def test_unknown_creator_is_blamed_only_if_one_function_leaks() -> None:
    assert blamed_lines(REQUEST, SAME) == [15]
    assert blamed_lines(REQUEST, RETRY) == []
    assert blamed_lines(a_finding("request", 9, Rule.CANCELED_RELEASE)) == []


def test_source_is_not_blamed_without_a_known_renewing_process() -> None:
    """No inspected process keeps the lease alive, so the source may belong to another one."""
    other = LeakingCode("a", 1, "a", "a", 0, None, None)
    assert blamed_lines(REQUEST, evidence=other) == [1]
