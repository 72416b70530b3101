"""Scans of keys that stay though no client keeps them: leader changes, missing leases."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.renewals import ResetByLeaders
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.verdict import Confidence, Severity, VerdictKind
from tests.support.fakes.cluster import START, FakeCluster
from tests.unit.scan.test_single_scan import REQUEST, scanned
from tests.unit.scan.test_with_history import ONE_LOOK, looks

SHORT_LIMIT = replace(ONE_LOOK, policy=Policy(overrides=Limits(max_hold_s=20.0), is_alerting=True))


def elections(cluster: FakeCluster, every_s: float, until_s: float = 400.0) -> None:
    """Elect a leader again and again."""
    for n in range(1, int(until_s / every_s)):
        cluster.at(START + n * every_s, cluster.change_leader)


def crashed(cluster: FakeCluster, *, waiter: bool = True) -> None:
    """Hold a lock without a client, while etcd elects a leader every 17 s."""
    lease_id = cluster.grant(30)
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)
    if waiter:
        other = cluster.session(30)
        cluster.put(b"/l/orders/%x" % other, lease_id=other)
    elections(cluster, 17.0)


def checks(folder: Path, *, waiter: bool = True, every_s: float = 19.6) -> list[Report]:
    """Check five times."""
    later = [lambda _: None] * 4
    return looks(
        folder,
        lambda cluster: crashed(cluster, waiter=waiter),
        *later,
        every_s=every_s,
        request=SHORT_LIMIT,
    )


def test_leader_changes_that_keep_a_dead_clients_lock_are_a_finding(tmp_path: Path) -> None:
    """No client renews a lease of 30 s, and a leader every 17 s resets it. Fault B11."""
    last = checks(tmp_path)[-1].all_locks[0].verdict
    evidence = next(each for each in last.evidence if isinstance(each, ResetByLeaders))

    assert last.kind is VerdictKind.RESET_BY_ELECTIONS
    assert last.severity is Severity.CRITICAL
    assert last.confidence is Confidence.LIKELY
    assert 2 <= evidence.leader_changes <= 5
    assert evidence.over_s > 30


def test_without_waiters_it_is_a_warning(tmp_path: Path) -> None:
    """A queue is CRITICAL; a lock that no client waits for is not."""
    last = checks(tmp_path, waiter=False)[-1].all_locks[0].verdict

    assert (last.kind, last.severity) == (VerdictKind.RESET_BY_ELECTIONS, Severity.WARNING)


def test_a_first_check_says_nothing_of_elections(tmp_path: Path) -> None:
    """One reading shows neither an age nor a leader change."""
    assert checks(tmp_path)[0].findings == ()


def test_a_renewing_client_in_an_unsteady_cluster_is_not_called_dead(tmp_path: Path) -> None:
    """A client that renews every 10 s between two elections is at most possibly gone."""

    def healthy(cluster: FakeCluster) -> None:
        lease_id = cluster.session(30)
        cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)
        elections(cluster, 17.0)

    found = looks(tmp_path, healthy, *[lambda _: None] * 4, every_s=19.6, request=SHORT_LIMIT)

    assert {each.confidence for report in found for each in report.findings} <= {
        Confidence.POSSIBLE
    }


def registered(kind: Kind | None) -> Report:
    """Scan a registration that was written without a lease."""
    limits = Limits(kind=kind) if kind else Limits()
    return scanned(
        lambda cluster: cluster.put(b"/l/workers/w0", b"10.0.0.1:80"),
        replace(REQUEST, policy=Policy(overrides=limits)),
    )


def test_a_registration_without_a_lease_is_a_finding() -> None:
    """It stays when its process is gone. Fault B5."""
    verdict = registered(Kind.REGISTRATION).all_locks[0].verdict

    assert verdict.kind is VerdictKind.ETERNAL_REGISTRATION
    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.PROVEN)
    assert verdict.leases == ()


@pytest.mark.parametrize("kind", [None, Kind.IGNORE])
def test_a_key_that_is_not_known_to_be_a_registration_is_not_judged(kind: Kind | None) -> None:
    """It might be data."""
    assert registered(kind).findings == ()


def test_a_registration_with_a_lease_is_healthy() -> None:
    """It ends with its process."""

    def with_lease(cluster: FakeCluster) -> None:
        cluster.put(b"/l/workers/w0", b"10.0.0.1:80", lease_id=cluster.session(10))

    policy = Policy(overrides=Limits(kind=Kind.REGISTRATION))
    report = scanned(with_lease, replace(REQUEST, policy=policy))

    assert [each.verdict.kind for each in report.all_locks] == [VerdictKind.HEALTHY]
