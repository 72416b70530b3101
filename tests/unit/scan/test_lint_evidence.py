"""`scan --source`: which finding of the linter explains which leak."""

from __future__ import annotations

from msgspec.structs import replace

from lockdoctor.evidence import Evidence
from lockdoctor.evidence.process_data import Frame, SessionOpener
from lockdoctor.evidence.processes import KeptAliveBy, LeakingCode
from lockdoctor.lint.findings import Finding, LintReport, Place, Rule, Severity, Why
from lockdoctor.scan.lint_evidence import with_code
from tests.support.factories.report_examples import a_healthy_lock, a_leak
from tests.support.factories.reports import a_report

RENEWED = KeptAliveBy("orders-7f", 1, 1, saved=False)


def a_finding(function: str, line: int, rule: Rule = Rule.SESSION_NOT_CLOSED) -> Finding:
    return Finding(
        rule=rule,
        severity=Severity.ERROR,
        place=Place("gone/orders.go", line),
        why=Why.RETURNS,
        call="concurrency.NewSession",
        function=function,
    )


REQUEST, RETRY = a_finding("request", 15), a_finding("retry", 40)
SAME = a_finding("request", 23, Rule.LOCK_NOT_RELEASED)


def code(*findings: Finding, seen_in: str | None = None, evidence: Evidence = RENEWED) -> list[int]:
    """Return the lines that explain a leaked lock, whose opener was seen in a function or not."""
    lock = a_leak()
    verdict = lock.verdict.with_evidence(evidence)
    frames = (Frame("lib.Take", "take.go:9"), Frame(f"main.{seen_in}", "orders.go:23", "/build"))
    opener = SessionOpener("orders-7f", 8, has_ended=True, frames=frames if seen_in else ())
    report = a_report(
        replace(lock, verdicts=(verdict,)),
        a_healthy_lock(),
        openers=dict.fromkeys(verdict.leases, opener),
    )
    leak, healthy = with_code(report, LintReport(findings=findings)).all_locks
    assert healthy == a_healthy_lock()
    return [each.line for each in leak.verdict.evidence if isinstance(each, LeakingCode)]


def test_finding_where_the_opener_was_seen() -> None:
    """The innermost call with a finding counts; others of the source are not named."""
    assert code(REQUEST, RETRY, seen_in="retry") == [40]


def test_only_leaking_function_explains_an_opener_that_was_never_seen() -> None:
    """Its first finding is named; of two functions, none."""
    assert code(REQUEST, SAME) == [15]
    assert code(REQUEST, RETRY) == []
    assert code(a_finding("request", 9, Rule.CANCELED_RELEASE)) == []


def test_source_of_another_process_explains_nothing() -> None:
    """No process that was read renews the lease: the source might be of any other."""
    other = LeakingCode("a", 1, "a", "a", 0, None, None)
    assert code(REQUEST, evidence=other) == [1]
