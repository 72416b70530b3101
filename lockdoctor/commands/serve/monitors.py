"""Run a continuous scan for each cluster, and restart it when it fails or its config changes."""

import asyncio
import logging
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import Struct

from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.hold_bars import LockHistory
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.formatting import safe
from lockdoctor.core.interfaces import Clock, StopRequest
from lockdoctor.core.model.fleet import FleetCluster
from lockdoctor.core.report.report import Report
from lockdoctor.errors import LockdoctorError
from lockdoctor.scan.sleep import sleep_unless_stopped

logger = logging.getLogger(__name__)

RESTART_DELAY_S = 5.0
"""How long to wait before restarting a scan that failed."""

STOP_TIMEOUT_S = 1.5
"""How long a stopped scan may take to save its history before it is cancelled."""


VIEW_TIMEOUT_S = 60.0
"""How long a page counts as open after a request. An open page refreshes every few seconds."""


class ViewerTracker:
    """Tracks whether anyone is looking at a cluster's pages, so that idle servers spare etcd."""

    def __init__(self) -> None:
        self._until = -math.inf

    def record_view(self) -> None:
        self._until = time.monotonic() + VIEW_TIMEOUT_S

    def has_viewers(self) -> bool:
        """Return whether a page was requested recently."""
        return time.monotonic() < self._until


@dataclass(frozen=True, kw_only=True)
class ClusterSource:
    """A configured cluster: how to scan it, and how to read its history."""

    settings: object
    """The only field that is compared. If a reload leaves it equal, the scan keeps running."""
    live_states: Callable[[StopRequest], AsyncIterator[LiveState]] = field(compare=False)
    """Connects to the cluster, and yields its state until a stop is requested."""
    viewers: ViewerTracker = field(compare=False)
    load_lock_history: Callable[[int, bytes | None], LockHistory] = field(compare=False)
    """Returns what the history has recorded about a lock, or all locks, of a cluster ID."""
    load_fleet: Callable[[], Sequence[FleetCluster] | None] = field(compare=False)
    """Returns every cluster in the history, which all sources share; None without a history."""


class _RunningScan(Struct, frozen=True):
    source: ClusterSource
    stop: StopRequest
    task: asyncio.Task[None]


class Monitors:
    """Runs one continuous scan per cluster, and publishes their states on the board."""

    def __init__(self, board: Board, clock: Clock) -> None:
        self._board = board
        self._clock = clock
        self._running: dict[str, _RunningScan] = {}

    async def apply_sources(self, sources: Mapping[str, ClusterSource]) -> None:
        """Scan these sources from now on; restart the changed ones and stop the removed ones."""
        changed = {name: source for name, source in sources.items() if self._source(name) != source}
        await self._stop_scans({*changed, *(self._running.keys() - sources.keys())})
        self._board.set_clusters(sources)
        for name, source in changed.items():
            stop = StopRequest()
            task = asyncio.ensure_future(self._supervise(name, source, stop))
            self._running[name] = _RunningScan(source, stop, task)

    async def stop_all(self) -> None:
        await self._stop_scans(set(self._running))

    def record_view(self, cluster: str) -> None:
        if source := self._source(cluster):
            source.viewers.record_view()

    def load_lock_history(
        self, cluster: str, report: Report | None, lock: bytes | None
    ) -> LockHistory:
        """Return a lock's history; empty during a reload, and before the cluster's first report."""
        source = self._source(cluster)
        if source is None or report is None:
            return LockHistory()
        return source.load_lock_history(report.cluster.cluster_id, lock)

    def load_fleet(self) -> Sequence[FleetCluster] | None:
        """Return the clusters in the history; None if it is unavailable, as during a reload."""
        running = next(iter(self._running.values()), None)
        return running.source.load_fleet() if running else None

    def _source(self, name: str) -> ClusterSource | None:
        return self._running[name].source if name in self._running else None

    async def _stop_scans(self, names: set[str]) -> None:
        """Stop the named scans, and cancel any that do not finish within STOP_TIMEOUT_S."""
        stopping = [self._running.pop(name) for name in names if name in self._running]
        for running in stopping:
            running.stop.request("the end of lockdoctor serve")
        if stopping:
            _, unfinished = await asyncio.wait(
                {running.task for running in stopping}, timeout=STOP_TIMEOUT_S
            )
            for task in unfinished:
                task.cancel()

    async def _supervise(self, name: str, source: ClusterSource, stop: StopRequest) -> None:
        """Publish a cluster's states until a stop, restarting its scan after errors."""
        while stop.reason is None:
            try:
                async for live_state in source.live_states(stop):
                    self._log_change(name, live_state.health.error)
                    self._board.publish(name, live_state)
            except LockdoctorError as error:
                self._report_failure(name, str(error))
            except Exception as error:
                logger.debug("the engine of %s failed", safe(name), exc_info=True)
                self._report_failure(name, f"Internal error: {type(error).__name__}: {error}.")
            if stop.reason is None:
                await sleep_unless_stopped(self._clock, stop, RESTART_DELAY_S)

    def _report_failure(self, name: str, error: str) -> None:
        self._log_change(name, error)
        self._board.record_failure(name, error, self._clock.now())

    def _log_change(self, name: str, error: str | None) -> None:
        """Log a new error or a recovery, but not the same error on every retry."""
        before = self._board.live_states[name].health.error
        if error and error != before:
            logger.warning("%s: %s", safe(name), safe(error))
        elif before and not error:
            logger.info("%s: etcd is reachable again.", safe(name))
