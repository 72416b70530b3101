"""
Decide when lost locks are worth an alert.

A service that is restarted without closing its sessions loses every lock that it holds, so a single
loss is normal. `check` and `serve` warn only about a lock that is lost repeatedly.
"""

import math
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.queue import HoldExpired, LossSeenBefore, LostRepeatedly
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.grouping import build_released_lock, queue_of
from lockdoctor.core.locks.locks import CONTENDED_KINDS, LockId
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.prior_runs import LOSS_REPORTED_FOR_S, PriorFinding
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport

ONE_EVENT_S = 600.0
"""Losses of one lock within this time are one event, such as a rolling restart."""

MIN_EVENTS = 3
"""The number of separate loss events within LOSS_REPORTED_FOR_S that raises an alert."""


def list_recent_losses(reports: Iterable[LockReport], data: ScanData) -> list[PriorFinding]:
    """Return the losses that this run and earlier ones saw under its prefixes, oldest first."""
    losses = {
        loss.hold: loss
        for loss in (*data.prior_runs.pending, *data.prior_runs.losses, *_own_losses(reports))
        if loss.kind is VerdictKind.LOST_LOCK
        and data.ended_at - loss.since_at < LOSS_REPORTED_FOR_S
        if loss.lock and _find_prefix(loss.lock, data) is not None
    }
    return sorted(losses.values(), key=lambda loss: loss.since_at)


def _own_losses(reports: Iterable[LockReport]) -> Iterator[PriorFinding]:
    for report in (report for report in reports if report.activity.ended):
        for verdict in report.verdicts:
            for fact in verdict.evidence:
                if isinstance(fact, HoldExpired):
                    ended = next(
                        end for end in reversed(report.activity.ended) if end.key.key == verdict.key
                    )
                    yield PriorFinding(
                        kind=verdict.kind,
                        lock=report.lock.id,
                        hold=ended.key.hold,
                        since_at=fact.seen_at,
                        runs=1,
                    )


def count_events(times: Iterable[float]) -> int:
    """
    Count the separate events in a sorted series of loss times.

    A loss within ONE_EVENT_S of an event's first loss belongs to that event.
    """
    events, began_at = 0, -math.inf
    for at in times:
        if at - began_at > ONE_EVENT_S:
            events, began_at = events + 1, at
    return events


def warn_of_repeated_losses(
    reports: Iterable[LockReport], losses: Sequence[PriorFinding], data: ScanData
) -> Iterator[LockReport]:
    """Yield the reports, with a lost-lock warning on each lock that was lost repeatedly."""
    by_lock: dict[LockId | None, list[PriorFinding]] = {}
    for loss in losses:
        by_lock.setdefault(loss.lock, []).append(loss)
    repeated = {
        lock: (own[-1], events)
        for lock, own in by_lock.items()
        if lock and (events := count_events(loss.since_at for loss in own)) >= MIN_EVENTS
    }
    for report in reports:
        found = repeated.pop(report.lock.id, None) if repeated else None
        yield _add_warning(report, *found, data.ended_at) if found else report
    # The remaining locks have no report, usually because they have no keys now. Create one.
    for lock_id, found in repeated.items():
        report = LockReport(
            lock=build_released_lock(queue_of(lock_id), data.policy),
            prefix=_find_prefix(lock_id, data) or b"",
            verdicts=(),
            age=None,
            activity=QueueActivity(),
            traces=data.traces,
        )
        if report.lock.kind in CONTENDED_KINDS:
            yield _add_warning(report, *found, data.ended_at)


def _find_prefix(lock: LockId, data: ScanData) -> bytes | None:
    prefixes = (prefix.prefix for prefix in data.prefixes)
    return next((prefix for prefix in prefixes if is_under_prefix(lock.name, prefix)), None)


def _add_warning(report: LockReport, latest: PriorFinding, events: int, now: float) -> LockReport:
    """Raise this run's lost-lock verdict to a warning, or add a warning for the latest loss."""
    # Only a lock or an election can be lost. The config may have given the key another kind since
    # the losses were recorded.
    if report.lock.kind not in CONTENDED_KINDS:
        return report
    loss = LossSeenBefore(latest.since_at, max(0.0, now - latest.since_at))
    seen_before = Verdict(
        kind=VerdictKind.LOST_LOCK,
        severity=Severity.OK,
        confidence=Confidence.LIKELY,
        lock=report.lock.id,
        key=latest.hold.key if latest.hold else None,
        leases=(),
        reason=loss,
        evidence=(loss,),
        remedy=Advice.STOP_OLD_HOLDER,
    )
    own = next((v for v in report.verdicts if v.kind is VerdictKind.LOST_LOCK), seen_before)
    reason = LostRepeatedly(events)
    lost = replace(own, severity=Severity.WARNING, reason=reason, evidence=(reason, *own.evidence))
    verdicts = [*(verdict for verdict in report.verdicts if verdict is not own), lost]
    return replace(report, verdicts=tuple(sorted(verdicts, key=lambda verdict: -verdict.severity)))
