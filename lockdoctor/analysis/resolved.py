"""Decide which findings of the previous run are resolved."""

from __future__ import annotations

from collections.abc import Sequence

from lockdoctor.analysis.findings import LockReport, expand_locks
from lockdoctor.analysis.recurring import RecurringFindings
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.inference.sample_schedule import is_overdue
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import LockId
from lockdoctor.model.prior_runs import PriorFinding
from lockdoctor.model.verdict import Verdict


def find_resolved_findings(
    recurring: RecurringFindings,
    reports: Sequence[LockReport],
    other_verdicts: Sequence[Verdict],
    data: ScanData,
) -> tuple[PriorFinding, ...]:
    """
    Return the previous run's findings whose cause is gone and has not come back.

    The cause is gone if the finding's hold has ended or, for a finding on leases, if each of them
    is gone or overdue for a keepalive. It may have come back if the same lock has a finding now.

    Args:
        other_verdicts: This run's verdicts that are not about one lock.
    """
    if not data.prior_runs.findings:
        return ()
    # After a restart, the next request may leak the lock again. A scan can wait and see, so it
    # confirms nothing while the new holder is undetermined. An alerting run (`check`, `serve`) or a
    # run without a window does not wait: in a check, every new holder is undetermined.
    can_wait_and_see = not data.policy.is_alerting and data.window_s > 0
    open_reports = (
        report
        for report in reports
        if report.has_finding or (can_wait_and_see and report.is_undetermined)
    )
    still_open: set[LockId | None] = {lock.id for lock in expand_locks(open_reports)}
    if any(verdict.is_finding for verdict in other_verdicts):
        still_open.add(None)  # stands for all findings that are not about one lock
    return recurring.select_resolved(still_open, _HasEndedPredicate(data))


class _HasEndedPredicate:
    """Tells whether the subject of an earlier finding is gone, or no longer kept alive."""

    def __init__(self, data: ScanData) -> None:
        """Note which holds of earlier findings still exist, and which leases etcd listed."""
        self._data = data
        prior_holds = {finding.hold for finding in data.prior_runs.findings}
        keys = (key for prefix in data.prefixes for key in prefix.latest.keys)
        self._holds = {key.hold for key in keys if key.hold in prior_holds}
        self._listed = frozenset(data.sessions.listed)

    def __call__(self, finding: PriorFinding) -> bool:
        """Return whether a finding has ended. False if the data to tell was not stored or read."""
        if finding.hold is not None:
            return finding.hold not in self._holds  # those that still exist in the latest keys
        if not (self._data.sessions.was_listed and finding.leases):
            return False
        # A lease that etcd no longer lists is gone. The others must be gone or overdue by their
        # samples.
        return all(map(self._is_dead, self._listed.intersection(finding.leases)))

    def _is_dead(self, lease_id: LeaseId) -> bool:
        """Return whether a lease was sampled, and is gone or overdue for a keepalive."""
        trace = self._data.traces.get(lease_id)
        return trace is not None and (trace.is_gone or is_overdue(trace))
