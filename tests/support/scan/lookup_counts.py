"""Helpers for counting the lease lookups that a scan makes."""

import tempfile
from collections.abc import Callable
from pathlib import Path

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

SCAN = ScanRequest(
    prefixes=(b"/l/",), policy=Policy(), window_s=60.0, scans_sessions=True, max_charted_holders=0
)
"""A scan without the TTL history, which has its own request budget."""


class Counted:
    """A run's report and the number of lookups it made."""

    def __init__(self, cluster: FakeCluster, report: Report, before: tuple[int, int]) -> None:
        """Subtract the cluster's counters from before the run."""
        self.report = report
        self.lookups = cluster.lookups - before[0]
        self.with_keys = cluster.lookups_with_keys - before[1]
        self.kinds = {lock.verdict.kind for lock in report.all_locks}


def counted(
    setup: Callable[[FakeCluster], object], *requests: ScanRequest, history: Path | None = None
) -> list[Counted]:
    """Run the requests five minutes apart on one history, and count each run's lookups."""

    async def scenario(path: Path) -> list[Counted]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        setup(cluster)
        runs = []
        for request in requests:
            before = cluster.lookups, cluster.lookups_with_keys
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(path, anchor) as store:
                report = await scan(request, ScanEnvironment(cluster, clock, history=store))
            runs.append(Counted(cluster, report, before))
            await clock.sleep(300.0)
        return runs

    with tempfile.TemporaryDirectory() as directory:
        return run(scenario(history or Path(directory) / "history.sqlite3"))


def take(cluster: FakeCluster, name: bytes, lease_id: LeaseId | None = None) -> LeaseId:
    """Queue a kept-alive session for a lock."""
    session = cluster.session(60) if lease_id is None else lease_id
    cluster.put(b"/l/%s/%x" % (name, session), lease_id=session)
    return session
