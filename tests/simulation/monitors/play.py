"""Play a row to one monitor, on a fake cluster and clock, with the commands' own wiring."""

import asyncio
import contextlib
import hashlib
import io
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.serve import bootstrap, monitors
from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.commands.watch.options import WatchCommandFlags
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.progress_page import PageSample
from lockdoctor.core.model.verdict import Severity
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan import bootstrap as scan_bootstrap
from lockdoctor.scan import collector
from lockdoctor.scan.continuous_scan import RUN_DURATION_S
from lockdoctor.scan.prepare import build_scan_request, load_config, prepare_run
from lockdoctor.scan.request import ScanMode
from lockdoctor.scan.stream import stream_live_states
from tests.golden.record.machine import machine
from tests.simulation.monitors.faults import ETCD_ALARM
from tests.simulation.monitors.service import OtherTeam, Service, Stage, write_config
from tests.simulation.play import MEMORY
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

CHECK, SERVE, WATCH = MONITORS = ("check", "serve", "watch")

CRON_S = 300.0
REPORT_INTERVAL_S = 10.0
"""`serve` and `watch` report this often. A report each second would cost many times the CPU."""
POLL_S = 1.0
"""The watch's resolution."""
CONFIG, TEXTFILE = Path("lockdoctor.toml"), Path("check.prom")
LIMIT, EDITED_LIMIT = "1h", "2h"


class Times(NamedTuple):
    """When things happen, in seconds since the fault."""

    start_s: float
    """When the monitor starts, which also decides where its rollovers or its checks fall."""
    edit_s: float
    change_s: float = 1200.0
    fix_s: float = 2700.0
    end_s: float = 3400.0

    @classmethod
    def draw(cls, row: type[Service], seed: int) -> Times:
        """Draw a start that is at least two rollovers before the fault, and an edit during it."""
        random = Random(f"{row.name()} {seed}")  # noqa: S311  # no secret
        return cls(-RUN_DURATION_S * random.uniform(2, 3), random.uniform(150, 2400))

    def list_stages(self, fault_at: float) -> dict[Stage, float]:
        after_s = {Stage.FAULTY: 0.0, Stage.CHANGED: self.change_s, Stage.FIXED: self.fix_s}
        return {stage: fault_at + seconds for stage, seconds in after_s.items()}


class Look(NamedTuple):
    """What a monitor said at one time."""

    at_s: float
    findings: frozenset[tuple[str, Severity]]
    endings: int = 0
    """How many endings it has mailed by now, or lists on its page."""
    mail: str = ""


def play(row: type[Service], monitor: str, times: Times) -> list[Look]:
    """Return what a monitor with a new history says from its start to its end."""
    clock = FakeClock(START - 4 * RUN_DURATION_S)
    cluster = FakeCluster(clock)
    service = row(cluster)
    service.schedule(times.list_stages(START))
    if row.has_pool_beside:
        OtherTeam(cluster).begin()
    with _host(service):
        clock.advance(START + times.start_s - clock.now())
        if monitor == CHECK:
            return list(_check(service, times))
        return asyncio.run((_serve if monitor == SERVE else _watch)(service, times))


@contextlib.contextmanager
def _host(service: Service) -> Iterator[None]:
    cluster = service.cluster

    async def read_page(url: str, _: object) -> PageSample:
        answer = await cluster.read_revision(b"")  # takes a moment, and lets the service act
        return PageSample(
            url=url,
            url_digest=url,
            content_digest=hashlib.sha256(service.page.encode()).hexdigest(),
            error_status=None,
            asked_at=answer.asked_at,
            answered_at=answer.answered_at,
        )

    with (
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory,
        machine(Path(directory), cluster.clock, cluster),
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(fakes, "POLL_S", POLL_S)
        patch.setattr(collector, "REPORT_INTERVAL_S", REPORT_INTERVAL_S)
        patch.setattr(scan_bootstrap, "read_progress_page", read_page)
        patch.setattr(monitors, "STOP_TIMEOUT_S", None)  # it is in real time
        _configure(service, LIMIT)
        yield


def _configure(service: Service, limit: str) -> None:
    CONFIG.write_text(write_config([service], limit, "http://leader.invalid"))


def read_findings(metrics: str) -> frozenset[tuple[str, Severity]]:
    """Return the findings in the metrics of `check` or `serve`."""
    gauge = r'^lockdoctor_findings\{.*severity="(\w+)",verdict="(.+)"\} [1-9]'
    found = {
        (kind, Severity[word.upper()]) for word, kind in re.findall(gauge, metrics, re.MULTILINE)
    }
    if re.search(r"^lockdoctor_etcd_alarm\{.*\} 1", metrics, re.MULTILINE):
        found.add((ETCD_ALARM, Severity.CRITICAL))
    return frozenset(found)


def count_endings(mail: str) -> int:
    return len(re.findall(r"^(RESOLVED|No longer reported)", mail, re.MULTILINE))


def _check(service: Service, times: Times) -> Iterator[Look]:
    clock, at_s, endings = service.cluster.clock, times.start_s, 0
    with contextlib.redirect_stdout(io.StringIO()):
        main(["list", "/no-locks/"])  # a check with an empty history may be UNKNOWN
    while at_s < times.end_s:
        clock.advance(max(0.0, START + at_s - clock.now()))
        _configure(service, LIMIT if at_s < times.edit_s else EDITED_LIMIT)
        with contextlib.redirect_stdout(io.StringIO()) as out:
            main(["check", "--changes", "--no-metrics", "--textfile", str(TEXTFILE)])
        endings += count_endings(out.getvalue())
        yield Look(at_s, read_findings(TEXTFILE.read_text()), endings, out.getvalue())
        at_s += CRON_S


def _look_at(state: LiveState, endings: int) -> Iterator[Look]:
    assert state.health.error is None, state.health.error
    if report := state.report:
        found = {(verdict.kind.value, verdict.severity) for verdict in report.findings}
        found.update((ETCD_ALARM, Severity.CRITICAL) for _ in report.cluster.alarms or ())
        yield Look(state.at - START, frozenset(found), endings)


async def _serve(service: Service, times: Times) -> list[Look]:
    looks: list[Look] = []
    flags, clock = ServeFlags(), SystemClock()

    class ObservedBoard(Board):
        def publish(self, cluster: str, live_state: LiveState) -> None:
            super().publish(cluster, live_state)
            looks.extend(_look_at(live_state, len(self.ended.get(cluster, ()))))

    scans = monitors.Monitors(ObservedBoard(Exporter(max_series=100), clock.now()), clock)
    for limit, until_s in _list_configs(times):
        _configure(service, limit)
        setup = bootstrap.load_setup(flags, lambda: load_config(flags), clock, may_ask=False)
        await scans.apply_sources(setup.sources)
        await clock.sleep(START + until_s - clock.now())
    await scans.stop_all()
    return looks


async def _watch(service: Service, times: Times) -> list[Look]:
    """Run `watch`. It does not reload its config, so it is restarted after the edit."""
    looks: list[Look] = []
    flags = WatchCommandFlags()
    for limit, until_s in _list_configs(times):
        _configure(service, limit)
        run, stop = prepare_run(flags, ScanMode.WATCH, load_config(flags)), StopRequest()
        service.cluster.at(START + until_s, stop.end_sampling)
        async for state in stream_live_states(run, build_scan_request(run), SystemClock(), stop):
            looks += _look_at(state, 0)
    return looks


def _list_configs(times: Times) -> list[tuple[str, float]]:
    """Return each limit of the other prefix, with the time until which it is in effect."""
    if times.edit_s >= times.end_s:
        return [(LIMIT, times.end_s)]
    return [(LIMIT, times.edit_s), (EDITED_LIMIT, times.end_s)]
