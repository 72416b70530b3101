"""
Property tests that the verdict cache and sample compaction never change a report.

Each scenario runs twice, with and without the optimization.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import example, given
from msgspec.structs import replace

from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import HistoryQuery, PriorRuns
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.report.findings import count_locks_by_verdict
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import SqliteHistory
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.support.effort import examples
from tests.support.scan.renewing_clients import Client, World, worlds

CHECK = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(is_alerting=True),
    window_s=0.0,
    scans_sessions=True,
    mode=ScanMode.CHECK,
)

STEADY = Client(
    lock="a", ttl=12, renews_after=(4,), begins=0, stops=None, pause=None, releases=None
)
A_HOLD_OF_FIVE_MINUTES = World(
    clients=(STEADY,), elections=(), distances=(12,) * 6, limits=Limits()
)
"""A hold whose latest renewals are still unconfirmed when a check first mentions it."""


class UncompactedHistory:
    """A history wrapper that returns every sample instead of the compacted few."""

    def __init__(self) -> None:
        self._samples: dict[LeaseId, list[Sample]] = defaultdict(list)

    def __call__(self, history: SqliteHistory) -> UncompactedHistory:
        """Wrap the history that a run has opened."""
        self._history = history
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(self._history, name)

    def record(self, run: RunRecord):
        """Record a run and keep all of its samples."""
        for lease_id, samples in run.samples.items():
            self._samples[lease_id] += map(without_keys, samples)
        return self._history.record(run)

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return the prior runs with all of their samples."""
        prior = self._history.load_prior_runs(query)
        known = {lease: tuple(self._samples[lease]) for lease in query.lease_ids}
        return replace(
            prior, samples={lease: samples for lease, samples in known.items() if samples}
        )


def without_keys(sample: Sample) -> Sample:
    """Strip the attached keys, which the history does not store."""
    return replace(sample, attached_keys=None) if isinstance(sample, LeaseSample) else sample


def summarize(report: Report) -> dict[str, object]:
    """Return the parts of a report that an optimization must not change."""
    result = CheckResult(
        report=report,
        took_s=0.0,
        limits=MetricLimits(warning={}, critical={}),
        first_run_unknown=False,
    )
    findings = [(v.kind, v.lock, v.severity, v.confidence, v.leases) for v in report.findings]
    return {
        "findings": sorted(findings, key=repr),
        "verdicts": {
            kind: number
            for kind, number in count_locks_by_verdict(
                report.recognized_groups, report.cached
            ).items()
            if number
        },
        "health": result.health,
        "numbers": replace(result.metrics, lookups=0, oldest_hold_s=0.0),
        "oldest since": pytest.approx(report.ended_at - result.metrics.oldest_hold_s, abs=0.1),
        "ended": sorted((gone.kind.value, gone.runs) for gone in report.resolved),
    }


def assert_same(optimized: Sequence[Report], baseline: Sequence[Report]) -> None:
    for short, long in zip(optimized, baseline, strict=True):
        assert summarize(short) == summarize(long)


@examples(10)
@given(worlds())
@example(A_HOLD_OF_FIVE_MINUTES)
def test_verdict_cache_does_not_change_reports(world: World) -> None:
    assert_same(
        world.reports(replace(CHECK, uses_verdict_cache=True)),
        world.reports(CHECK),
    )


@examples(10)
@given(worlds())
def test_sample_compaction_does_not_change_reports(world: World) -> None:
    assert_same(world.reports(CHECK), world.reports(CHECK, UncompactedHistory()))
