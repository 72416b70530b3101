"""A key that blocks several queues is one finding, and held as long as its own lock may be."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.deadlock_rules import with_shared_verdicts
from lockdoctor.analysis.report import Report
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.verdict import Severity, VerdictKind
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_verdict
from tests.support.fakes.cluster import FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, lock, scanned

LIMITED = Rule(b"/l/", Limits(max_hold_s=5.0))


def nested(cluster: FakeCluster) -> None:
    """Hold /l/a/b, and wait for /l/a, as Go's Mutex does for every older key below its name."""
    lock(cluster, b"/l/a/b", cluster.session(10))
    lock(cluster, b"/l/a", cluster.session(10))


def scan_with(*rules: Rule) -> Report:
    return scanned(nested, replace(REQUEST, policy=Policy(rules=rules)))


def test_a_key_that_blocks_two_queues_is_one_finding() -> None:
    """It is that of the queue that waits; the key's own lock has the same verdict. Fault B14."""
    report = scan_with(LIMITED)
    (finding,) = report.findings

    assert (finding.kind, finding.severity) == (VerdictKind.LEAKED_LOCK, Severity.CRITICAL)
    assert [each.lock.name for each in report.all_locks] == [b"/l/a", b"/l/a/b"]
    assert {each.verdict for each in report.all_locks} == {finding}


@pytest.mark.parametrize("inner", [Limits(max_hold_s=3600.0), Limits()])
def test_a_key_is_not_leaked_within_the_limit_of_its_own_lock(inner: Limits) -> None:
    """Though it blocks a queue whose holds must be shorter."""
    report = scan_with(LIMITED, Rule(b"/l/a/b", inner))

    assert VerdictKind.LEAKED_LOCK not in {verdict.kind for verdict in report.findings}


def test_the_longest_queue_names_the_key_that_blocks_several() -> None:
    """Another verdict on the same locks stays as it is."""
    key = a_key(lock=b"/l/a/b/c")
    reports = []
    for name, waiters in ((b"/l/a", 1), (b"/l/a/b", 3), (b"/l/a/b/c", 0)):
        lock = a_lock(name, holder=key, waiters=waiters, foreign_holder=waiters > 0)
        other = a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock)
        reports.append(a_lock_report(lock, a_verdict(lock=lock), other))

    for found, before in zip(with_shared_verdicts(reports), reports, strict=True):
        assert found.verdicts == (reports[1].verdict, before.verdicts[1])
