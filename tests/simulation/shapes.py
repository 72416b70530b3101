"""
Runs every command beside simulated services of random shapes, with default settings.

A service without a bug must get no finding. With one leak added, every command must report that
lock, and besides it only locks that are stuck behind it.
"""

import argparse
import asyncio
import math
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest import mock

from lockdoctor.core.interfaces import History, StopRequest
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.options.run import DEFAULT_WINDOW_S
from lockdoctor.scan import collector, continuous_scan
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.simulation.clients.shapes import Service
from tests.simulation.play import MEMORY, PlayedCluster
from tests.simulation.truth import START, Truth
from tests.simulation.world import PREFIX
from tests.support.fakes import cluster as fakes
from tests.support.fakes.cluster import FakeClock
from tests.support.shapes import EXPORT, LEDGER, draw_shape

LULLS_S = ((210.0, 800.0), (850.0, 3800.0))
"""Locks are busy again after the 10m at which blocking warns, and the 1h of a suspect."""
CHECKS_S = (20.0, 80.0, 140.0, 200.0, 840.0, 3840.0, 3900.0)
BLOCKING_WARNS_BY_S = 840.0
END_S = 3910.0
INTERVAL_S = 45.0
"""`watch` and `serve` carry their data over this often, instead of every five minutes."""
REPORT_INTERVAL_S = 7.0
"""They report this often. A report for every second would cost four times the CPU."""
POLL_S = 0.25
"""The watch's resolution. A coarser one would take a TryLock for a wait."""


class Mistake(NamedTuple):
    """A false finding, or a leak that was not reported."""

    command: str
    what: str
    """The verdict, or "missed"."""
    lock: bytes | None


class Seen(NamedTuple):
    """The findings of one report."""

    at_s: float
    findings: set[tuple[str, bytes | None]]
    """Each verdict with each lock that it accuses; None if it is about no lock."""


def draw_service(seed: int, *, leaks: bool) -> Service:
    """Draw a service. With `leaks`, it is the same one with a leak added."""
    random = Random(seed)  # noqa: S311  # no secret
    shape = draw_shape(random)
    service = Service(
        shape=shape,
        ttl_s=random.choice((10, 15, 60)),
        hold_s=min(random.choice((0.5, 1.0, 2.0)), shape.max_job_s),
        rest_s=random.choice((0.05, 0.05, 2.0, 8.0)),
        lulls_s=LULLS_S,
        seed=seed,
    )
    if not leaks:
        return service
    shape = replace(shape, leak=random.choice((EXPORT, LEDGER)))
    return replace(service, shape=shape, leaks_after_s=random.choice((0.0, 30.0)))


def find_mistakes(service: Service) -> set[Mistake]:
    """Run the commands beside a service, and compare their findings with the truth."""
    truth = Truth()
    service.start(truth)
    truth.run(START + END_S + DEFAULT_WINDOW_S)
    with (
        mock.patch.object(fakes, "POLL_S", POLL_S),
        mock.patch.object(continuous_scan, "RUN_DURATION_S", INTERVAL_S),
        mock.patch.object(collector, "REPORT_INTERVAL_S", REPORT_INTERVAL_S),
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory,
    ):
        seen = asyncio.run(_Operators(truth, Path(directory)).run())
    stuck = _find_stuck_locks(service, truth)
    mistakes = {
        Mistake(mode.value, verdict, lock)
        for mode, reports in seen.items()
        for report in reports
        for verdict, lock in report.findings
        if START + report.at_s < stuck.get(lock, math.inf)
    }
    if service.shape.leak:
        leaked = service.home + service.shape.leak.encode()
        for mode, report in _list_decisive_reports(service, seen):
            if leaked not in {lock for _, lock in report.findings}:
                mistakes.add(Mistake(mode.value, "missed", leaked))
    return mistakes


def _find_stuck_locks(service: Service, truth: Truth) -> dict[bytes | None, float]:
    """Return when each hold began that never ends. Only the leak can be the cause."""
    return {
        life.queue or life.key.rsplit(b"/", 2)[0]: life.held_from
        for life in truth.keys.values()
        if service.shape.leak and life.held_from < START + END_S and life.purpose.value == "lock"
    }


def _list_decisive_reports(
    service: Service, seen: dict[ScanMode, list[Seen]]
) -> Iterator[tuple[ScanMode, Seen]]:
    """Yield the reports that must contain the leak."""
    for mode, reports in seen.items():
        yield mode, reports[-1]
    if service.shape.replicas > 1:  # so the leak blocks somebody
        checks = seen[ScanMode.CHECK]
        yield from ((ScanMode.CHECK, run) for run in checks if run.at_s >= BLOCKING_WARNS_BY_S)


class _Operators:
    """A person, cron, `watch` and `serve`, side by side. None reads another's history."""

    def __init__(self, truth: Truth, directory: Path) -> None:
        self._clock = FakeClock(truth.began_at)
        self._cluster = PlayedCluster(self._clock, truth)
        self._directory = directory
        self._seen: dict[ScanMode, list[Seen]] = defaultdict(list)

    async def run(self) -> dict[ScanMode, list[Seen]]:
        await asyncio.gather(self._person(), self._cron(), self._watch(), self._serve())
        return self._seen

    async def _person(self) -> None:
        for at_s in (15.0, 130.0):
            await self._wait_until(at_s)
            for mode in (ScanMode.LIST, ScanMode.SCAN, ScanMode.LIST):
                await self._run_once(mode, "person")

    async def _cron(self) -> None:
        for at_s in CHECKS_S:
            await self._wait_until(at_s)
            await self._run_once(ScanMode.CHECK, "cron")

    async def _watch(self) -> None:
        await self._run_continuously(ScanMode.WATCH, 10.0, 130.0)

    async def _serve(self) -> None:
        # It is stopped for the lulls, which would cost a report every second.
        await self._run_continuously(ScanMode.SERVE, 10.0, 110.0)
        await self._run_continuously(ScanMode.SERVE, 3840.0, END_S)

    async def _run_once(self, mode: ScanMode, user: str) -> None:
        counter = self._cluster.read_expiry_state if mode.counts_expiries else None
        with self._open_history(user) as history:
            environment = ScanEnvironment(
                self._cluster, self._clock, history=history, read_expiry_state=counter
            )
            self._note(mode, await scan(build_request(mode), environment))

    async def _run_continuously(self, mode: ScanMode, from_s: float, to_s: float) -> None:
        def open_own_history() -> AbstractContextManager[History | None]:
            return self._open_history(mode.value) if mode.is_alerting else nullcontext()

        await self._wait_until(from_s)
        stop = StopRequest()
        self._cluster.at(START + to_s, stop.end_sampling)
        async for state in continuous_scan.scan_continuously(
            self._cluster, self._clock, build_request(mode), stop, open_own_history
        ):
            if state.report is not None:
                self._note(mode, state.report)

    def _open_history(self, user: str) -> AbstractContextManager[History]:
        now = self._clock.now()
        anchor = ClockAnchor(wall_at=now, boot_id="boot", steady_at=now)
        return open_history(self._directory / user, anchor)

    async def _wait_until(self, at_s: float) -> None:
        await self._clock.sleep(START + at_s - self._clock.now())

    def _note(self, mode: ScanMode, report: Report) -> None:
        findings: set[tuple[str, bytes | None]] = {
            (verdict.kind.value, lock.lock.name)
            for lock in report.all_locks
            for verdict in lock.verdicts
            if verdict.is_finding
        }
        findings |= {
            (found.verdict.kind.value, None) for found in report.located_findings if not found.lock
        }
        self._seen[mode].append(Seen(report.ended_at - START, findings))


def build_request(mode: ScanMode) -> ScanRequest:
    """Return what a command asks for if it is given only a prefix."""
    return ScanRequest(
        prefixes=(PREFIX,),
        policy=Policy(is_alerting=mode.is_alerting),
        window_s=DEFAULT_WINDOW_S if mode.has_window else 0.0,
        mode=mode,
        scans_sessions=True,
        uses_verdict_cache=mode is ScanMode.CHECK,
        may_follow_up=mode.may_follow_up,
    )


def main() -> int:
    """Check each seed's service without a leak and with one, and list the mistakes."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--services", type=int, default=200)
    options = parser.parse_args()
    failed: Counter[bool] = Counter()
    for seed in range(options.first, options.first + options.services):
        for leaks in (False, True):
            service = draw_service(seed, leaks=leaks)
            if mistakes := find_mistakes(service):
                failed[leaks] += 1
                sys.stdout.write(f"seed {seed}: {service.shape}\n")
                sys.stdout.writelines(f"    {line}\n" for line in sorted(map(str, mistakes)))
                sys.stdout.flush()
    sys.stdout.write(
        f"Of {options.services} services, {failed[False]} got a finding without a leak,"
        f" and {failed[True]} got a wrong report with one.\n"
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
