"""Tests for detecting holders that keep their lease alive but make no progress."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.evidence.holds import ProgressStopped
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.progress import stalled
from tests.support.scan.repeated_scans import ONE_LOOK, looks
from tests.support.scan.scans import REQUEST, leak, scanned

LIMITS = Limits(progress=b"/jobs/state/", max_stall_s=30.0)


def policy(*, is_alerting: bool = False, **limits: float) -> Policy:
    """Return a policy with a progress prefix for the locks under /l/."""
    table = ConfigTable(b"/l/", Limits(**LIMITS, **limits))  # type: ignore[typeddict-item]
    return Policy(tables=(table,), is_alerting=is_alerting)


def leads(cluster: FakeCluster) -> None:
    """Lead an election, and keep the lease alive."""
    session = cluster.session(60)
    cluster.put(b"/l/leader/%x" % session, b"node-1", lease_id=session)
    cluster.put(b"/jobs/state/1", b"0")


def works(cluster: FakeCluster, every_s: float) -> None:
    """Write a progress key every `every_s` seconds."""
    for n in range(1, 400):
        cluster.at(START + n * every_s, partial(cluster.put, b"/jobs/state/1", b"%d" % n))


@pytest.mark.parametrize(("critical_s", "severity"), [(9e9, 1), (100.0, 2)])
def test_leader_without_progress_is_stalled(
    tmp_path: Path, critical_s: float, severity: int
) -> None:
    """A leader may hold its key indefinitely, so only progress can reveal a problem."""
    request = replace(ONE_LOOK, policy=policy(is_alerting=True, critical_hold_s=critical_s))
    first, second = looks(tmp_path, leads, lambda _: None, request=request)
    (verdict,) = stalled(second)

    assert stalled(first) == []
    assert (verdict.severity, verdict.confidence) == (Severity(severity), Confidence.LIKELY)
    assert [other.kind for other in second.all_locks[0].verdicts] == [VerdictKind.STALLED_HOLDER]
    stopped = next(item for item in verdict.evidence if isinstance(item, ProgressStopped))
    assert 298.0 < stopped.for_s < 302.0
    assert select_candidates(second, Selection()).candidates == []


def test_leader_with_recent_progress_is_not_stalled(tmp_path: Path) -> None:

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
def test_single_scan_detects_stall_only_if_progress_key_is_unchanged(
    setting: Callable[[FakeCluster], object], found: int
) -> None:
    """The scan lasts longer than the stall limit."""

    def setup(cluster: FakeCluster) -> None:
        leak(cluster)
        setting(cluster)

    assert len(stalled(scanned(setup, replace(REQUEST, policy=policy())))) == found


def test_denied_progress_prefix_is_a_failure() -> None:

    def denied(cluster: FakeCluster) -> None:
        leak(cluster)
        cluster.denied_prefixes.add(b"/jobs/state/")

    report = scanned(denied, replace(REQUEST, policy=policy()))

    assert [(gap.what, gap.is_failure) for gap in report.coverage_gaps] == [(Part.PROGRESS, True)]
    assert report.interrupted is None
