"""How verdicts, metric limits and coverage gaps combine into one status."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult, FailedCheck, Health
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.commands.check.ranges import parse_range
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.reports import NOON, a_lock_report, a_report, a_verdict

HEALTHY = a_lock_report(None, a_verdict(VerdictKind.HEALTHY))
UNDETERMINED_LOCK = a_lock_report(None, a_verdict(VerdictKind.UNDETERMINED))
WARNING = a_lock_report(None, a_verdict(severity=Severity.WARNING))
CRITICAL = a_lock_report(None, a_verdict(severity=Severity.CRITICAL))
FAILED = CoverageGap(what=Part.LEASES, count=3, why="etcd timed out", is_failure=True)
DENIED = CoverageGap(what=Part.LEASE_LIST, count=None, why="not permitted")
ONE_LOCK_IS_TOO_MANY = MetricLimits(warning={"locks": parse_range("0")}, critical={})


def a_checkup(*locks: LockReport, **fields: Any) -> CheckResult:
    defaults = {
        "took_s": 0.4,
        "limits": MetricLimits(warning={}, critical={}),
        "first_run_unknown": False,
    }
    result_fields = {name: fields.pop(name, value) for name, value in defaults.items()}
    problems = fields.pop("problems", ())
    report = a_report(*locks, **{"window_s": 0.0, "past_runs": 1, **fields})
    return CheckResult(report=report, problems=problems, **result_fields)


@pytest.mark.parametrize(
    ("checkup", "health"),
    [
        (a_checkup(), Health.OK),
        (a_checkup(HEALTHY, UNDETERMINED_LOCK), Health.OK),
        (a_checkup(HEALTHY, coverage_gaps=(DENIED,)), Health.OK),
        (a_checkup(HEALTHY, WARNING), Health.WARNING),
        (a_checkup(HEALTHY, limits=ONE_LOCK_IS_TOO_MANY), Health.WARNING),
        (a_checkup(WARNING, CRITICAL), Health.CRITICAL),
        (a_checkup(WARNING, coverage_gaps=(FAILED,)), Health.UNKNOWN),
        (a_checkup(HEALTHY, interrupted="Ctrl-C"), Health.UNKNOWN),
        (a_checkup(HEALTHY, problems=("The disk is full",)), Health.UNKNOWN),
        (
            a_checkup(CRITICAL, coverage_gaps=(FAILED,), interrupted="Ctrl-C", problems=("x",)),
            Health.CRITICAL,
        ),
    ],
)
def test_most_severe_condition_sets_status(checkup: CheckResult, health: Health) -> None:
    """OK < WARNING < UNKNOWN < CRITICAL. Undetermined locks and denied permissions are OK."""
    assert checkup.health is health


@pytest.mark.parametrize("confidence", Confidence)
def test_first_run_alerts_only_on_proven_findings(confidence: Confidence) -> None:
    verdict = replace(a_verdict(severity=Severity.WARNING), confidence=confidence)
    lock = a_lock_report(None, verdict)
    expected = Health.WARNING if confidence is Confidence.PROVEN else Health.OK

    assert a_checkup(lock, past_runs=0).health is expected
    assert a_checkup(lock, past_runs=1).health is Health.WARNING


@pytest.mark.parametrize("past_runs", [0, None])
def test_first_run_without_findings_is_ok_unless_first_run_unknown(past_runs: int | None) -> None:
    assert a_checkup(UNDETERMINED_LOCK, past_runs=past_runs).health is Health.OK
    assert (
        a_checkup(UNDETERMINED_LOCK, past_runs=past_runs, first_run_unknown=True).health
        is Health.UNKNOWN
    )
    assert a_checkup(WARNING, past_runs=past_runs).health is Health.WARNING
    assert (
        a_checkup(CRITICAL, past_runs=past_runs, first_run_unknown=True).health is Health.CRITICAL
    )


def test_first_run_unknown_does_not_affect_later_runs() -> None:
    assert a_checkup(UNDETERMINED_LOCK, first_run_unknown=True).health is Health.OK


def test_failed_check_is_unknown() -> None:
    assert FailedCheck(at=NOON, took_s=2.0, reason="etcd is down").health is Health.UNKNOWN


@given(
    st.lists(st.sampled_from([HEALTHY, UNDETERMINED_LOCK, WARNING, CRITICAL]), max_size=5),
    st.sampled_from([(), (DENIED,), (FAILED,)]),
    st.sampled_from([None, "Ctrl-C"]),
    st.sampled_from([None, 0, 7]),
    st.booleans(),
)
def test_critical_is_never_masked_and_ok_implies_no_failure(
    locks: list[LockReport],
    coverage_gaps: tuple[CoverageGap, ...],
    interrupted: str | None,
    past_runs: int | None,
    first_run_unknown: bool,  # noqa: FBT001  # supplied by Hypothesis
) -> None:
    health = a_checkup(
        *locks,
        coverage_gaps=coverage_gaps,
        interrupted=interrupted,
        past_runs=past_runs,
        first_run_unknown=first_run_unknown,
    ).health

    assert (health is Health.CRITICAL) is (CRITICAL in locks)
    if health is Health.OK:
        assert WARNING not in locks
        assert FAILED not in coverage_gaps
        assert interrupted is None
