"""Helpers for running a single scan against the fake cluster."""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from lockdoctor.core.interfaces import ScanProgress, StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

NAME = b"/l/orders"
REQUEST = ScanRequest(prefixes=(b"/l/",), policy=Policy(), window_s=60.0, scans_sessions=True)


class Steps:
    """A progress listener that records every update."""

    def __init__(self) -> None:
        self.updates: list[ScanProgress] = []

    def update(self, progress: ScanProgress) -> None:
        self.updates.append(progress)


def scanned(
    setup: Callable[[FakeCluster], object],
    request: ScanRequest = REQUEST,
    *,
    after_s: float = 0.0,
    stop_at: float | None = None,
) -> Report:
    """Scan a fake cluster `after_s` seconds after `setup`, interrupting at `stop_at` if given."""

    async def scenario() -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        setup(cluster)
        clock.advance(after_s)
        stop = StopRequest()
        if stop_at is not None:
            cluster.at(START + stop_at, lambda: stop.request("ended by SIGINT"))
        return await scan(request, ScanEnvironment(cluster, clock, stop=stop))

    return run(scenario())


def lock(cluster: FakeCluster, name: bytes, lease_id: LeaseId) -> bytes:
    """Queue a lease for a Go mutex and return its key."""
    return cluster.put(name + b"/%x" % lease_id, lease_id=lease_id).key


def leak(cluster: FakeCluster, name: bytes = NAME, ttl_s: int = 60) -> LeaseId:
    """Queue a new session for a lock and never release it."""
    lease_id = cluster.session(ttl_s)
    lock(cluster, name, lease_id)
    return lease_id


def job(cluster: FakeCluster, work_s: float, ttl_s: int = 60, name: bytes = NAME) -> None:
    """Acquire a lock on a new session, and close that after the work."""
    lease_id = leak(cluster, name, ttl_s)
    cluster.at(cluster.now + work_s, partial(cluster.revoke, lease_id))


def with_limit(max_hold_s: float) -> ScanRequest:
    return replace(REQUEST, policy=Policy(overrides=Limits(max_hold_s=max_hold_s)))


def cluster_now(cluster: FakeCluster) -> float:
    return cluster._moment


def finding_kinds(report: Report) -> list[VerdictKind]:
    return [finding.kind for finding in report.findings]
