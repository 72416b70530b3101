"""Tests for keys that outlive their client because of leader changes or a missing lease."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import ResetByLeaders
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.repeated_scans import ONE_LOOK, looks
from tests.support.scan.scans import REQUEST, scanned

SHORT_LIMIT = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=20.0), is_alerting=True))


def elections(cluster: FakeCluster, every_s: float, until_s: float = 400.0) -> None:
    """Schedule periodic leader changes."""
    for n in range(1, int(until_s / every_s)):
        cluster.at(START + n * every_s, cluster.change_leader)


def crashed(cluster: FakeCluster, *, waiter: bool = True) -> None:
    """Leave a crashed client's lock in a cluster that changes leader every 17s."""
    lease_id = cluster.grant(30)
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)
    if waiter:
        other = cluster.session(30)
        cluster.put(b"/l/orders/%x" % other, lease_id=other)
    elections(cluster, 17.0)


def checks(directory: Path, *, waiter: bool = True, every_s: float = 19.6) -> list[Report]:
    """Run five checks on the crashed client's lock."""
    later = [lambda _: None] * 4
    return looks(
        directory,
        lambda cluster: crashed(cluster, waiter=waiter),
        *later,
        every_s=every_s,
        request=SHORT_LIMIT,
    )


def test_dead_holder_kept_by_leader_changes_is_critical_with_waiter(tmp_path: Path) -> None:
    """Each new leader resets the 30s TTL, so the lease never expires."""
    last = checks(tmp_path)[-1].all_locks[0].verdict
    evidence = next(item for item in last.evidence if isinstance(item, ResetByLeaders))

    assert last.kind is VerdictKind.RESET_BY_ELECTIONS
    assert last.severity is Severity.CRITICAL
    assert last.confidence is Confidence.LIKELY
    assert 2 <= evidence.leader_changes <= 5
    assert evidence.over_s > 30


def test_dead_holder_kept_by_leader_changes_is_warning_without_waiters(tmp_path: Path) -> None:
    last = checks(tmp_path, waiter=False)[-1].all_locks[0].verdict

    assert (last.kind, last.severity) == (VerdictKind.RESET_BY_ELECTIONS, Severity.WARNING)


def test_first_check_reports_no_finding(tmp_path: Path) -> None:
    """One sample shows neither an age nor a leader change."""
    assert checks(tmp_path)[0].findings == ()


def test_live_holder_amid_leader_changes_is_at_most_a_possible_finding(tmp_path: Path) -> None:

    def healthy(cluster: FakeCluster) -> None:
        lease_id = cluster.session(30)
        cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)
        elections(cluster, 17.0)

    reports = looks(tmp_path, healthy, *[lambda _: None] * 4, every_s=19.6, request=SHORT_LIMIT)

    assert {finding.confidence for report in reports for finding in report.findings} <= {
        Confidence.POSSIBLE
    }


def registered(kind: Kind | None) -> Report:
    """Scan a registration that was written without a lease."""
    limits = Limits(kind=kind) if kind else Limits()
    return scanned(
        lambda cluster: cluster.put(b"/l/workers/w0", b"10.0.0.1:80"),
        replace(REQUEST, policy=Policy(overrides=limits)),
    )


def test_registration_without_lease_is_eternal() -> None:
    verdict = registered(Kind.REGISTRATION).all_locks[0].verdict

    assert verdict.kind is VerdictKind.ETERNAL_REGISTRATION
    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.PROVEN)
    assert verdict.leases == ()


@pytest.mark.parametrize("kind", [None, Kind.IGNORE])
def test_leaseless_key_of_unknown_or_ignored_kind_is_not_a_finding(kind: Kind | None) -> None:
    """The key may be ordinary data."""
    assert registered(kind).findings == ()


def test_registration_with_lease_is_healthy() -> None:

    def with_lease(cluster: FakeCluster) -> None:
        cluster.put(b"/l/workers/w0", b"10.0.0.1:80", lease_id=cluster.session(10))

    policy = Policy(overrides=Limits(kind=Kind.REGISTRATION))
    report = scanned(with_lease, replace(REQUEST, policy=policy))

    assert [lock.verdict.kind for lock in report.all_locks] == [VerdictKind.HEALTHY]
