"""Watch locks for as long as the caller wants: one lasting run after another."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import TypeAlias

from msgspec.structs import replace

from lockdoctor.errors import ClusterError, WrongClusterError
from lockdoctor.ports import Clock, Cluster, History, ReadPage, ScanProgress, StopRequest
from lockdoctor.scan.steps.pausing import pause
from lockdoctor.scan.steps.process_poll import ProcessPoll
from lockdoctor.scan.steps.request import ScanRequest
from lockdoctor.scan.steps.watch_run import WatchRun
from lockdoctor.verdicts.report.lock_events import ChangeEvents
from lockdoctor.verdicts.report.picture import EngineHealth, EventKind, LockEvent, Picture
from lockdoctor.verdicts.report.report import Report

RUN_S = 300.0
"""The time after which a run is stored in the history, and the next one begins, in seconds."""

RETRY_S = 0.5
"""Half of the time to wait after a gap or a failure, in seconds; it doubles each time ..."""
MAX_RETRY_S = 10.0
"""... until this."""

OpenHistory: TypeAlias = Callable[[], AbstractContextManager[History | None]]
"""Opens the history for one run. Its present moment is that of the opening."""


async def observe(
    cluster: Cluster,
    clock: Clock,
    request: ScanRequest,
    stop: StopRequest,
    open_history: OpenHistory = nullcontext,
    read_page: ReadPage | None = None,
) -> AsyncIterator[Picture]:
    """
    Yield a picture of the locks after each change, until a stop is requested.

    A failure of etcd never ends it: the pictures have the error until etcd can be read again.

    Args:
        request: Its window is not used.
        open_history: Earlier runs and other machines' runs are in it, and this one adds to it.
    """
    engine = _Engine(cluster, clock, replace(request, window_s=RUN_S), stop)
    running = asyncio.ensure_future(engine.run(open_history, read_page))
    running.add_done_callback(lambda _: engine.changed.set())
    try:
        while not running.done() or engine.changed.is_set():
            await engine.changed.wait()
            engine.changed.clear()
            yield engine.picture()
        running.result()
    finally:
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running


class _Engine:
    """The successive runs, and the last picture; it takes their reports."""

    def __init__(
        self, cluster: Cluster, clock: Clock, request: ScanRequest, stop: StopRequest
    ) -> None:
        self.changed = asyncio.Event()
        self._cluster = cluster
        self._clock = clock
        self._request = request
        self._stop = stop
        self._number = 0
        self._report: Report | None = None
        self._events: list[LockEvent] = []
        self._event_number = 0
        self._raft_term = 0
        self._news = ChangeEvents(clock.now())
        self._health = EngineHealth()
        self._lookups_before = 0
        self._before: WatchRun | None = None
        """The run before, until the next one has taken over what it needs of it."""

    def picture(self) -> Picture:
        """Return the state of the moment, with the events since the picture before."""
        self._number += 1
        now, last = self._clock.now(), self._health.last_success_at
        events, self._events = tuple(self._events), []
        return Picture(
            number=self._number,
            at=now,
            report=self._report,
            events=events,
            health=replace(self._health, lag_s=now - last if last is not None else 0.0),
        )

    async def run(self, open_history: OpenHistory, read_page: ReadPage | None) -> None:
        """Watch until a stop is requested."""
        retry_s = RETRY_S
        try:
            while not self._stop.ends_watch:
                began_at = self._clock.now()
                self._before = await self._run(open_history, read_page)
                if self._before.left is not None or self._stop.ends_watch:
                    continue
                lasted_s = self._clock.now() - began_at
                retry_s = RETRY_S if lasted_s > MAX_RETRY_S else min(2 * retry_s, MAX_RETRY_S)
                await pause(self._clock, self._stop, retry_s)
                self._add(LockEvent(at=self._clock.now(), kind=EventKind.GAP))
        finally:
            if self._before is not None:
                await self._before.close()

    async def _run(self, open_history: OpenHistory, read_page: ReadPage | None) -> WatchRun:
        stop = StopRequest()
        linked = asyncio.ensure_future(_pass_on(self._stop, stop))
        with open_history() as history:
            run = WatchRun(
                self._cluster,
                self._clock,
                self._request,
                self,
                stop,
                history,
                read_page,
                self._before,
            )
            self._before = None  # else its readings and reports stay for as long as this run lasts
            try:
                report = await run.report(ProcessPoll((), stop))
            except ClusterError as failed:
                self._fail(str(failed))
            except WrongClusterError as other:
                run.keep_last_report()
                self._fail(str(other))
            else:
                self._lookups_before += report.lookups
                if report.interrupted and not self._stop.ends_watch:
                    self._fail(report.interrupted)
            finally:
                linked.cancel()
                if run.left is None:
                    await run.close()
        run.health = self._health
        return run

    def update(self, progress: ScanProgress) -> None:
        """Ignore how long a run takes."""

    def show(self, report: Report, events: Sequence[LockEvent]) -> None:
        """Take a report, and the new events."""
        now, term = self._clock.now(), report.cluster.raft_term
        self._report = report
        if 0 < self._raft_term < term:
            self._add(LockEvent(at=now, kind=EventKind.LEADER_CHANGED))
        self._raft_term = max(self._raft_term, term)
        for event in (*events, *self._news.of(report)):
            self._add(event)
        self._health = replace(
            self._health,
            lookups=self._lookups_before + report.lookups,
            last_success_at=report.ended_at,
            error=None,
        )
        self.changed.set()

    def _add(self, event: LockEvent) -> None:
        self._event_number += 1
        self._events.append(replace(event, number=self._event_number))

    def _fail(self, why: str) -> None:
        if self._health.error is None:
            self._health = replace(self._health, restarts=self._health.restarts + 1)
        self._health = replace(self._health, error=why)
        self.changed.set()


async def _pass_on(stop: StopRequest, to: StopRequest) -> None:
    """Request the same end of another workflow."""
    await stop.wait_watch_end()
    if stop.reason:
        to.request(stop.reason)
    to.end_watch()
