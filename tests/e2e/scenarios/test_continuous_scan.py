"""A lasting watch of a real etcd that is away for a while, and compacted."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from lockdoctor.analysis.live_events import EventKind, LiveState
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.interfaces import StopRequest
from lockdoctor.locks.policy import Policy
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.request import ScanRequest
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import eventually, run

pytestmark = pytest.mark.etcd

PATIENCE_S = 60.0
REQUEST = ScanRequest(prefixes=(b"/l/",), policy=Policy(), window_s=0.0, sessions=True)


@asynccontextmanager
async def observing(cluster: EtcdCluster) -> AsyncIterator[list[LiveState]]:
    """Collect the pictures; the watch ends with the context."""
    live_states: list[LiveState] = []
    stop = StopRequest()

    async def collect() -> None:
        async for live_state in scan_continuously(cluster, SystemClock(), REQUEST, stop):
            live_states.append(live_state)  # noqa: PERF401  # the list is looked at meanwhile

    task = asyncio.ensure_future(collect())
    try:
        yield live_states
    finally:
        stop.end_watch()
        await asyncio.wait_for(task, PATIENCE_S)


def names(live_state: LiveState) -> list[bytes]:
    """The locks that are held."""
    return (
        [each.lock.name for each in live_state.report.all_locks if each.lock.holder]
        if live_state.report
        else []
    )


def test_a_restarted_and_compacted_etcd_is_read_anew(etcd_binary: Path, tmp_path: Path) -> None:
    """The pictures report the failure, then what has changed meanwhile."""

    async def story(server: EtcdServer) -> list[LiveState]:
        async with (
            connected(server.endpoint, command_timeout_s=1.0) as cluster,
            writing(server.address) as writer,
        ):
            lease_id = await writer.grant(600)
            await writer.put(b"/l/a/%x" % lease_id, lease_id=lease_id)
            async with observing(cluster) as live_states:
                await eventually(lambda: any(map(names, live_states)), within_s=PATIENCE_S)
                server.stop()
                await eventually(
                    lambda: live_states[-1].health.error is not None, within_s=PATIENCE_S
                )
                server.start()
                async with writing(server.address) as again:
                    await again.put(b"/l/b/%x" % lease_id, lease_id=lease_id)
                    await again.delete(b"/l/a/%x" % lease_id)
                    await again.compact()
                await eventually(lambda: names(live_states[-1]) == [b"/l/b"], within_s=PATIENCE_S)
        return live_states

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        live_states = run(story(server), within_s=4 * PATIENCE_S)
    events = [event.kind for live_state in live_states for event in live_state.events]

    assert live_states[-1].health.error is None
    assert live_states[-1].health.restarts == 1
    assert events[0] is EventKind.GAP
