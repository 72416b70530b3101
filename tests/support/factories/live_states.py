"""Factories for the live states and events of a continuous scan."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EventKind, LiveState, LockEvent, ScanHealth
from lockdoctor.core.evidence.cluster_changes import (
    Disruption,
    DisruptionKind,
    LeaderEnded,
    OwnershipPeriod,
    RegistrationsEnded,
)
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.report.report import Report
from tests.support.factories.reports import HOLDER, NOON, a_report

OF_CLUSTER = {EventKind.LEADER_CHANGED, EventKind.GAP}
_PG2 = OwnershipPeriod(
    key=b"/service/pg/leader",
    create_revision=7,
    lock_name=b"/service/pg/leader",
    is_leader=True,
    instance="Patroni pg",
    role="member",
    owner="pg2",
    first_at=NOON,
    last_at=NOON,
)
_THEN: dict[str, Any] = {"after_at": NOON, "by_at": NOON, "now_at": NOON}
CHANGES = {
    EventKind.LEADER_ENDED: LeaderEnded(before=_PG2, next=replace(_PG2, owner="pg3"), **_THEN),
    EventKind.REGISTRATIONS_ENDED: RegistrationsEnded(ended=(_PG2,), left=2, new=0, **_THEN),
    EventKind.ETCD_DISRUPTION: Disruption(kind=DisruptionKind.OUTAGE, **_THEN),
}
ENDS = {EventKind.RELEASED, EventKind.REVOKED, EventKind.EXPIRED, EventKind.ENDED}


def an_event(
    kind: EventKind = EventKind.TAKEN, number: int = 1, lock: bytes = b"/my-lock/orders"
) -> LockEvent:
    """Build an event that happened `number` seconds after `NOON`."""
    if kind in OF_CLUSTER or kind in CHANGES:
        return LockEvent(number=number, at=NOON + number, kind=kind, change=CHANGES.get(kind))
    return LockEvent(
        number=number,
        at=NOON + number,
        kind=kind,
        lock=LockId(lock, Recipe.GO_MUTEX),
        key=b"%s/%x" % (lock, HOLDER),
        lease_id=HOLDER,
        held_s=45.2 if kind in ENDS else None,
        waited_s=3.21 if kind in {EventKind.HANDED_OVER, EventKind.GAVE_UP} else None,
    )


def every_event() -> tuple[LockEvent, ...]:
    return tuple(an_event(kind, number) for number, kind in enumerate(EventKind, start=1))


def a_live_state(report: Report | None = None, *events: LockEvent, **health: Any) -> LiveState:
    return LiveState(
        at=NOON + 45.2,
        report=report or a_report(),
        events=events,
        health=ScanHealth(**health),
    )
