"""
Give a worker that was stuck behind another lock time to finish.

A worker holds /orders, and waits an hour for the leaked /stock. When /stock is freed, /orders is
far over its limit, although the work has only just resumed. So the first run that sees the hold
without its wait starts a grace period of one limit. Statuses and ages ignore it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import BlockedHold
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS, Advice, Verdict
from lockdoctor.core.report.findings import LockReport

_ADVICE_TO_REVOKE = (Advice.FREE_AND_FIX, Advice.REVOKE_AND_FIX, Advice.WAIT_OR_REVOKE)

_MOVING_QUEUE = -1
"""Stands for the blocker's revision after a long wait that no single hold caused."""


def track_blocked_holds(
    reports: Sequence[LockReport], blockers: Mapping[LeaseId, Collection[int]], data: ScanData
) -> dict[Hold, BlockedHold]:
    """
    Return the current holds that are blocked behind another lock, or were in an earlier run.

    Args:
        blockers: For each session, the create revisions of the stuck holds that it queued behind.
            The list is empty if it has only waited long in a moving queue.
    """
    known = data.prior_runs.blocked_holds
    if not (known or blockers or data.awaited_readers):
        return {}
    holders = [report.lock.holder for report in reports if not report.is_released]
    # A cached lock has no report, but its wait begins and ends like any other.
    holders += (key for key, _ in (data.cached.skipped if data.cached else ()))
    # Once the leak is freed, a worker may still have to wait for those that queued before it.
    still_waiting = {report.lock.keys[0].hold for report in reports if report.waits_for}
    blocked: dict[Hold, BlockedHold] = {}
    for holder in filter(None, holders):
        hold, revisions = holder.hold, blockers.get(holder.lease_id, ())
        if hold in data.awaited_readers:
            revisions = [*revisions, 0]  # readers block a writer only once, so any number will do
        state = _record_wait(known.get(hold), revisions)
        if holder.lease_id in blockers:
            state = state or BlockedHold(_MOVING_QUEUE)
        elif state is None:
            continue
        elif state.unblocked_at is None and not revisions and hold not in still_waiting:
            state = state._replace(unblocked_at=data.ended_at)
        blocked[hold] = state
    return blocked


def _record_wait(known: BlockedHold | None, revisions: Collection[int]) -> BlockedHold | None:
    """Return a hold's state, given the create revisions of the holds that block it now."""
    if not revisions:
        return known
    # A busy queue must not use up the grace period that a worker needs after a leak.
    if known is None or known.unblocked_at is None or known.blocker_revision == _MOVING_QUEUE:
        return BlockedHold(min(revisions))
    # The first wait never ended. A run such as `check /orders/` just did not read the other lock.
    if known.blocker_revision in revisions:
        return BlockedHold(known.blocker_revision)
    # A later wait must not restart the period. On a shared session, other goroutines keep waiting
    # for locks, and would protect a leak forever.
    return known


def mark_grace_periods(
    reports: Iterable[LockReport], blocked: Mapping[Hold, BlockedHold], data: ScanData
) -> Iterator[LockReport]:
    """Yield the reports, marking each hold that is in its grace period."""
    for report in reports:
        holder = report.lock.holder
        state = blocked.get(holder.hold) if blocked and holder else None
        if state and _is_in_grace_period(report, state, data):
            verdicts = tuple(map(_advise_waiting, report.verdicts))
            yield replace(report, verdicts=verdicts, is_in_grace_period=True)
        else:
            yield report


def _advise_waiting(verdict: Verdict) -> Verdict:
    if verdict.remedy in _ADVICE_TO_REVOKE:
        return replace(verdict, remedy=Advice.LET_HOLDER_FINISH)
    return verdict


def _is_in_grace_period(report: LockReport, state: BlockedHold, data: ScanData) -> bool:
    cannot_finish = report.has_holder_exited or report.verdict.kind in DEADLOCK_VERDICTS
    if state.unblocked_at is None or cannot_finish:
        return False
    limit_s = data.policy.thresholds_for(report.lock.name).limit_s
    return data.ended_at < state.unblocked_at + limit_s
