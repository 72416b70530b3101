"""Find the sessions that have queued behind each current hold, even if they used several keys."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S
from lockdoctor.core.inference.retries import Attempt, measure_retrying_s
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.deadlock_rules import QueuedSessions
from lockdoctor.core.rules.wait_graph import WaitEdge, list_waits_in_cycles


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


def mark_mutual_retries(
    reports: list[LockReport], queued: QueuedSessions, data: ScanData
) -> list[LockReport]:
    """
    Mark the stuck locks whose holders have queued for each other, if any of them has given up.

    Waits that block are left out. Within 30s they count as a cycle, and only then can a step end a
    deadlocked worker's session, rather than leave it running without its lock.
    """
    stuck = {
        report.lock.id: report
        for report in (reports if queued else ())
        if queued.get(report.lock.id) and not report.is_not_kept_alive
        if report.leak or report.held_s >= MIN_WAIT_AGE_S
    }
    holders = {report.lock.keys[0].lease_id for report in stuck.values()}
    waits = (
        WaitEdge(session, report.lock, report.lock.keys[0].lease_id)
        for lock_id, report in stuck.items()
        for session in queued[lock_id]
        if session in holders
    )

    def has_given_up(wait: WaitEdge) -> bool:
        earlier = data.earlier_waiters.get(wait.lock.keys[0].hold, ())
        is_seen = wait.waiter in stuck[wait.lock.id].activity.attempts
        return is_seen or any(key.lease_id == wait.waiter for key in earlier)

    cycles = (cycle for cycle in list_waits_in_cycles(waits) if any(map(has_given_up, cycle)))
    marked = {wait.lock.id for cycle in cycles for wait in cycle}
    if not marked:
        return reports
    return [replace(it, has_mutual_retries=True) if it.lock.id in marked else it for it in reports]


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
