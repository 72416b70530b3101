"""Scans and checks of holders that are renewed while their work stands still, or goes on."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import Part
from lockdoctor.evidence.holds import ProgressStopped
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select
from tests.support.fakes.cluster import START, FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, leak, scanned
from tests.unit.scan.test_with_history import ONE_LOOK, looks

LIMITS = Limits(progress=b"/jobs/state/", max_stall_s=30.0)


def policy(*, is_alerting: bool = False, **limits: float) -> Policy:
    """Name the progress of the locks below one prefix."""
    rule = Rule(b"/l/", Limits(**LIMITS, **limits))  # type: ignore[typeddict-item]
    return Policy(rules=(rule,), is_alerting=is_alerting)


def stalled(report: Report) -> list[Verdict]:
    """What was said of stalled holders."""
    return [each for each in report.findings if each.kind is VerdictKind.STALLED_HOLDER]


def leads(cluster: FakeCluster) -> None:
    """Lead an election, and keep the lease alive."""
    session = cluster.session(60)
    cluster.put(b"/l/leader/%x" % session, b"node-1", lease_id=session)
    cluster.put(b"/jobs/state/1", b"0")


def works(cluster: FakeCluster, every_s: float) -> None:
    """Write a key of the work now and then."""
    for n in range(1, 400):
        cluster.at(START + n * every_s, partial(cluster.put, b"/jobs/state/1", b"%d" % n))


@pytest.mark.parametrize(("critical_s", "severity"), [(9e9, 1), (100.0, 2)])
def test_a_leader_whose_work_stands_still_is_stalled(
    tmp_path: Path, critical_s: float, severity: int
) -> None:
    """It renews its lease, and age tells nothing of an election."""
    request = replace(ONE_LOOK, policy=policy(is_alerting=True, critical_hold_s=critical_s))
    first, second = looks(tmp_path, leads, lambda _: None, request=request)
    (verdict,) = stalled(second)

    assert stalled(first) == []
    assert (verdict.severity, verdict.confidence) == (Severity(severity), Confidence.PROVEN)
    assert [each.kind for each in second.all_locks[0].verdicts] == [VerdictKind.STALLED_HOLDER]
    stopped = next(each for each in verdict.evidence if isinstance(each, ProgressStopped))
    assert 298.0 < stopped.for_s < 302.0
    assert select(second, Selection()).candidates == []


def test_a_leader_that_works_is_healthy(tmp_path: Path) -> None:
    """Its last write is younger than the limit."""

    def at_work(cluster: FakeCluster) -> None:
        leads(cluster)
        works(cluster, 20.0)

    request = replace(ONE_LOOK, policy=policy(is_alerting=True))
    reports = looks(tmp_path, at_work, lambda _: None, request=request)

    assert [stalled(report) for report in reports] == [[], []]


@pytest.mark.parametrize(
    ("setting", "found"),
    [
        (lambda cluster: cluster.put(b"/jobs/state/1"), 1),
        (lambda cluster: works(cluster, 7.0), 0),
        (lambda _: None, 0),
    ],
    ids=["stalled", "at work", "no key"],
)
def test_one_scan_proves_what_it_watched(
    setting: Callable[[FakeCluster], object], found: int
) -> None:
    """The watch is longer than the limit; without a key there is no progress to read."""

    def cached(cluster: FakeCluster) -> None:
        leak(cluster)
        setting(cluster)

    assert len(stalled(scanned(cached, replace(REQUEST, policy=policy())))) == found


def test_progress_that_may_not_be_read_is_a_failure() -> None:
    """The policy asks for it, so its absence is no sign of health."""

    def denied(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.denied_prefixes.add(b"/jobs/state/")

    report = scanned(denied, replace(REQUEST, policy=policy()))

    assert [(each.what, each.is_failure) for each in report.coverage_gaps] == [
        (Part.PROGRESS, True)
    ]
    assert report.interrupted is None
