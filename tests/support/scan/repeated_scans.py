"""Helpers for running consecutive scans that share one history."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.report.report import Report
from lockdoctor.processes.progress_page import read_progress_page
from lockdoctor.scan.request import ScanRequest
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scenario import UNCACHED_CHECK as UNLIMITED
from tests.support.scan.scenario import Scenario

ONE_LOOK = replace(UNLIMITED, policy=Policy(overrides=Limits(max_hold_s=300.0), is_alerting=True))


def looks(
    directory: Path,
    *between: Callable[[FakeCluster], object],
    every_s: float = 300.0,
    request: ScanRequest = ONE_LOOK,
    kind: type[FakeCluster] = FakeCluster,
) -> list[Report]:
    """Run each step, wait `every_s` seconds and scan. All scans share one history."""
    scenario = Scenario(directory, kind(FakeClock()))
    read_page = partial(read_progress_page, clock=scenario.clock)
    reports = []
    for step in between:
        step(scenario.cluster)
        reports.append(scenario.run(request, every_s, read_page=read_page))
    return reports


def leak(cluster: FakeCluster) -> None:
    """Acquire a lock and keep its lease alive."""
    lease_id = cluster.session(60)
    cluster.put(b"/l/orders/%x" % lease_id, lease_id=lease_id)


def nothing(_: FakeCluster) -> None:
    """Leave the cluster unchanged between two scans."""
