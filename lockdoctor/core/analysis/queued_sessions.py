"""Find the sessions that have queued behind each current hold, even if they used several keys."""

from __future__ import annotations

from collections.abc import Iterable

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.inference.retries import Attempt, measure_retrying_s
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.deadlock_rules import QueuedSessions


def find_queued_sessions(reports: Iterable[LockReport], data: ScanData) -> QueuedSessions:
    """
    For each blocking lock, return the sessions that queued for it, and how long each has retried.

    The sessions come from the current keys, the watch, old revisions and the history.
    """
    read_at = {prefix.prefix: prefix.latest.asked_at for prefix in data.prefixes}
    return {
        report.lock.id: _measure_retries(report, data, read_at[report.prefix])
        for report in reports
        if report.is_blocking and report.age is not None and report.lock.kind is Kind.LOCK
    }


def _measure_retries(report: LockReport, data: ScanData, now: float) -> dict[LeaseId, float]:
    hold = report.lock.keys[0].hold
    attempts = dict(report.activity.attempts)
    for waiter, waited_s in zip(report.lock.waiters, report.waited_s, strict=True):
        current = Attempt(now - waited_s, now)
        attempts[waiter.lease_id] = (*attempts.get(waiter.lease_id, ()), current)
    retrying_s = {key.lease_id: 0.0 for key in data.earlier_waiters.get(hold, ())}
    retrying_s |= {session: measure_retrying_s(own, now) for session, own in attempts.items()}
    for session, since_at in data.prior_runs.queued_since.get(hold, {}).items():
        across_runs_s = now - since_at if (hold, session) in data.confirmed_waits else 0.0
        retrying_s[session] = max(retrying_s.get(session, 0.0), across_runs_s)
    retrying_s.pop(NO_LEASE, None)
    return retrying_s
