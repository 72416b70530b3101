"""A key that blocks several queues is one finding, subject to its own lock's limits."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.deadlock_rules import unify_foreign_holder_verdicts
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_verdict
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.scans import REQUEST, lock, scanned

LIMITED = ConfigTable(b"/l/", Limits(max_hold_s=5.0))


def nested(cluster: FakeCluster) -> None:
    """Hold /l/a/b and queue on /l/a. Go's Mutex waits for every older key under its prefix."""
    lock(cluster, b"/l/a/b", cluster.session(10))
    lock(cluster, b"/l/a", cluster.session(10))


def scan_with(*tables: ConfigTable) -> Report:
    return scanned(nested, replace(REQUEST, policy=Policy(tables=tables)))


def test_key_that_blocks_two_queues_is_one_finding() -> None:
    report = scan_with(LIMITED)
    (finding,) = report.findings

    assert (finding.kind, finding.severity) == (VerdictKind.LEAKED_LOCK, Severity.CRITICAL)
    assert [lock_report.lock.name for lock_report in report.all_locks] == [b"/l/a", b"/l/a/b"]
    assert {lock_report.verdict for lock_report in report.all_locks} == {finding}


@pytest.mark.parametrize("inner", [Limits(max_hold_s=3600.0), Limits()])
def test_key_within_its_own_locks_limit_is_not_leaked(inner: Limits) -> None:
    report = scan_with(LIMITED, ConfigTable(b"/l/a/b", inner))

    assert VerdictKind.LEAKED_LOCK not in {verdict.kind for verdict in report.findings}


def test_shared_verdict_comes_from_the_longest_queue() -> None:
    key = a_key(lock=b"/l/a/b/c")
    reports = []
    for name, waiters in ((b"/l/a", 1), (b"/l/a/b", 3), (b"/l/a/b/c", 0)):
        lock = a_lock(name, holder=key, waiters=waiters, foreign_holder=waiters > 0)
        other = a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock)
        reports.append(a_lock_report(lock, a_verdict(lock=lock), other))

    for after, before in zip(unify_foreign_holder_verdicts(reports), reports, strict=True):
        assert after.verdicts == (reports[1].verdict, before.verdicts[1])
