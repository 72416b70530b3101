"""Queues in which a key is not what it looks like: who holds, who waits, what ends."""

from __future__ import annotations

from collections.abc import Callable

from lockdoctor.analysis.report import Report
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.queue import OnlyWaits, Waiters, WaitersNotRenewed
from lockdoctor.locks.policy import Limits, Policy
from lockdoctor.model.verdict import Severity, VerdictKind
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

LIMIT_S = 20.0
REQUEST = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(overrides=Limits(max_hold_s=LIMIT_S)),
    window_s=60.0,
    sessions=True,
)


def scanned(layout: Callable[[FakeCluster], object], *, after_s: float = 0.0) -> Report:
    """Scan a cluster, some time after the setting was laid out."""

    async def story() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        layout(cluster)
        clock.advance(after_s)
        return await scan(REQUEST, ScanEnvironment(cluster, clock))

    return run(story())


def contend(cluster: FakeCluster, name: bytes, ttl_s: int = 15) -> bytes:
    """Stand in a Go mutex's queue, with a client that renews."""
    lease_id = cluster.session(ttl_s)
    return cluster.put(name + b"/%x" % lease_id, lease_id=lease_id).key


def evidence(report: Report, kind: VerdictKind) -> tuple[Evidence, ...]:
    """Give the evidence of the only verdict of a kind."""
    (verdict,) = [each for each in report.findings if each.kind is kind]
    return verdict.evidence


def test_a_waiter_without_a_lease_does_not_hide_the_leaked_holder() -> None:
    """Two findings, each on its own key."""

    def layout(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/q")
        cluster.put(b"/l/q/694d9f1a2b3c4d5e")

    report = scanned(layout)

    assert {each.kind for each in report.findings} == {
        VerdictKind.LEAKED_LOCK,
        VerdictKind.ETERNAL_LOCK,
    }
    assert OnlyWaits in map(type, evidence(report, VerdictKind.ETERNAL_LOCK))


def test_the_oldest_key_of_a_queue_blocks_it_also_without_a_lease() -> None:
    """The one behind it waits: it is not leaked. Fault B4."""

    def layout(cluster: FakeCluster) -> None:
        cluster.put(b"/l/locks/123", b"x")
        lease_id = cluster.session(15)
        cluster.put(b"/l/locks/%d" % lease_id, b"x", lease_id)

    report = scanned(layout)

    (found,) = report.findings
    assert (found.kind, found.severity) == (VerdictKind.ETERNAL_LOCK, Severity.CRITICAL)
    assert found.key == b"/l/locks/123"


def test_waiters_of_one_rhythm_are_no_deadlock() -> None:
    """Processes that a shell loop starts together renew together, too. Fault B9."""

    def layout(cluster: FakeCluster) -> None:
        for _ in range(4):
            contend(cluster, b"/l/q")

    assert [each.kind for each in scanned(layout).findings] == [VerdictKind.LEAKED_LOCK]


def test_waiters_whose_clients_have_ended() -> None:
    """They are counted, and it is said that none of them is renewed any more. Fault B24."""

    def layout(cluster: FakeCluster) -> None:
        contend(cluster, b"/l/q")
        for _ in range(5):
            lease_id = cluster.grant(600)
            cluster.put(b"/l/q/%x" % lease_id, lease_id=lease_id)

    def one_is_renewed(cluster: FakeCluster) -> None:
        layout(cluster)
        contend(cluster, b"/l/q")

    ended, waiting = (
        evidence(scanned(each, after_s=300.0), VerdictKind.LEAKED_LOCK)
        for each in (layout, one_is_renewed)
    )

    assert Waiters in map(type, ended)
    assert next(each.for_s for each in ended if isinstance(each, WaitersNotRenewed)) > 299.0
    assert WaitersNotRenewed not in map(type, waiting)
