"""Checks the reports and events of a continuous scan against a world's ground truth."""

import asyncio
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from unittest import mock

from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EventKind, LockEvent
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.inference.watch_events import WatchEvent
from lockdoctor.core.interfaces import History, StopRequest
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.locks.plain_keys import MayMatter
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.history.sqlite_store import SqliteHistory, open_history
from lockdoctor.scan import continuous_scan
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.history_access import RunHistory
from lockdoctor.scan.request import ScanMode
from tests.simulation.endings import ended_when_due, read_past_holds, was_released
from tests.simulation.judge import Tally
from tests.simulation.play import Played, PlayedCluster, Run, deny, request_of
from tests.simulation.predicates.verdicts import has_happened
from tests.simulation.truth import START, KeyLife, Truth
from tests.simulation.world import PREFIX, RunSpec, World
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import FakeClock

WATCHED_S = 60.0
SERVED_S, INTERVAL_S = 100.0, 30.0
SEEN_WITHIN_S = 3.0
"""Maximum delay of an event. The end of a hold has to wait for a lease request."""
NEAR_S = 0.55
"""Timing tolerance: the simulated watch polls for events twice a second."""
NEAR_START_S = 0.05
"""A run that reads the keys afresh does so within this time of its start."""


class WatchedCluster(PlayedCluster):
    """Records the time that a report's keys reflect, because the watch lags slightly."""

    polled_at = keys_at = START
    polled_revision = 1
    watched_since = 0
    """The number of cluster rebuilds when the watch started."""
    reads_at: tuple[float, ...] = ()

    def first_read_at(self, report: Report) -> float:
        """
        Return when the keys were read that a report begins with.

        An interval that takes over a watch begins with the last read of the interval before it.
        """
        return max(at for at in self.reads_at if at <= report.started_at + NEAR_START_S)

    async def watch(self, prefix: bytes, from_revision: int) -> AsyncIterator[WatchEvent]:
        """Start a watch."""
        self.watched_since = self.rebuilds
        async for event in super().watch(prefix, from_revision):
            yield event

    def _events(self, prefix: bytes, from_revision: int) -> Iterator[WatchEvent]:
        self.polled_at, self.polled_revision = self._clock.now(), self._revision
        return super()._events(prefix, from_revision)

    async def read_revision(self, prefix: bytes) -> KeySnapshot:
        """Record the time of the keys in the report that follows. Fail after a rebuild."""
        if self.rebuilds != self.watched_since:
            raise ClusterUnreachableError("etcd does not answer")
        answer = await super().read_revision(prefix)
        if prefix != PREFIX:  # a read of one lock's previous holds
            return answer
        is_current = answer.revision == self.polled_revision
        self.keys_at = answer.answered_at if is_current else self.polled_at
        return answer

    async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
        """Read the keys for a run's first or last report, and record the time."""
        answer = await super().keys(prefix, may_matter)
        self.keys_at = answer.answered_at
        self.reads_at += (answer.answered_at,)
        return answer


def check_continuous_scan(world: World, *, as_serve: bool = False) -> Tally:
    """
    Scan the start of a world continuously, and check every report and event.

    Args:
        as_serve: Alert and keep a history, over several intervals that are shorter than real ones.
    """
    played, tally = Played(world, world.lived()), Tally(watches=1)
    look = RunSpec(0.0, window_s=1.0)
    # Use one prefix, so that all keys in a report are from the same moment.
    request = replace(request_of(world, look), prefixes=(PREFIX,))
    request = replace(request, policy=replace(request.policy, is_alerting=as_serve))
    watched_s = SERVED_S if as_serve else WATCHED_S

    stored: list[list[Run]] = []
    saved_early: list[Run] = []
    """The saves of the interval in progress, which only later intervals load."""

    def note_stored(
        store: Callable[[RunHistory, ScanData, Report], object], *, is_final: bool
    ) -> object:
        """Wrap a method so that it keeps each stored report, which later ones may cite."""

        def note(history: RunHistory, data: ScanData, report: Report) -> object:
            run = Run(look, world.limits[0], report.started_at, request)
            run.report, run.keys_read_at = report, [report.started_at, report.ended_at]
            saved_early.append(run)
            if is_final:
                stored.append(saved_early.copy())
                saved_early.clear()
            return store(history, data, report)

        return note

    async def scan_and_check(history: Path) -> None:
        def open_own_history() -> AbstractContextManager[History | None]:
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            return open_history(history, anchor) if as_serve else nullcontext()

        clock, stop = FakeClock(played.truth.began_at), StopRequest()
        cluster = WatchedCluster(clock, played.truth)
        await clock.sleep(START - clock.now())
        deny(played, cluster)
        cluster.at(START + watched_s, stop.end_sampling)
        last: Report | None = None
        async for live_state in scan_continuously(cluster, clock, request, stop, open_own_history):
            for event in live_state.events:
                is_true = _is_true(event, played.truth)
                tally.add_answer(str(event.kind), event, is_true=is_true)
            if live_state.report is not None and live_state.report is not last:
                last = live_state.report
                read_at = cluster.first_read_at(last)
                run = Run(look, world.limits[0], min(last.started_at, read_at), request)
                run.report, run.keys_read_at = last, [read_at, cluster.keys_at]
                ended = (saves for saves in stored if saves[-1].ended_at < run.ended_at - 1e-3)
                played.runs = [*(old for saves in ended for old in saves), run]
                tally.add_report(played, run)  # now, before later samples extend the traces

    interval_s = INTERVAL_S if as_serve else continuous_scan.RUN_DURATION_S
    with (
        mock.patch.object(fakes, "POLL_S", 0.5),
        mock.patch.object(continuous_scan, "RUN_DURATION_S", interval_s),
        mock.patch.object(RunHistory, "record", note_stored(RunHistory.record, is_final=True)),
        mock.patch.object(
            RunHistory, "record_early", note_stored(RunHistory.record_early, is_final=False)
        ),
        tempfile.TemporaryDirectory() as directory,
    ):
        asyncio.run(scan_and_check(Path(directory) / "history"))
    return tally


def check_stored_holds(world: World) -> Tally:
    """Run `serve` with a history over several short intervals, and check the holds it records."""
    played, tally = Played(world, world.lived()), Tally()
    request = replace(
        request_of(world, RunSpec(0.0)), mode=ScanMode.SERVE, uses_verdict_cache=False
    )

    async def serve(history: Path) -> None:
        clock, stop = FakeClock(played.truth.began_at), StopRequest()
        cluster = PlayedCluster(clock, played.truth)
        await clock.sleep(START - clock.now())
        deny(played, cluster)
        cluster.at(START + WATCHED_S, stop.end_sampling)

        def open_store() -> SqliteHistory:
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="a", steady_at=clock.now())
            return open_history(history, anchor)

        async for _ in scan_continuously(cluster, clock, request, stop, open_store):
            pass
        played.past_holds = read_past_holds(history, cluster.cluster_id, clock.now())

    with (
        mock.patch.object(fakes, "POLL_S", 0.5),
        mock.patch.object(continuous_scan, "RUN_DURATION_S", WATCHED_S / 5),
        tempfile.TemporaryDirectory() as directory,
    ):
        asyncio.run(serve(Path(directory) / "history"))
    tally.add_past_holds(played)
    return tally


def _is_true(event: LockEvent, truth: Truth) -> bool:
    """Return whether an event happened, and lasted at least as long as reported."""
    if event.change is not None:
        return has_happened(event.change, truth, SEEN_WITHIN_S)
    if event.kind in OF_CLUSTER:
        return any(at <= event.at for at in OF_CLUSTER[event.kind](truth))
    return any(_happened(event, truth, life) for life in truth.lives)


def _happened(event: LockEvent, truth: Truth, life: KeyLife) -> bool:
    if life.key != event.key:
        return False
    lasted_s = (event.held_s if event.waited_s is None else event.waited_s) or 0.0
    began_at = life.created_at if event.held_s is None else life.held_from
    return any(
        event.at - SEEN_WITHIN_S <= at <= event.at + NEAR_S and lasted_s <= at - began_at + NEAR_S
        for at in OF_KEY[event.kind](truth, life)
    )


type Moments = Callable[[Truth, KeyLife], Sequence[float]]


def _has_waited(truth: Truth, life: KeyLife) -> bool:
    """Return whether the key was queued behind an older key."""
    prefix = truth.prefixes.get(life.queue or life.key, life.key)
    older = (
        other for other in truth.lives if other.key.startswith(prefix) and other.order < life.order
    )
    return any(other.created_at <= life.created_at <= other.ended_at for other in older)


OF_KEY: dict[EventKind, Moments] = {
    EventKind.TAKEN: lambda _, life: [life.created_at] * (life.held_from == life.created_at),
    EventKind.WAITING: lambda truth, life: [life.created_at] * _has_waited(truth, life),
    EventKind.HANDED_OVER: lambda truth, life: [life.held_from] * _has_waited(truth, life),
    EventKind.RELEASED: lambda truth, life: [life.ended_at] * was_released(truth, life),
    EventKind.REVOKED: lambda _truth, _life: [],  # lockdoctor writes to no world that it watches
    EventKind.EXPIRED: lambda truth, life: [life.ended_at] * ended_when_due(truth, life),
    EventKind.ENDED: lambda _, life: [life.ended_at],
    EventKind.GAVE_UP: lambda _, life: [life.ended_at] * (life.held_from > life.ended_at),
    EventKind.WRITTEN_AGAIN: lambda _, life: life.writes[1:],
}
"""For each event kind, the times at which it really happened to a key."""

OF_CLUSTER: dict[EventKind, Callable[[Truth], Sequence[float]]] = {
    EventKind.LEADER_CHANGED: lambda truth: truth.elections,
    EventKind.GAP: lambda truth: [a.at for a in truth.acts if a.name in {"compact", "rebuild"}],
}
