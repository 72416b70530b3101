"""Find the sessions that have queued behind each current hold, even if they used several keys."""

from collections.abc import Iterable

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.deadlock_rules import QueuedSessions


def find_queued_sessions(reports: Iterable[LockReport], data: ScanData) -> QueuedSessions:
    """
    For each blocking lock, return the sessions that queued behind its current hold.

    The sessions come from the current keys, the watch, old revisions and the history.
    """
    return {
        report.lock.id: _list_sessions(report, data)
        for report in reports
        if report.is_blocking and report.age is not None and report.lock.kind is Kind.LOCK
    }


def _list_sessions(report: LockReport, data: ScanData) -> set[LeaseId]:
    hold = report.lock.keys[0].hold
    keys = (*report.lock.waiters, *data.earlier_waiters.get(hold, ()))
    remembered = data.prior_runs.queued_since.get(hold, ())
    return {key.lease_id for key in keys}.union(report.activity.tried, remembered) - {NO_LEASE}
