"""Helpers for running a continuous scan against the fake cluster."""

import asyncio
from collections.abc import Callable

from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.report.findings import LockReport
from lockdoctor.errors import ClusterError, ClusterUnreachableError, WrongClusterError
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanRequest
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

REQUEST = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(overrides=Limits(max_hold_s=100.0)),
    window_s=60.0,
    scans_sessions=True,
)


def observed(
    setup: Callable[[FakeCluster], object],
    for_s: float,
    away: tuple[float, float] = (0.0, 0.0),
    error: ClusterError | WrongClusterError | None = None,
    request: ScanRequest = REQUEST,
) -> list[LiveState]:
    """Run a continuous scan for `for_s` seconds, with etcd unreachable during `away`."""

    async def go_away(clock: FakeClock, cluster: FakeCluster) -> None:
        await clock.sleep(away[0])
        cluster.unreachable = error or ClusterUnreachableError("no endpoint answers")
        await clock.sleep(away[1] - away[0])
        cluster.unreachable = None

    async def scenario() -> list[LiveState]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        setup(cluster)
        stop = StopRequest()
        cluster.at(START + for_s, stop.end_sampling)
        network = asyncio.ensure_future(go_away(clock, cluster))
        live_states = [
            live_state async for live_state in scan_continuously(cluster, clock, request, stop)
        ]
        await network
        return live_states

    return run(scenario())


def the_lock(live_state: LiveState) -> LockReport:
    """Return the only lock in a live state."""
    assert live_state.report is not None
    (lock_report,) = live_state.report.all_locks
    return lock_report
