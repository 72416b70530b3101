"""
Shortcuts save time, never truth: each report is the same as without them.

The long way runs beside: the same clients, the same moments.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import example, given, settings
from msgspec.structs import replace

from lockdoctor.check.health import CheckResult
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.evidence.past.past import Past, RecallQuery
from lockdoctor.evidence.past.run_record import RunRecord
from lockdoctor.history.store import SqliteHistory
from lockdoctor.locks.leases import LeaseId, LeaseReading, Reading
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.ports import ReportViewer, StopRequest
from lockdoctor.scan.steps.process_poll import ProcessPoll
from lockdoctor.scan.steps.request import ScanRequest
from lockdoctor.scan.steps.watch_run import WatchRun
from lockdoctor.verdicts.judge import judge
from lockdoctor.verdicts.judge_prefix import EarlyReports
from lockdoctor.verdicts.report.picture import LockEvent
from lockdoctor.verdicts.report.report import Report
from lockdoctor.verdicts.scan_facts import ScanFacts
from tests.eventually import run
from tests.factories.treatment import Silent
from tests.fakes.cluster import FakeClock
from tests.scan.steps.renewing_clients import Client, World, worlds

CHECK = ScanRequest(
    prefixes=(b"/l/",), policy=Policy(suspects=False), window_s=0.0, sessions=True, command="check"
)
SNAPSHOT = replace(CHECK, policy=Policy(), command="scan")
WATCHED_S = 150.0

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
        self._readings: dict[LeaseId, list[Reading]] = defaultdict(list)

    def __call__(self, history: SqliteHistory) -> AllReadings:
        """Serve a run."""
        self._history = history
        return self

    def __getattr__(self, name: str) -> Any:
        """Do the rest as the real one."""
        return getattr(self._history, name)

    def record(self, run: RunRecord) -> None:
        """Store a run, and its readings as they are."""
        for lease_id, found in run.readings.items():
            self._readings[lease_id] += map(without_keys, found)
        self._history.record(run)

    def recall(self, query: RecallQuery) -> Past:
        """Return the past, with all readings."""
        past = self._history.recall(query)
        known = {lease: tuple(self._readings[lease]) for lease in query.lease_ids}
        return replace(past, readings={lease: found for lease, found in known.items() if found})


def without_keys(reading: Reading) -> Reading:
    """Return what the history stores of a reading."""
    return replace(reading, attached_keys=None) if isinstance(reading, LeaseReading) else reading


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


def assert_same(few: Sequence[Report], every: Sequence[Report]) -> None:
    for short, long in zip(few, every, strict=True):
        assert said(short) == said(long)


@settings(max_examples=10, derandomize=True)
@given(worlds())
@example(A_HOLD_OF_FIVE_MINUTES)
def test_a_check_need_not_examine_settled_locks(world: World) -> None:
    """Their verdicts are those that a look-up of each lease gives."""
    assert_same(
        world.reports(replace(CHECK, leaves_out_settled=True)),
        world.reports(CHECK),
    )


@settings(max_examples=10, derandomize=True)
@given(worlds())
def test_the_history_need_not_keep_every_reading(world: World) -> None:
    """The few that it keeps prove the same."""
    assert_same(world.reports(CHECK), world.reports(CHECK, AllReadings()))


@settings(max_examples=5, derandomize=True)
@given(worlds())
def test_a_snapshot_may_judge_locks_between_look_ups(world: World) -> None:
    """The whole report is the same as if all locks were judged at the end."""
    with patch("tests.fakes.cluster.TOGETHER", 2):  # so that look-ups take a while
        with patch.object(EarlyReports, "judge"):
            at_the_end = world.reports(SNAPSHOT)

        assert world.reports(SNAPSHOT) == at_the_end


class Compared(WatchRun):
    """A lasting watch that makes each report once more, from the readings alone."""

    compared = 0

    def _show(self, facts: ScanFacts, viewer: ReportViewer) -> None:
        super()._show(facts, viewer)
        assert judge(replace(facts, kept=self.kept)) == judge(facts)
        self.compared += 1


@settings(max_examples=3, derandomize=True)
@given(worlds())
def test_a_watch_may_keep_what_readings_have_proven(world: World) -> None:
    """The whole report is the same at each moment."""

    async def watched() -> int:
        clock, stop = FakeClock(), StopRequest()
        request = replace(CHECK, policy=Policy(overrides=world.limits), window_s=WATCHED_S)
        watch = Compared(world.cluster(clock), clock, request, Viewer(), stop, None, None, None)
        await watch.report(ProcessPoll((), stop))
        await watch.close()
        return watch.compared

    assert run(watched()) > WATCHED_S / 2


class Viewer(Silent):
    """Shows nothing."""

    def show(self, report: Report, events: Sequence[LockEvent]) -> None:
        """Ignore it."""
