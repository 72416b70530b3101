"""What a lasting watch shows: the present report, and what has happened."""

from __future__ import annotations

import enum

from msgspec import Struct

from lockdoctor.evidence.changes import ClusterChange
from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import LockId
from lockdoctor.verdicts.report.report import Report


class EventKind(enum.Enum):
    """
    What happened to a lock, or to the cluster.

    A watch shows a deleted key in the same way whether a client deleted it or etcd. A
    look-up of the lease afterwards shows how a hold ended, where it can.
    """

    TAKEN = "taken"
    """A client took a free lock."""
    WAITING = "waiting"
    """A client joined the queue of a held lock."""
    HANDED_OVER = "handed-over"
    """A waiter became the holder."""
    RELEASED = "released"
    """The hold ended, and its lease exists afterwards: a client deleted the key."""
    REVOKED = "revoked"
    """The hold ended with its lease, before the lease's TTL was over."""
    EXPIRED = "expired"
    """The hold ended with its lease, whose TTL was over: the client had stopped renewing."""
    ENDED = "ended"
    """The hold ended; how is not known."""
    GAVE_UP = "gave-up"
    """A waiter left the queue without the lock."""
    WRITTEN_AGAIN = "written-again"
    """The holder or a waiter wrote its key again, and keeps its place."""
    LEADER_CHANGED = "leader-changed"
    """A new leader may have reset every TTL."""
    LEADER_ENDED = "leader-ended"
    """An election has another leader, or none."""
    REGISTRATIONS_ENDED = "registrations-ended"
    ETCD_BREAK = "etcd-break"
    """etcd did not answer, or went back."""
    GAP = "gap"
    """The watch missed events; everything was read anew."""


class LockEvent(Struct, frozen=True, kw_only=True):
    """One event of a lasting watch."""

    number: int = 0
    """Ascending from 1 on, unique in one watch."""
    at: float
    """When it was seen: POSIX seconds."""
    kind: EventKind
    lock: LockId | None = None
    """None where it concerns the cluster."""
    key: bytes = b""
    """The key whose place in the queue changed."""
    lease_id: LeaseId = NO_LEASE
    held_s: float | None = None
    """Of a hold that ended: for how long it was seen at least."""
    waited_s: float | None = None
    """Of a waiter that got the lock or gave up: for how long it was seen to wait at least."""
    change: ClusterChange | None = None
    """What changed among leaders and registrations, or happened to etcd."""


class EngineHealth(Struct, frozen=True, kw_only=True):
    """Whether the watch itself works."""

    restarts: int = 0
    """How often everything had to be read anew: after a gap, or after a failure."""
    lookups: int = 0
    """The number of lease look-ups since the watch began."""
    last_success_at: float | None = None
    """When etcd last confirmed what the report says: POSIX seconds."""
    lag_s: float = 0.0
    """For how long it has not confirmed it."""
    error: str | None = None
    """Why etcd cannot be read now, for the user; None while it can."""


class Picture(Struct, frozen=True, kw_only=True):
    """The state of a lasting watch at one moment."""

    number: int
    """Ascending: equal numbers are the same picture."""
    at: float
    report: Report | None
    """None until the first one stands; the last one while etcd cannot be read."""
    events: tuple[LockEvent, ...] = ()
    """New since the picture before."""
    health: EngineHealth
