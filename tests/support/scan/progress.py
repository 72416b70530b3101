"""Helpers for recording a scan's progress updates."""

from collections.abc import Callable

from lockdoctor.core.interfaces import ScanProgress, StopRequest
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.scans import REQUEST, Steps, leak


def leaked(cluster: FakeCluster) -> None:
    leak(cluster)


def watched(
    setting: Callable[[FakeCluster], None],
    *,
    phase_s: float = 0.0,
    request: ScanRequest = REQUEST,
    enter_at_s: float | None = None,
) -> tuple[list[ScanProgress], Report]:
    """Scan some seconds after the leases were granted; return the progress and the report."""

    async def scenario() -> tuple[list[ScanProgress], Report]:
        clock, steps, stop = FakeClock(), Steps(), StopRequest()
        cluster = FakeCluster(clock)
        setting(cluster)
        await clock.sleep(phase_s)
        if enter_at_s is not None:
            cluster.at(START + phase_s + enter_at_s, stop.end_sampling)
        return steps.updates, await scan(
            request, ScanEnvironment(cluster, clock, stop=stop, progress=steps)
        )

    return run(scenario())


def stalled(report: Report) -> list[Verdict]:
    return [finding for finding in report.findings if finding.kind is VerdictKind.STALLED_HOLDER]
