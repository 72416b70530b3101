"""The state that the scans publish and the HTTP handlers read."""

import asyncio
from collections import deque
from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.core.analysis.live_events import EndedFinding, LiveState, LockEvent, ScanHealth
from lockdoctor.core.locks.durations import DAY_S

MAX_EVENTS = 1000
"""How many events and ended findings are kept per cluster, for pages and reconnecting clients."""

NO_LIVE_STATE = LiveState(at=0.0, report=None, health=ScanHealth())


class _EventBuffer:
    """A ring buffer of one cluster's most recent events."""

    def __init__(self, start_after: int) -> None:
        self.recent: deque[LockEvent] = deque(maxlen=MAX_EVENTS)
        self.has_dropped = False
        self.dropped_through = start_after
        """The number of the newest event that is no longer in the buffer."""

    def append(self, event: LockEvent) -> None:
        if len(self.recent) == MAX_EVENTS:
            self.has_dropped, self.dropped_through = True, self.recent[0].number
        self.recent.append(event)


class Board:
    """
    The latest state and recent events of every cluster, shared by the scans and HTTP handlers.

    Only the event loop modifies it; threads that render responses only read from it.
    """

    def __init__(self, exporter: Exporter, started_at: float) -> None:
        """
        Create a board with no clusters.

        Args:
            exporter: Counts the events of every published state.
            started_at: The current POSIX time. Event numbers start from it, so that they are higher
                than any that a client got before the server was restarted.
        """
        self.live_states: dict[str, LiveState] = {}
        """
        The latest state by cluster name. It is replaced, never mutated, so threads can read it.
        """
        self.version = 0
        """Incremented on every change. A response stays valid for as long as this is unchanged."""
        self.is_closed = False
        self.reload_error: str | None = None
        """Why the last config reload failed, if it did. Older settings are then still in effect."""
        self.exporter = exporter
        self.ended: dict[str, tuple[EndedFinding, ...]] = {}
        """The findings that each cluster's scans saw end in the last day."""
        self._events: dict[str, _EventBuffer] = {}
        self.last_event_number = int(started_at * 1000)
        """The number of the newest event in any cluster."""
        self._changed = asyncio.Event()

    @property
    def is_ready(self) -> bool:
        """Return whether every cluster has a report."""
        return all(live_state.report for live_state in self.live_states.values())

    def set_clusters(self, clusters: Iterable[str]) -> None:
        """Set the list of clusters. Known ones keep their state; unlisted ones are dropped."""
        self.live_states = {name: self.live_states.get(name, NO_LIVE_STATE) for name in clusters}
        self._events = {
            name: self._events.get(name) or _EventBuffer(self.last_event_number)
            for name in self.live_states
        }
        self._notify_change()

    def publish(self, cluster: str, live_state: LiveState) -> None:
        """Store a cluster's new state, and number its events."""
        previous = self.live_states[cluster]
        self.exporter.counters.record(cluster, previous.health, live_state)
        for event in live_state.events:
            self.last_event_number += 1
            self._events[cluster].append(replace(event, number=self.last_event_number))
        if live_state.report:
            known = (*self.ended.get(cluster, ()), *live_state.ended)
            recent = (one for one in known if live_state.report.ended_at - one.ended_at < DAY_S)
            self.ended[cluster] = tuple(recent)[-MAX_EVENTS:]
        # A restarted scan has no report at first. Keep showing the previous one until it does.
        shown = live_state if live_state.report else replace(live_state, report=previous.report)
        self.live_states = {**self.live_states, cluster: shown}
        self._notify_change()

    def record_failure(self, cluster: str, error: str, at: float) -> None:
        """Record the error that stopped a cluster's scan, and keep its last report."""
        previous = self.live_states[cluster]
        health = replace(previous.health, error=error)
        self.publish(cluster, replace(previous, at=at, events=(), ended=(), health=health))

    def events(self, cluster: str, after: int = 0) -> list[LockEvent]:
        """Return a cluster's events with a number above `after`, newest first."""
        recent = self._events[cluster].recent
        return [event for event in reversed(recent) if event.number > after]

    def has_dropped_events(self, cluster: str) -> bool:
        """Return whether any of a cluster's events had to make room for newer ones."""
        return self._events[cluster].has_dropped

    def has_all_after(self, cluster: str, number: int) -> bool:
        """Return whether all of a cluster's events after this number are still buffered."""
        return number >= self._events[cluster].dropped_through

    def record_reload(self, error: str | None) -> None:
        """Record why a config reload failed, or None if it succeeded."""
        self.reload_error = error
        self._notify_change()

    def close(self) -> None:
        """Mark the server as shutting down, and wake everything that waits for a change."""
        self.is_closed = True
        self._notify_change()

    async def wait_for_change(self, version: int) -> None:
        while self.version == version:
            await self._changed.wait()

    def _notify_change(self) -> None:
        self.version += 1
        self._changed.set()
        self._changed = asyncio.Event()
