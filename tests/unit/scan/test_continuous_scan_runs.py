"""What `watch` and `serve` keep from one five-minute run to the next."""

import sqlite3
from contextlib import closing
from functools import partial
from itertools import pairwise

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.scan.continuous_scan import RUN_DURATION_S
from lockdoctor.scan.request import ScanMode
from tests.support.fakes.cluster import START
from tests.support.scan.scenario import CHECK, SCAN, Scenario

MAX_REPORT_GAP_S = 2.5
LIMITED = Policy(overrides=Limits(max_hold_s=100.0))

VIEWS = {
    "watch": (ScanMode.SCAN, SCAN),
    "watch in a pipe": (ScanMode.SCAN, replace(SCAN, max_charted_holders=0)),
    "serve with a page open": (ScanMode.SERVE, replace(CHECK, is_viewed=lambda: True)),
    "serve without a page": (ScanMode.SERVE, replace(CHECK, is_viewed=lambda: False)),
}
UNVIEWED = VIEWS["serve without a page"][1]


def longest_gap_s(reports) -> float:
    return max(later.ended_at - earlier.ended_at for earlier, later in pairwise(reports))


@pytest.fixture
def short_runs(monkeypatch) -> None:
    monkeypatch.setattr("lockdoctor.scan.continuous_scan.RUN_DURATION_S", 20.0)


@pytest.mark.usefixtures("short_runs")
def test_reports_go_on_while_a_new_run_has_no_sample_due(tmp_path) -> None:
    scenario = Scenario(tmp_path)
    scenario.lock(ttl_s=590)

    reports = scenario.serve(35.0, UNVIEWED, mode=ScanMode.SERVE)

    assert longest_gap_s(reports) < MAX_REPORT_GAP_S
    assert reports[-1].lookups == 0  # the second run reports from the first one's samples
    assert reports[0].lookups == 1  # the first run has to wait for its own


def test_reports_go_on_when_a_lock_passes_to_a_lease_that_only_the_history_knows(tmp_path) -> None:
    scenario = Scenario(tmp_path)
    cluster, earlier = scenario.cluster, scenario.lock(ttl_s=590)
    cluster.put(b"/services/worker", lease_id=earlier.lease_id)
    scenario.serve(2.0, UNVIEWED, mode=ScanMode.SERVE)
    cluster.delete(earlier.key)
    cluster.stop_renewing(scenario.lock(ttl_s=10).lease_id)
    scenario.later(3.0, partial(cluster.put, earlier.key, lease_id=earlier.lease_id))

    reports = scenario.serve(25.0, UNVIEWED, mode=ScanMode.SERVE)

    assert reports[-1].ended_at == pytest.approx(cluster.now, abs=MAX_REPORT_GAP_S)
    assert longest_gap_s(reports) < MAX_REPORT_GAP_S


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
@pytest.mark.parametrize("ttl_s", [5, 60, 590, 3600])
def test_leak_is_reported_without_a_pause_across_runs(tmp_path, ttl_s, view) -> None:
    mode, request = VIEWS[view]
    scenario = Scenario(tmp_path)
    scenario.lock(ttl_s=ttl_s)

    reports = scenario.serve(3.2 * RUN_DURATION_S, replace(request, policy=LIMITED), mode=mode)

    assert longest_gap_s(reports) < MAX_REPORT_GAP_S
    later = [report for report in reports if report.ended_at > START + RUN_DURATION_S - 30.0]
    assert {report.lock_groups[0].verdict.kind for report in later} == {VerdictKind.LEAKED_LOCK}


@pytest.mark.usefixtures("short_runs")
def test_run_that_takes_no_sample_stores_the_finding_that_it_shows(tmp_path) -> None:
    scenario = Scenario(tmp_path)
    scenario.lock(ttl_s=3600)

    reports = scenario.serve(45.0, UNVIEWED, mode=ScanMode.SERVE)

    with closing(sqlite3.connect(scenario.history)) as history:
        stored = {Severity(severity) for (severity,) in history.execute("SELECT severity FROM run")}
    assert stored == {report.severity for report in reports} == {Severity.WARNING}
