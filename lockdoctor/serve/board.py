"""Keeps the last picture of each cluster, and the last events of all."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.serve.metrics import Exporter
from lockdoctor.verdicts.report.picture import EngineHealth, LockEvent, Picture

MAX_EVENTS = 1000
"""The events that are kept for pages, and for a client that has lost its connection."""

NO_PICTURE = Picture(number=0, at=0.0, report=None, health=EngineHealth())


class _Events:
    """The last events of one cluster."""

    def __init__(self, number: int) -> None:
        self.last: deque[LockEvent] = deque(maxlen=MAX_EVENTS)
        self.forgotten = number
        """The number of the last event that is no longer kept."""

    def append(self, event: LockEvent) -> None:
        if len(self.last) == MAX_EVENTS:
            self.forgotten = self.last[0].number
        self.last.append(event)


class Board:
    """The present state; one event loop changes it, and all others only read it."""

    def __init__(self, exporter: Exporter, started_at: float) -> None:
        """
        Start without a cluster.

        Args:
            exporter: Counts what every picture has.
            started_at: POSIX seconds. The numbers of events begin with it, so that those of an
                earlier server are lower.
        """
        self.pictures: dict[str, Picture] = {}
        """By cluster; the mapping is replaced, never changed."""
        self.number = 0
        """Rises with each change; a page of the same number is the same page."""
        self.is_closed = False
        self.has_reloaded = True
        """Whether the present configuration is in force; else an earlier one is."""
        self.exporter = exporter
        self._events: dict[str, _Events] = {}
        self.last_event = int(started_at * 1000)
        """The number of the last event of all clusters."""
        self._changed = asyncio.Event()

    @property
    def is_ready(self) -> bool:
        """Return whether every cluster has a report."""
        return all(picture.report for picture in self.pictures.values())

    def watch(self, clusters: Iterable[str]) -> None:
        """Keep what is known of these clusters, and forget all others."""
        self.pictures = {name: self.pictures.get(name, NO_PICTURE) for name in clusters}
        self._events = {
            name: self._events.get(name) or _Events(self.last_event) for name in self.pictures
        }
        self._change()

    def publish(self, cluster: str, picture: Picture) -> None:
        """Take a new picture; until a new engine has a report, the last one stays."""
        last = self.pictures[cluster]
        self.exporter.counters.count(cluster, last.health, picture)
        for event in picture.events:
            self.last_event += 1
            self._events[cluster].append(replace(event, number=self.last_event))
        shown = picture if picture.report else replace(picture, report=last.report)
        self.pictures = {**self.pictures, cluster: shown}
        self._change()

    def fail(self, cluster: str, error: str) -> None:
        """Say why a cluster has no engine now."""
        last = self.pictures[cluster]
        self.publish(cluster, replace(last, events=(), health=replace(last.health, error=error)))

    def events(self, cluster: str, after: int = 0) -> list[LockEvent]:
        """Return the events of a cluster after a number, the latest first."""
        return [event for event in reversed(self._events[cluster].last) if event.number > after]

    def has_all_after(self, cluster: str, number: int) -> bool:
        """Return whether no event of a cluster after a number is forgotten."""
        return number >= self._events[cluster].forgotten

    def note_reload(self, *, is_successful: bool) -> None:
        """Take the outcome of a reload."""
        self.has_reloaded = is_successful
        self._change()

    def close(self) -> None:
        """End every wait for a change: the program ends."""
        self.is_closed = True
        self._change()

    async def wait_change(self, number: int) -> None:
        """Wait until the board has another number than this one."""
        while self.number == number:
            await self._changed.wait()

    def _change(self) -> None:
        self.number += 1
        self._changed.set()
        self._changed = asyncio.Event()
