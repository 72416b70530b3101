"""Tests for clients that have died or lost track of their leases."""

from collections.abc import Callable
from functools import partial
from itertools import product

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import LeasesLeftBehind
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.scans import REQUEST, scanned, with_limit

WEB = b"/services/web/10.0.0.1:80"
ADDRESS = b'{"Op":0,"Addr":"10.0.0.1:80"}'


def scanned_later(setup: Callable[[FakeCluster], None]) -> Report:
    """Scan the locks and services of a fake cluster 30s after `setup` has prepared it."""
    return scanned(setup, replace(REQUEST, prefixes=(b"/l/", b"/services/")), after_s=30.0)


def attempt(cluster: FakeCluster, ttl_s: int, *, is_renewed: bool) -> None:
    """Queue for the lock, and leave after 2s if the client is alive."""
    lease_id = cluster.session(ttl_s) if is_renewed else cluster.grant(ttl_s)
    cluster.put(b"/l/q/%x" % lease_id, lease_id=lease_id)
    if is_renewed:
        cluster.at(cluster.now + 2.0, lambda: cluster.revoke(lease_id))


def attempts(cluster: FakeCluster, ttl_s: int, *, is_renewed: bool) -> None:
    """Schedule one client per second."""
    for second in range(120):
        come = partial(attempt, cluster, ttl_s, is_renewed=is_renewed)
        cluster.at(START + second, come)


def test_queue_that_advances_only_by_expiry_is_blocked() -> None:
    report = scanned_later(partial(attempts, ttl_s=5, is_renewed=False))

    assert [finding.kind for finding in report.findings] == [VerdictKind.BLOCKED_QUEUE]
    assert report.watched_s < 30.0


def test_leaseless_key_in_another_queue_is_not_dangling() -> None:

    def beside(cluster: FakeCluster) -> None:
        attempts(cluster, 5, is_renewed=False)
        cluster.put(b"/l/other/1", b"data")
        cluster.at(START + 25.0, lambda: attempt(cluster, 60, is_renewed=True))
        lease_id = cluster.session(10)
        cluster.put(b"/l/other/%x" % lease_id, lease_id=lease_id)

    kinds = {finding.kind for finding in scanned_later(beside).findings}

    assert VerdictKind.DANGLING not in kinds


def test_busy_queue_whose_holders_release_has_no_findings() -> None:
    assert scanned_later(partial(attempts, ttl_s=5, is_renewed=True)).findings == ()


def rewrite_with_new_leases(cluster: FakeCluster, *, revokes: bool) -> None:
    """Rewrite a registration every second, each time with a new one-hour lease."""
    leases = []

    def write() -> None:
        leases.append(cluster.grant(3600))
        cluster.put(WEB, ADDRESS, leases[-1])
        if revokes and leases[1:]:
            cluster.revoke(leases[-2])

    for second in range(900):
        cluster.at(START - 600.0 + second, write)


def test_new_lease_per_write_without_revoke_is_a_long_ttl_finding() -> None:
    report = scanned_later(partial(rewrite_with_new_leases, revokes=False))

    (finding,) = report.findings
    assert finding.kind is VerdictKind.LONG_TTL
    assert isinstance(finding.evidence[0], LeasesLeftBehind)


def test_new_lease_per_write_with_revoke_has_no_findings() -> None:
    assert scanned_later(partial(rewrite_with_new_leases, revokes=True)).findings == ()


def test_leases_that_expired_during_the_scan_were_not_left_behind() -> None:
    def rewrite_beside_pollers(cluster: FakeCluster) -> None:
        for second in range(0, 200, 5):
            cluster.at(START + second, lambda: cluster.put(b"/l/lock", b"a", cluster.grant(16)))
        for step in range(400):  # about 35 of these leases exist at a time
            cluster.at(START + step * 0.45, lambda: cluster.grant(16))

    request = with_limit(55.0)
    report = scanned(rewrite_beside_pollers, request, after_s=20)

    assert [finding.kind for finding in report.findings] == [VerdictKind.LEAKED_LOCK]


def test_check_does_not_blame_a_directory_for_the_leases_of_another_client(incident):
    cluster, leases = incident.cluster, {}
    for _ in range(150):  # python-etcd3 leaves one behind for each acquisition of a lock
        cluster.grant(6 * 3600)
    for _ in range(2):
        for _, number in product(range(3), range(30)):
            old, leases[number] = leases.get(number), cluster.grant(6 * 3600)
            cluster.put(b"/devices/%d" % number, b"online", leases[number])
            if old:
                cluster.revoke(old)
        incident.run("check /devices/")
        cluster.clock.advance(300)

    assert incident.status == 0


def test_leader_with_a_long_ttl_that_blocks_a_candidate_gets_its_expiry() -> None:
    def campaign(cluster: FakeCluster) -> None:
        for lease in (cluster.grant(3600), cluster.session(15)):
            cluster.put(b"/l/election/%x" % lease, b"node-%d" % lease, lease)

    (election,) = scanned(campaign, after_s=600).all_locks

    assert election.is_undetermined
    assert election.slow_expiry.remaining_s == pytest.approx(3000, abs=3)


def test_registration_of_killed_process_is_expiring() -> None:

    def killed(cluster: FakeCluster) -> None:
        lease_id = cluster.session(10)
        cluster.put(WEB, ADDRESS, lease_id)
        cluster.at(START + 24.0, lambda: cluster.stop_renewing(lease_id))

    (lock,) = scanned_later(killed).all_locks

    assert lock.verdict.kind is VerdictKind.EXPIRING
