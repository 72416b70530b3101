"""Keeps one engine per cluster running, whatever becomes of etcd."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field

from msgspec import Struct

from lockdoctor.errors import LockdoctorError
from lockdoctor.evidence.past.fleet import FleetCluster
from lockdoctor.evidence.past.stored import Stored
from lockdoctor.ports import Clock, StopRequest
from lockdoctor.scan.steps.pausing import pause
from lockdoctor.serve.board import Board
from lockdoctor.verdicts.report.picture import Picture
from lockdoctor.wording import safe

logger = logging.getLogger(__name__)

RETRY_S = 5.0
"""Seconds until a cluster that could not be read is tried again."""

END_S = 1.5
"""Maximum seconds for an engine to store what it has seen when it ends."""


@dataclass(frozen=True, kw_only=True)
class Source:
    """Where the pages on one cluster come from."""

    settings: object
    """Equal if a reload has changed nothing for this cluster: then its engine goes on."""
    pictures: Callable[[StopRequest], AsyncIterator[Picture]] = field(compare=False)
    """Connects to the cluster and yields its pictures until the stop."""
    recall: Callable[[bytes], Stored | None] = field(compare=False, default=lambda _: None)
    """Returns what earlier runs saw of a lock; None without a history."""
    recall_fleet: Callable[[], Sequence[FleetCluster] | None] = field(
        compare=False, default=lambda: None
    )
    """Returns all clusters of the history, which all sources share; None without one."""


class _Running(Struct, frozen=True):
    source: Source
    stop: StopRequest
    task: asyncio.Task[None]


class Engines:
    """The engines of all clusters, which put their pictures on a board."""

    def __init__(self, board: Board, clock: Clock) -> None:
        self._board = board
        self._clock = clock
        self._running: dict[str, _Running] = {}

    async def run(self, sources: Mapping[str, Source]) -> None:
        """Run these engines from now on, and end those that are others."""
        changed = {n: s for n, s in sources.items() if self._source(n) != s}
        await self._end({*changed, *(self._running.keys() - sources.keys())})
        self._board.watch(sources)
        for name, source in changed.items():
            stop = StopRequest()
            task = asyncio.ensure_future(self._keep(name, source, stop))
            self._running[name] = _Running(source, stop, task)

    async def end(self) -> None:
        """End all engines."""
        await self._end(set(self._running))

    def recall(self, cluster: str, lock: bytes) -> Stored | None:
        """Return what the history has on a lock; None while the engine is replaced."""
        source = self._source(cluster)
        return source.recall(lock) if source else None

    def recall_fleet(self) -> Sequence[FleetCluster] | None:
        """Return the clusters of the history; None while the engines are replaced."""
        running = next(iter(self._running.values()), None)
        return running.source.recall_fleet() if running else None

    def _source(self, name: str) -> Source | None:
        return self._running[name].source if name in self._running else None

    async def _end(self, names: set[str]) -> None:
        ended = [self._running.pop(name) for name in names if name in self._running]
        for each in ended:
            each.stop.request("the end of lockdoctor serve")
        if ended:
            _, late = await asyncio.wait({each.task for each in ended}, timeout=END_S)
            for task in late:
                task.cancel()

    async def _keep(self, name: str, source: Source, stop: StopRequest) -> None:
        """Run an engine, and start it again where it fails."""
        while stop.reason is None:
            try:
                async for picture in source.pictures(stop):
                    self._log_change(name, picture.health.error)
                    self._board.publish(name, picture)
            except LockdoctorError as error:
                self._fail(name, str(error))
            except Exception as error:
                logger.debug("the engine of %s failed", safe(name), exc_info=True)
                self._fail(name, f"Internal error: {type(error).__name__}: {error}.")
            if stop.reason is None:
                await pause(self._clock, stop, RETRY_S)

    def _fail(self, name: str, error: str) -> None:
        self._log_change(name, error)
        self._board.fail(name, error)

    def _log_change(self, name: str, error: str | None) -> None:
        """Log an error once, not at each try."""
        before = self._board.pictures[name].health.error
        if error and error != before:
            logger.warning("%s: %s", safe(name), safe(error))
        elif before and not error:
            logger.info("%s: etcd answers again.", safe(name))
