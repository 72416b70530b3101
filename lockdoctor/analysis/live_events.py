"""What a lasting watch shows: the present report, and what has happened."""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.cluster_changes import (
    TOGETHER_S,
    ClusterChange,
    Disruption,
    DisruptionKind,
    LeaderEnded,
)
from lockdoctor.evidence.queue import EndOfHold
from lockdoctor.inference.holds import end_of_hold
from lockdoctor.inference.queue_activity import (
    EndedHold,
    KeyDeleted,
    KeyMove,
    KeyPut,
    Move,
    Queues,
    WatchEvent,
    WatchGap,
    moves,
)
from lockdoctor.inference.renewals import RenewalTrace
from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import CONTENDED_FOR, Hold, Lock, LockId
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.grouping import released_lock
from lockdoctor.model.prior_runs import PriorHold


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


class ScanHealth(Struct, frozen=True, kw_only=True):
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


class LiveState(Struct, frozen=True, kw_only=True):
    """The state of a lasting watch at one moment."""

    number: int
    """Ascending: equal numbers are the same picture."""
    at: float
    report: Report | None
    """None until the first one stands; the last one while etcd cannot be read."""
    events: tuple[LockEvent, ...] = ()
    """New since the picture before."""
    health: ScanHealth


# Turn what a watch saw on the keys of a prefix into events on its locks.


SETTLE_S = 2.0
"""Seconds to wait for the look-up that shows how a hold ended."""

KINDS = {
    Move.TOOK: EventKind.TAKEN,
    Move.QUEUED: EventKind.WAITING,
    Move.MOVED_UP: EventKind.HANDED_OVER,
    Move.GAVE_UP: EventKind.GAVE_UP,
    Move.REWRITTEN: EventKind.WRITTEN_AGAIN,
}

ENDS = {
    EndOfHold.DELETED: EventKind.RELEASED,
    EndOfHold.DELETED_WITH_OTHERS: EventKind.RELEASED,
    EndOfHold.REVOKED: EventKind.REVOKED,
    EndOfHold.EXPIRED: EventKind.EXPIRED,
    EndOfHold.UNKNOWN: EventKind.ENDED,
}


class LockEvents:
    """The events on the locks of one prefix, in their order."""

    def __init__(self, locks: Sequence[Lock], since: float, policy: Policy) -> None:
        """Begin with the locks as they were read at some time."""
        self._queues = Queues(locks, since, policy.recipes)
        self._policy = policy
        self._taken = 0
        self._has_gap = False
        self._pending: deque[tuple[KeyPut | KeyDeleted, KeyMove]] = deque()

    def new(
        self,
        seen: Sequence[WatchEvent],
        traces: Mapping[LeaseId, RenewalTrace],
        past: Mapping[Hold, PriorHold],
        settled_at: float,
    ) -> Iterator[LockEvent]:
        """
        Yield the events that are new.

        An end waits until the lease's look-up shows how the hold ended, and later events with it.

        Args:
            seen: All that the watch saw since the locks were read.
            traces: What the readings of the leases prove.
            past: When earlier runs saw the keys that existed when the locks were read.
            settled_at: An end that was seen before this moment waits no longer.
        """
        for event in seen[self._taken :]:
            self._has_gap |= isinstance(event, WatchGap)  # who holds what is uncertain after it
            if isinstance(event, KeyPut | KeyDeleted) and not self._has_gap:
                self._pending += ((event, move) for move in moves(self._queues, event))
        self._taken = len(seen)
        while self._pending:
            event, move = self._pending[0]
            kind = KINDS.get(move.move) or self._end(event, move, traces)
            if kind is EventKind.ENDED and event.seen_at > settled_at:
                return
            self._pending.popleft()
            lock = released_lock(move.queue, self._policy)
            if lock.kind in CONTENDED_FOR:
                yield _event(event, move, kind, lock.id, past.get(move.key.hold))

    def _end(
        self, event: KeyPut | KeyDeleted, move: KeyMove, traces: Mapping[LeaseId, RenewalTrace]
    ) -> EventKind:
        with_others = event.revision in self._queues.mixed
        ended = EndedHold(move.key, event.seen_at, with_others=with_others)
        return ENDS[end_of_hold(ended, traces.get(move.key.lease_id))]


def _event(
    event: KeyPut | KeyDeleted, move: KeyMove, kind: EventKind, lock: LockId, past: PriorHold | None
) -> LockEvent:
    has_held, lasted_s = move.move is Move.ENDED, move.lasted_s
    if past is not None and lasted_s is not None:
        since = past.held_first_answered_at if has_held else past.first_answered_at
        lasted_s = lasted_s if since is None else max(lasted_s, event.seen_at - since)
    return LockEvent(
        at=event.seen_at,
        kind=kind,
        lock=lock,
        key=move.key.key,
        lease_id=move.key.lease_id,
        held_s=lasted_s if has_held else None,
        waited_s=None if has_held else lasted_s,
    )


class ChangeEvents:
    """Makes one event of each change that happens during a watch."""

    def __init__(self, since_at: float) -> None:
        self._since_at = since_at
        self._told: set[bytes] = set()

    def of(self, report: Report) -> Iterator[LockEvent]:
        """Yield the new changes of a report that are complete."""
        self._told &= {each.identity for each in report.changes}
        for each in report.changes:
            is_new = each.after_at >= self._since_at and each.identity not in self._told
            if is_new and _is_complete(each, report.ended_at):
                self._told.add(each.identity)
                yield LockEvent(
                    at=each.by_at,
                    kind=EventKind(each.json_name()),
                    key=each.before.key if isinstance(each, LeaderEnded) else b"",
                    change=replace(each, effects=0) if isinstance(each, Disruption) else each,
                )


def _is_complete(change: ClusterChange, now: float) -> bool:
    """Return whether neither a next leader nor the end of more registrations is to be awaited."""
    if isinstance(change, Disruption):
        return change.kind is not DisruptionKind.NEW_TERM  # that has an event of its own
    has_next = isinstance(change, LeaderEnded) and change.next is not None
    return has_next or now - change.by_at > TOGETHER_S
