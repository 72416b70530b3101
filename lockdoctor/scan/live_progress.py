"""What a single scan shows while it samples: the progress bar and the live table."""

from itertools import islice

from lockdoctor.core.analysis.analyze import analyze
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.inference.leadership import TERM_CONFIRM_DELAY_S
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.interfaces import (
    ReportViewer,
    ScanProgress,
)
from lockdoctor.core.report.report import Report
from lockdoctor.scan.collector import Collector
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from lockdoctor.scan.process_poll import ProcessPoll

MAX_LEASES_IN_ESTIMATE = 50
"""How many of the awaited leases are used to estimate when the scan will end."""


class LiveProgress:
    """Updates a scan's progress display, if there is one."""

    def __init__(
        self, collector: Collector, environment: ScanEnvironment, poll: ProcessPoll
    ) -> None:
        self.min_end_at = 0.0
        """The earliest end time for the bar, such as when the last hold will reach its limit."""
        self._collector = collector
        self._environment = environment
        self._poll = poll
        self._bar = environment.progress
        # Set only if the progress display can also show interim reports.
        self._viewer = self._bar if isinstance(self._bar, ReportViewer) else None
        self._has_previewed_processes = False

    async def show(self) -> None:
        """Update the progress bar with the estimated end of the scan, and the live table if due."""
        collector, now = self._collector, self._environment.clock.now()
        sampler = collector.sampler
        if (
            self._bar
            and sampler.samples
            and (decided_at := _estimate_decided_at(sampler, now)) is not None
        ):
            # After the last sample, the scan still confirms the raft term and awaits hold limits.
            ends_at = max(decided_at + TERM_CONFIRM_DELAY_S, self.min_end_at)
            started_at = collector.started_at
            self._bar.update(ScanProgress(elapsed_s=now - started_at, total_s=ends_at - started_at))
        if viewer := self._viewer:
            # The empty tuple is the lock events, which only a continuous scan reports.
            await collector.report_if_due(lambda data: viewer.show(self._build_preview(data), ()))

    def _build_preview(self, data: ScanData) -> Report:
        """Return an interim report, with the processes of --pid and --local once they are known."""
        environment, collector = self._environment, self._collector
        report = self._poll.preview_local_processes(
            collector.with_notes(analyze(data)), environment.has_exited
        )
        if report.local_processes and not self._has_previewed_processes:
            # Record the processes now, so that the report can say if one exits during the scan.
            collector.processes.add_found(report)
            self._has_previewed_processes = True
        return report


def _estimate_decided_at(sampler: LeaseSampler, now: float) -> float | None:
    """Estimate when the awaited leases will be decided; None if only a lease list is awaited."""
    if not sampler.awaited and sampler.lists.is_awaited:
        return None
    per_lookup_s = (now - sampler.began_at) / max(1, sampler.lookup_count)
    subset = list(islice(sampler.awaited, MAX_LEASES_IN_ESTIMATE))
    sampled = [lease_id for lease_id in subset if lease_id in sampler.samples]
    # Extrapolate from the subset how many leases still need their first sample.
    unsampled_count = len(sampler.awaited) * (1 - len(sampled) / max(1, len(subset)))
    # If there are enough new sessions for a leak, the scan will also wait for the first
    # MIN_NEW_SESSIONS of them to be decided.
    new = islice(filter(sampler.exists, sampler.new_sessions), MAX_LEASES_IN_ESTIMATE)
    new_at = sorted(sampler.estimate_decided_at(n) if sampler.is_scheduled(n) else now for n in new)
    leak_at = new_at[MIN_NEW_SESSIONS - 1] if len(new_at) >= MIN_NEW_SESSIONS else now
    first_samples_at = now + unsampled_count * per_lookup_s
    return max([first_samples_at, leak_at, *map(sampler.estimate_decided_at, sampled)])
