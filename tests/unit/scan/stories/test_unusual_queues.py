"""Tests for queues with leaseless keys, dead waiters or synchronized keepalives."""

import pytest

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import OnlyWaits, Waiters, WaitersNotRenewed
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.scans import scanned, with_limit

LIMIT_S = 20.0
LIMITED = with_limit(LIMIT_S)


def contend(cluster: FakeCluster, name: bytes, ttl_s: int = 15) -> bytes:
    """Queue a kept-alive session for a Go mutex."""
    lease_id = cluster.session(ttl_s)
    return cluster.put(name + b"/%x" % lease_id, lease_id=lease_id).key


def evidence(report: Report, kind: VerdictKind) -> tuple[Evidence, ...]:
    """Return the evidence of the only finding of this kind."""
    (verdict,) = [finding for finding in report.findings if finding.kind is kind]
    return verdict.evidence


def test_leaseless_waiter_does_not_hide_leaked_holder() -> None:

    def setup(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/q")
        cluster.put(b"/l/q/694d9f1a2b3c4d5e")

    report = scanned(setup, LIMITED)

    assert {finding.kind for finding in report.findings} == {
        VerdictKind.LEAKED_LOCK,
        VerdictKind.ETERNAL_LOCK,
    }
    assert OnlyWaits in map(type, evidence(report, VerdictKind.ETERNAL_LOCK))


def test_leaseless_holder_is_critical_and_its_waiter_is_not_leaked() -> None:

    def setup(cluster: FakeCluster) -> None:
        cluster.put(b"/l/locks/123", b"x")
        lease_id = cluster.session(15)
        cluster.put(b"/l/locks/%d" % lease_id, b"x", lease_id)

    report = scanned(setup, LIMITED)

    (finding,) = report.findings
    assert (finding.kind, finding.severity) == (VerdictKind.ETERNAL_LOCK, Severity.CRITICAL)
    assert finding.key == b"/l/locks/123"


def test_waiters_with_synchronized_keepalives_are_not_a_deadlock() -> None:
    """Processes started together by a shell loop also renew together."""

    def setup(cluster: FakeCluster) -> None:
        for _ in range(4):
            contend(cluster, b"/l/q")

    assert [finding.kind for finding in scanned(setup, LIMITED).findings] == [
        VerdictKind.LEAKED_LOCK
    ]


def test_waiters_are_reported_as_not_renewed_unless_one_is_seen_alive() -> None:

    def setup(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/q")
        for _ in range(5):
            lease_id = cluster.grant(600)
            cluster.put(b"/l/q/%x" % lease_id, lease_id=lease_id)

    def one_is_renewed(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/q")
        setup(cluster)

    ended, waiting = (
        evidence(scanned(prepare, LIMITED, after_s=300.0), VerdictKind.LEAKED_LOCK)
        for prepare in (setup, one_is_renewed)
    )

    assert Waiters in map(type, ended)
    assert next(item.for_s for item in ended if isinstance(item, WaitersNotRenewed)) > 299.0
    assert WaitersNotRenewed not in map(type, waiting)


@pytest.mark.parametrize(("size", "repeated"), [(100, 100), (101, 1)])
def test_json_repeats_only_a_small_deadlock_with_each_of_its_locks(incident, size, repeated):
    sessions = [incident.lock(f"/l/{number}") for number in range(size)]
    for number in range(size):
        incident.lock(f"/l/{number}", sessions[number - 1])
    incident.run("check /l/")
    incident.cluster.clock.advance(60)

    report = incident.json("check /l/")

    assert len(report["findings"][0]["evidence"][0]["ring"]) == size
    for verdict in (lock["verdicts"][0] for lock in report["locks"]):
        assert (verdict["verdict"], len(verdict["leases"])) == ("deadlock", repeated)
        assert ("ring" in verdict["evidence"][0]) == (repeated == size)
