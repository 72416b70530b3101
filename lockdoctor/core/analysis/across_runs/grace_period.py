"""
Give a worker that was stuck behind another lock time to finish.

A worker holds /orders, and waits an hour for the leaked /stock. When /stock is freed, /orders is
far over its limit, although the work has only just resumed. So the first run that sees the hold
without its wait starts a grace period of one limit. Statuses and ages ignore it.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import BlockedHold, WaitKind
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS, Advice, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.holder_waits import Blockers

_ADVICE_TO_REVOKE = (Advice.FREE_AND_FIX, Advice.REVOKE_AND_FIX, Advice.WAIT_OR_REVOKE)

_READERS_REVISION = 0
"""Readers block a writer only once, so together they count as one hold, older than any other."""

_EARLY_LIMITS = 1.5
"""
A period that began before the hold was this many limits old leaves another for a later leak.

Healthy workers wait within their limit. The extra half is for the run that sees the wait end: with
a limit of 10m and a check every 5m, a wait in the sixth minute is seen to be over just after 10m.
"""


def track_blocked_holds(
    reports: Sequence[LockReport], blockers: Blockers, data: ScanData
) -> dict[Hold, BlockedHold]:
    """Return the current holds that are blocked behind another lock, or were earlier."""
    known = {**dict(_list_waits_during_run(reports, data)), **data.prior_runs.blocked_holds}
    if not (known or blockers.stuck_holds or blockers.long_waiters or data.awaited_readers):
        return {}
    holders = [report.lock.holder for report in reports if not report.is_released]
    # A cached lock has no report, but its wait begins and ends like any other.
    holders += (key for key, _ in (data.cached.skipped if data.cached else ()))
    used_up = set(_list_used_up(reports, data))
    # Once the leak is freed, a worker may still have to wait for those that queued before it.
    still_waiting = {report.lock.keys[0].hold for report in reports if report.waits_for}
    blocked: dict[Hold, BlockedHold] = {}
    for holder in filter(None, holders):
        hold, revisions = holder.hold, blockers.stuck_holds.get(holder.lease_id, [])
        if hold in data.awaited_readers:
            revisions = [*revisions, _READERS_REVISION]
        state, is_long_waiter = known.get(hold), holder.lease_id in blockers.long_waiters
        if state and state.kind is WaitKind.ENDED_IN_RUN and (revisions or is_long_waiter):
            state = None
        if revisions:
            state = _record_wait(state, revisions, is_used_up=hold in used_up)
        elif is_long_waiter:
            state = state or BlockedHold(WaitKind.MOVING_QUEUE)
        elif state is None:
            continue
        elif state.unblocked_at is None and hold not in still_waiting:
            state = state._replace(unblocked_at=data.ended_at)
        blocked[hold] = state
    return blocked


def _list_waits_during_run(
    reports: Iterable[LockReport], data: ScanData
) -> Iterator[tuple[Hold, BlockedHold]]:
    """Yield the holds that were blocked earlier in this run, and are now over their limit."""
    # A hold within its limit needs no period yet.
    for report in reports if data.waiting_holds else ():
        holder, leak = report.lock.holder, report.leak
        is_leaked = leak is not None and leak.kind is VerdictKind.LEAKED_LOCK
        if is_leaked and holder and holder.hold in data.waiting_holds:
            yield holder.hold, BlockedHold(WaitKind.ENDED_IN_RUN)


def _list_used_up(reports: Iterable[LockReport], data: ScanData) -> Iterator[Hold]:
    """Yield the holds whose last grace period has begun."""
    for report in reports:
        holder = report.lock.holder
        state = data.prior_runs.blocked_holds.get(holder.hold) if holder else None
        if holder and state and state.unblocked_at and state.kind is not WaitKind.MOVING_QUEUE:
            age_then_s = report.held_s - (data.ended_at - state.unblocked_at)
            if age_then_s > _EARLY_LIMITS * _limit_s(report, data):
                yield holder.hold


def _record_wait(
    known: BlockedHold | None, revisions: Collection[int], *, is_used_up: bool
) -> BlockedHold:
    """Return a hold's state, given the create revisions of the holds that block it now."""
    revision = min(revisions)
    if known is None:
        return BlockedHold(WaitKind.STUCK_HOLD, revision)
    # A wait for a newer hold must not restart the period. On a shared session, other goroutines
    # keep waiting for locks, and would protect a leak forever. Any other hold may have blocked this
    # worker all along: a run such as `check /orders/` just did not read it.
    if is_used_up and revision > known.blocker_revision:
        return known
    return BlockedHold(WaitKind.STUCK_HOLD, max(revision, known.blocker_revision))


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
    return data.ended_at < state.unblocked_at + _limit_s(report, data)


def _limit_s(report: LockReport, data: ScanData) -> float:
    return data.policy.thresholds_for(report.lock.name).limit_s
