"""A continuous scan of a real etcd that goes down and is compacted."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lockdoctor.core.analysis.live_events import EventKind, LiveState
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Policy
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanRequest
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import eventually, run

pytestmark = pytest.mark.etcd

TIMEOUT_S = 60.0
REQUEST = ScanRequest(prefixes=(b"/l/",), policy=Policy(), window_s=0.0, scans_sessions=True)


@asynccontextmanager
async def scanning(cluster: EtcdCluster) -> AsyncIterator[list[LiveState]]:
    """Run a continuous scan for the duration of the context, and collect its live states."""
    live_states: list[LiveState] = []
    stop = StopRequest()

    async def collect() -> None:
        async for live_state in scan_continuously(cluster, SystemClock(), REQUEST, stop):
            live_states.append(live_state)  # noqa: PERF401  # the test reads the list meanwhile

    task = asyncio.ensure_future(collect())
    try:
        yield live_states
    finally:
        stop.end_sampling()
        await asyncio.wait_for(task, TIMEOUT_S)


def held_lock_names(live_state: LiveState) -> list[bytes]:
    """Return the names of the held locks."""
    return (
        [analyzed.lock.name for analyzed in live_state.report.all_locks if analyzed.lock.holder]
        if live_state.report
        else []
    )


def test_scan_recovers_after_etcd_restart_and_compaction(etcd_binary: Path, tmp_path: Path) -> None:

    async def scenario(server: EtcdServer) -> list[LiveState]:
        async with (
            connected(server.endpoint, command_timeout_s=1.0) as cluster,
            writing(server.address) as writer,
        ):
            lease_id = await writer.grant(600)
            await writer.put(b"/l/a/%x" % lease_id, lease_id=lease_id)
            async with scanning(cluster) as live_states:
                await eventually(lambda: any(map(held_lock_names, live_states)), within_s=TIMEOUT_S)
                server.stop()
                await eventually(
                    lambda: live_states[-1].health.error is not None, within_s=TIMEOUT_S
                )
                server.start()
                async with writing(server.address) as again:
                    await again.put(b"/l/b/%x" % lease_id, lease_id=lease_id)
                    await again.delete(b"/l/a/%x" % lease_id)
                    await again.compact()
                await eventually(
                    lambda: held_lock_names(live_states[-1]) == [b"/l/b"], within_s=TIMEOUT_S
                )
        return live_states

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        live_states = run(scenario(server), within_s=4 * TIMEOUT_S)
    events = [event.kind for live_state in live_states for event in live_state.events]

    assert live_states[-1].health.error is None
    assert live_states[-1].health.restarts == 1
    assert events[0] is EventKind.GAP
