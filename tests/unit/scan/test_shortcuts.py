"""
Shortcuts save time, never truth: each report is the same as without them.

The long way runs beside: the same clients, the same moments.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import example, given
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.check.health import CheckResult
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.history.sqlite_store import SqliteHistory
from lockdoctor.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.prior_runs import HistoryQuery, PriorRuns
from lockdoctor.model.run_record import RunRecord
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.support.effort import examples
from tests.support.scan.renewing_clients import Client, World, worlds

CHECK = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(is_alerting=True),
    window_s=0.0,
    sessions=True,
    mode=ScanMode.CHECK,
)

STEADY = Client(
    lock="a", ttl=12, renews_after=(4,), begins=0, stops=None, pause=None, releases=None
)
A_HOLD_OF_FIVE_MINUTES = World(
    clients=(STEADY,), elections=(), distances=(12,) * 6, limits=Limits()
)
"""Its renewals since the last look-up are not confirmed when a check mentions it first."""


class AllReadings:
    """A history that gives every reading back, where the real one keeps few."""

    def __init__(self) -> None:
        """Begin without readings."""
        self._samples: dict[LeaseId, list[Sample]] = defaultdict(list)

    def __call__(self, history: SqliteHistory) -> AllReadings:
        """Serve a run."""
        self._history = history
        return self

    def __getattr__(self, name: str) -> Any:
        """Do the rest as the real one."""
        return getattr(self._history, name)

    def record(self, run: RunRecord) -> None:
        """Store a run, and its readings as they are."""
        for lease_id, found in run.samples.items():
            self._samples[lease_id] += map(without_keys, found)
        self._history.record(run)

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return the past, with all readings."""
        past = self._history.load_prior_runs(query)
        known = {lease: tuple(self._samples[lease]) for lease in query.lease_ids}
        return replace(past, samples={lease: found for lease, found in known.items() if found})


def without_keys(sample: Sample) -> Sample:
    """Return what the history stores of a reading."""
    return replace(sample, attached_keys=None) if isinstance(sample, LeaseSample) else sample


def said(report: Report) -> dict[str, object]:
    """What a report says: findings, verdicts, exit status, numbers, ages, what has ended."""
    result = CheckResult(
        report=report,
        took_s=0.0,
        limits=MetricLimits(warning={}, critical={}),
        first_run_unknown=False,
    )
    findings = [(v.kind, v.lock, v.severity, v.confidence, v.leases) for v in report.findings]
    return {
        "findings": sorted(findings, key=repr),
        "verdicts": {kind: number for kind, number in report.counts.items() if number},
        "health": result.health,
        "numbers": replace(result.metrics, lookups=0, oldest_hold_s=0.0),
        "oldest since": pytest.approx(report.ended_at - result.metrics.oldest_hold_s, abs=0.1),
        "ended": sorted((gone.kind.value, gone.runs) for gone in report.gone),
    }


def assert_same(compact_samples: Sequence[Report], every: Sequence[Report]) -> None:
    for short, long in zip(compact_samples, every, strict=True):
        assert said(short) == said(long)


@examples(10)
@given(worlds())
@example(A_HOLD_OF_FIVE_MINUTES)
def test_a_check_need_not_examine_settled_locks(world: World) -> None:
    """Their verdicts are those that a look-up of each lease gives."""
    assert_same(
        world.reports(replace(CHECK, uses_verdict_cache=True)),
        world.reports(CHECK),
    )


@examples(10)
@given(worlds())
def test_the_history_need_not_keep_every_reading(world: World) -> None:
    """The few that it keeps prove the same."""
    assert_same(world.reports(CHECK), world.reports(CHECK, AllReadings()))
