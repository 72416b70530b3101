"""What a scan says where clients have ended, or lose track of their leases."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.keys import LeasesLeftBehind
from lockdoctor.locks.policy import Policy
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

WEB = b"/services/web/10.0.0.1:80"
ADDRESS = b'{"Op":0,"Addr":"10.0.0.1:80"}'


def scanned(happens: Callable[[FakeCluster], None]) -> Report:
    """Scan while something happens."""

    async def story() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        happens(cluster)
        await clock.sleep(30.0)
        request = ScanRequest(
            prefixes=(b"/l/", b"/services/"), policy=Policy(), window_s=60.0, sessions=True
        )
        return await scan(request, ScanEnvironment(cluster, clock))

    return run(story())


def attempt(cluster: FakeCluster, ttl_s: int, *, is_renewed: bool) -> None:
    """Ask for the lock, and release it after two seconds if the client is there."""
    lease_id = cluster.session(ttl_s) if is_renewed else cluster.grant(ttl_s)
    cluster.put(b"/l/q/%x" % lease_id, lease_id=lease_id)
    if is_renewed:
        cluster.at(cluster.now + 2.0, lambda: cluster.revoke(lease_id))


def attempts(cluster: FakeCluster, ttl_s: int, *, is_renewed: bool) -> None:
    """Let one client come each second."""
    for second in range(120):
        come = partial(attempt, cluster, ttl_s, is_renewed=is_renewed)
        cluster.at(START + second, come)


def test_a_queue_that_moves_only_because_leases_end() -> None:
    """Each client has ended when it gets the lock."""
    report = scanned(partial(attempts, ttl_s=5, is_renewed=False))

    assert [each.kind for each in report.findings] == [VerdictKind.BLOCKED_QUEUE]
    assert report.watched_s < 30.0


def test_a_key_without_a_lease_beside_it_is_not_looked_up() -> None:
    """It blocks another queue, and there is no lease that could be gone."""

    def beside(cluster: FakeCluster) -> None:
        attempts(cluster, 5, is_renewed=False)
        cluster.put(b"/l/other/1", b"data")
        cluster.at(START + 25.0, lambda: attempt(cluster, 60, is_renewed=True))
        lease_id = cluster.session(10)
        cluster.put(b"/l/other/%x" % lease_id, lease_id=lease_id)

    kinds = {each.kind for each in scanned(beside).findings}

    assert VerdictKind.DANGLING not in kinds


def test_a_queue_whose_holders_release_is_healthy() -> None:
    """However busy it is."""
    assert scanned(partial(attempts, ttl_s=5, is_renewed=True)).findings == ()


def write_anew(cluster: FakeCluster, *, revokes: bool) -> None:
    """Write a registration each second, each time with a new lease of an hour."""
    leases = []

    def write() -> None:
        leases.append(cluster.grant(3600))
        cluster.put(WEB, ADDRESS, leases[-1])
        if revokes and leases[1:]:
            cluster.revoke(leases[-2])

    for second in range(900):
        cluster.at(START - 600.0 + second, write)


def test_leases_that_one_key_leaves_behind() -> None:
    """A client that takes a new lease for each write, and revokes none."""
    report = scanned(partial(write_anew, revokes=False))

    (finding,) = report.findings
    assert finding.kind is VerdictKind.LONG_TTL
    assert isinstance(finding.evidence[0], LeasesLeftBehind)


def test_leases_that_are_revoked_after_each_write() -> None:
    """The same client, but for that."""
    assert scanned(partial(write_anew, revokes=True)).findings == ()


def test_a_registration_that_ends_while_it_is_watched() -> None:
    """Its process was killed a moment ago: that is no health."""

    def killed(cluster: FakeCluster) -> None:
        lease_id = cluster.session(10)
        cluster.put(WEB, ADDRESS, lease_id)
        cluster.at(START + 24.0, lambda: cluster.stop_renewing(lease_id))

    (found,) = scanned(killed).all_locks

    assert found.verdict.kind is VerdictKind.EXPIRING
