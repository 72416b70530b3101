"""The metrics of a check and the ranges that alert on them."""

from datetime import date

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.metrics import (
    DURATION_METRICS,
    METRIC_NAMES,
    MetricLimits,
    compute_metrics,
)
from lockdoctor.commands.check.ranges import parse_range
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import Accepted, Severity, VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.factories.reports import a_lock, a_lock_report, a_report, a_session, a_verdict

LEAK = a_lock_report(a_lock(waiters=2), age=HoldAge(at_least_s=400.0))
ETERNAL_LOCK = a_lock(b"/my-lock/mail", waiters=1)
ETERNAL = a_lock_report(
    ETERNAL_LOCK,
    a_verdict(VerdictKind.ETERNAL_LOCK, lock=ETERNAL_LOCK),
    age=HoldAge(at_least_s=90.0),
)
LEADER_LOCK = a_lock(b"/my-lock/leader", kind=Kind.ELECTION)
LEADER = a_lock_report(
    LEADER_LOCK, a_verdict(VerdictKind.HEALTHY, lock=LEADER_LOCK), age=HoldAge(at_least_s=9e6)
)
REPORT = a_report(
    LEAK, ETERNAL, LEADER, sessions=(a_session(1), a_session(2)), past_runs=1, lease_count=7
)


def limits(*, warning: dict[str, str] | None = None, **critical: str) -> MetricLimits:
    return MetricLimits(
        warning={name: parse_range(text) for name, text in (warning or {}).items()},
        critical={name: parse_range(text) for name, text in critical.items()},
    )


def test_metrics_count_report_and_exclude_elections_from_oldest_hold() -> None:
    counts = compute_metrics(REPORT, took_s=1.5)

    assert counts.by_name == {
        "locks": 3,
        "held": 3,
        "waiters": 3,
        "leaked": 1,
        "findings": 2,
        "accepted": 0,
        "treated": 0,
        "sessions": 2,
        "oldest_hold": 400.0,
        "lookups": 36,
        "seconds": 1.5,
        "leases": 7,
    }


def test_keys_of_unknown_kind_are_not_counted() -> None:
    guess = a_lock(b"/my-lock/x", waiters=2, kind=Kind.UNKNOWN)
    blocked = a_lock(b"/my-lock/y", waiters=1, foreign_holder=True, foreign_kind=Kind.REGISTRATION)
    reports = (
        a_lock_report(
            lock, a_verdict(VerdictKind.UNDETERMINED, lock=lock), age=HoldAge(at_least_s=9e6)
        )
        for lock in (guess, blocked)
    )
    counts = compute_metrics(a_report(*reports), took_s=1.5)

    assert (counts.locks, counts.held, counts.waiters, counts.oldest_hold_s) == (1, 1, 1, 0.0)


def test_metric_names_match_names_accepted_in_ranges() -> None:
    assert tuple(compute_metrics(REPORT, 0.0).by_name) == METRIC_NAMES
    assert set(METRIC_NAMES) > DURATION_METRICS


def test_empty_prefix_has_zero_counts_and_zero_oldest_hold() -> None:
    counts = compute_metrics(a_report(past_runs=3), took_s=0.1)

    assert (counts.locks, counts.held, counts.waiters, counts.oldest_hold_s) == (0, 0, 0, 0.0)


def test_accepted_leak_is_counted_separately() -> None:
    """It is excluded from leaks, findings and the oldest hold, but its waiters still count."""
    acceptance = Accepted(date(2026, 3, 31), "known")
    accepted_leak = replace(
        LEAK, verdicts=tuple(replace(verdict, accepted=acceptance) for verdict in LEAK.verdicts)
    )

    counts = compute_metrics(a_report(accepted_leak, ETERNAL, past_runs=1), took_s=1.5)

    assert (counts.leaked, counts.findings, counts.accepted) == (0, 1, 1)
    assert (counts.oldest_hold_s, counts.waiters) == (90.0, 3)


@pytest.mark.parametrize(
    "report",
    [
        a_report(
            coverage_gaps=(CoverageGap(what=Part.LEASE_LIST, count=None, why="denied"),),
            past_runs=1,
        ),
        a_report(
            coverage_gaps=(CoverageGap(what=Part.KEYLESS_LEASES, count=None, why="unasked"),),
            past_runs=1,
        ),
    ],
)
def test_sessions_are_unknown_without_lease_list(report: Report) -> None:
    assert compute_metrics(report, took_s=0.1).sessions is None


def test_no_alarms_without_limits() -> None:
    assert MetricLimits(warning={}, critical={}).find_exceeded(compute_metrics(REPORT, 1.5)) == ()


def test_metric_alarms_once_at_worst_severity_and_critical_sorts_first() -> None:
    both = limits(warning={"locks": "2", "waiters": "2"}, waiters="2")

    alarms = [
        (alarm.metric, alarm.severity) for alarm in both.find_exceeded(compute_metrics(REPORT, 1.5))
    ]

    assert alarms == [("waiters", Severity.CRITICAL), ("locks", Severity.WARNING)]


@pytest.mark.parametrize(("limit", "alarms"), [("3", False), ("2", True), ("2.9", True)])
def test_value_at_upper_bound_does_not_alarm(limit: str, *, alarms: bool) -> None:
    assert bool(limits(waiters=limit).find_exceeded(compute_metrics(REPORT, 1.5))) is alarms


def test_unknown_metric_does_not_alarm() -> None:
    denied = CoverageGap(what=Part.LEASE_LIST, count=None, why="denied")
    unknown = compute_metrics(a_report(coverage_gaps=(denied,)), took_s=0.1)

    assert limits(sessions="5:").find_exceeded(unknown) == ()
