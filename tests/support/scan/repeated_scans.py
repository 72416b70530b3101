"""Helpers for running consecutive scans that share one history."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.processes.progress_page import read_progress_page
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

UNLIMITED = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(is_alerting=True),
    window_s=0.0,
    scans_sessions=True,
    mode=ScanMode.CHECK,
)

ONE_LOOK = replace(UNLIMITED, policy=Policy(overrides=Limits(max_hold_s=300.0), is_alerting=True))


def looks(
    directory: Path,
    *between: Callable[[FakeCluster], object],
    every_s: float = 300.0,
    request: ScanRequest = ONE_LOOK,
    kind: type[FakeCluster] = FakeCluster,
) -> list[Report]:
    """Run each step, wait `every_s` seconds and scan. All scans share one history."""

    async def scenario() -> list[Report]:
        clock = FakeClock()
        cluster = kind(clock)
        reports = []
        for step in between:
            step(cluster)
            await clock.sleep(every_s)
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(directory / "history", anchor) as history:
                pages = partial(read_progress_page, clock=clock)
                reports.append(
                    await scan(
                        request, ScanEnvironment(cluster, clock, history=history, read_page=pages)
                    )
                )
        return reports

    return run(scenario())


def leak(cluster: FakeCluster) -> None:
    """Acquire a lock and keep its lease alive."""
    lease_id = cluster.session(60)
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)


def nothing(_: FakeCluster) -> None:
    """Leave the cluster unchanged between two scans."""
