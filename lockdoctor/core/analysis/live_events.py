"""The events and the live state that a continuous scan publishes to `watch` and `serve`."""

import enum
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.analysis.across_runs.resolved import Fate
from lockdoctor.core.evidence.cluster_changes import (
    SIMULTANEOUS_WITHIN_S,
    ClusterChange,
    Disruption,
    DisruptionKind,
    LeaderEnded,
)
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.inference.hold_end import MAX_BRIEF_HOLD_S, has_expired
from lockdoctor.core.inference.queue_activity import KeyMove, Move, Queues, apply_event
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.core.locks.grouping import build_released_lock
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, Lock, LockId
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import KeySightings, PriorFinding, PriorRuns
from lockdoctor.core.report.report import Report


class EventKind(enum.Enum):
    """
    What happened to a lock, or to the cluster.

    A delete event looks the same whether a client or an expiry deleted the key. How a hold ended is
    inferred from a later sample of its lease, where possible.
    """

    TAKEN = "taken"
    """A client acquired a free lock."""
    WAITING = "waiting"
    """A client joined the queue of a held lock."""
    HANDED_OVER = "handed-over"
    """A waiter became the holder."""
    RELEASED = "released"
    """A client unlocked, or closed its session."""
    REVOKED = "revoked"
    """lockdoctor force-released the holder."""
    EXPIRED = "expired"
    """The holder's lease expired, because the client had stopped renewing it."""
    ENDED = "ended"
    """The hold ended in an unknown way."""
    GAVE_UP = "gave-up"
    """A waiter left the queue without acquiring the lock."""
    WRITTEN_AGAIN = "written-again"
    """The holder or a waiter rewrote its key, and keeps its position."""
    LEADER_CHANGED = "leader-changed"
    """etcd elected a new leader, which may have reset every TTL."""
    LEADER_ENDED = "leader-ended"
    """The leader of an election was replaced, or is gone."""
    REGISTRATIONS_ENDED = "registrations-ended"
    ETCD_DISRUPTION = "etcd-break"
    """etcd was unreachable, or its revision went backward."""
    GAP = "gap"
    """The watch missed events, so everything was read again."""


class LockEvent(Struct, frozen=True, kw_only=True):
    """One event in a continuous scan."""

    number: int = 0
    """A sequence number, starting at 1 and unique within one continuous scan."""
    at: float
    """When the event was seen, as a Unix timestamp."""
    kind: EventKind
    lock: LockId | None = None
    """None if the event is about the cluster."""
    key: bytes = b""
    """The key whose position in the queue changed."""
    lease_id: LeaseId = NO_LEASE
    ended_hold: Hold | None = None
    """The hold that ended, if the event is the end of one."""
    held_s: float | None = None
    """For a hold that ended: a lower bound on how long it lasted."""
    has_expired: bool = False
    """For a waiter that left the queue: whether it left because its lease expired."""
    waited_s: float | None = None
    """For a waiter that acquired the lock or gave up: a lower bound on how long it waited."""
    change: ClusterChange | None = None
    """For a cluster event: the change of leader, the ended registrations, or the disruption."""


class ScanHealth(Struct, frozen=True, kw_only=True):
    """The health of the continuous scan itself."""

    restarts: int = 0
    """How many times everything had to be read again, after a gap or a failure."""
    lookups: int = 0
    """The number of TimeToLive requests since the scan began."""
    last_success_at: float | None = None
    """When etcd last confirmed that the report is current, as a Unix timestamp."""
    error: str | None = None
    """Why etcd cannot be read at the moment; None if it can."""


class EndedFinding(NamedTuple):
    """A finding that a continuous scan has shown, and that is over."""

    finding: PriorFinding
    ended_at: float
    past: PastHold | None
    """The hold's length and ending; None unless the watch saw it end."""
    fate: Fate = Fate.ENDED


class LiveState(Struct, frozen=True, kw_only=True):
    """The state of a continuous scan at one moment."""

    at: float
    report: Report | None
    """The latest report, which is stale while etcd cannot be read; None until one is ready."""
    events: tuple[LockEvent, ...] = ()
    """The events since the previous state."""
    ended: tuple[EndedFinding, ...] = ()
    """The findings that have ended since the previous state."""
    health: ScanHealth


MAX_END_SAMPLE_WAIT_S = 2.0
"""How long an event waits for the lease sample or the record that shows how a hold ended."""

_KIND_BY_MOVE = {
    Move.TOOK: EventKind.TAKEN,
    Move.QUEUED: EventKind.WAITING,
    Move.MOVED_UP: EventKind.HANDED_OVER,
    Move.GAVE_UP: EventKind.GAVE_UP,
    Move.REWRITTEN: EventKind.WRITTEN_AGAIN,
}

_KIND_BY_ENDING = {
    Ending.RELEASED: EventKind.RELEASED,
    Ending.FORCE_RELEASED: EventKind.REVOKED,
    Ending.EXPIRED: EventKind.EXPIRED,
    Ending.UNKNOWN: EventKind.ENDED,
}


class LockEventTranslator:
    """Translates the watch events of one prefix into LockEvents, preserving their order."""

    def __init__(self, locks: Sequence[Lock], since: float, policy: Policy) -> None:
        """Start from the locks of a snapshot that was read at `since`."""
        self._queues = Queues(locks, since, policy.recipes)
        self._policy = policy
        # How many watch events earlier calls of consume() have applied to the queues.
        self._consumed_count = 0
        self._has_gap = False
        # Queue changes that are not yet yielded, each with the watch event that caused it.
        self._pending: deque[tuple[KeyPut | KeyDeleted, KeyMove]] = deque()

    def consume(self, watch_events: Sequence[WatchEvent]) -> None:
        """Take in all events since the snapshot, including those of earlier calls."""
        for event in watch_events[self._consumed_count :]:
            self._has_gap |= isinstance(event, WatchGap)  # after a gap, the queues are unreliable
            if isinstance(event, KeyPut | KeyDeleted) and not self._has_gap:
                self._pending += ((event, move) for move in apply_event(self._queues, event))
        self._consumed_count = len(watch_events)

    @property
    def has_end_to_explain(self) -> bool:
        """Whether an end that is not yet yielded may have been a force-release."""
        return any(self._may_be_forced(move) for _, move in self._pending)

    def _may_be_forced(self, move: KeyMove) -> bool:
        """Return whether a hold has ended that existed long enough for `revoke` to act on it."""
        if move.move is not Move.ENDED:
            return False
        ended = self._queues.states[move.queue].ended.get(move.key.hold)
        return ended is not None and (ended.lived_s is None or ended.lived_s > MAX_BRIEF_HOLD_S)

    def translate(
        self,
        traces: Mapping[LeaseId, RenewalTrace],
        prior_runs: PriorRuns,
        freed: frozenset[Hold] | None,
        flush_until: float,
    ) -> Iterator[LockEvent]:
        """
        Yield the lock events that no earlier call has yielded.

        An event for the end of a hold is delayed until a sample of the lease shows how the hold
        ended. All later events are delayed too, to preserve their order.

        Args:
            freed: The holds that lockdoctor has force-released by now; None if that is not known.
            flush_until: An end that was seen by this time is yielded even if its cause is unknown.
        """
        forced = prior_runs.forced | (freed or frozenset())
        while self._pending:
            event, move = self._pending[0]
            # Every move but the end of a hold maps directly to an event kind.
            kind = _KIND_BY_MOVE.get(move.move) or self._describe_end(move, traces, forced)
            # ENDED means that the cause is still unknown; a later lease sample may show it.
            # A force-release looks like an unlock until `revoke` has stored it, after its write.
            is_open = kind is EventKind.ENDED or (
                kind is EventKind.RELEASED and freed is not None and self._may_be_forced(move)
            )
            if is_open and event.seen_at > flush_until:
                return
            self._pending.popleft()
            # Only the lock's kind and ID are needed, so build it without keys.
            lock = build_released_lock(move.queue, self._policy, move.key)
            if lock.kind in CONTENDED_KINDS:
                built = _build_event(
                    event, move, kind, lock.id, prior_runs.holds.get(move.key.hold)
                )
                if kind is EventKind.GAVE_UP:
                    trace = traces.get(move.key.lease_id)
                    built = replace(built, has_expired=has_expired(trace, event.seen_at))
                yield built

    def _describe_end(
        self, move: KeyMove, traces: Mapping[LeaseId, RenewalTrace], forced: frozenset[Hold]
    ) -> EventKind:
        """Return the kind of event for a hold that ended."""
        ended = self._queues.states[move.queue].ended.get(move.key.hold)
        if ended is None:  # a key of another lock, which only blocked this one
            return EventKind.ENDED
        return _KIND_BY_ENDING[self._queues.decide_end(ended, traces, forced).how.ending]


def _build_event(
    event: KeyPut | KeyDeleted,
    move: KeyMove,
    kind: EventKind,
    lock: LockId,
    sightings: KeySightings | None,
) -> LockEvent:
    """Build a LockEvent. Its duration counts from when an earlier run saw the key, if one did."""
    # Only a holder's move can be ENDED. `lasted_s` is how long the key was seen holding or waiting.
    was_holder, lasted_s = move.move is Move.ENDED, move.lasted_s
    if sightings is not None and lasted_s is not None:
        # When an earlier run first saw the key as the holder, or first saw it at all.
        since = sightings.held_first_answered_at if was_holder else sightings.first_answered_at
        lasted_s = lasted_s if since is None else max(lasted_s, event.seen_at - since)
    return LockEvent(
        at=event.seen_at,
        kind=kind,
        lock=lock,
        key=move.key.key,
        lease_id=move.key.lease_id,
        ended_hold=move.key.hold if was_holder else None,
        held_s=lasted_s if was_holder else None,
        waited_s=None if was_holder else lasted_s,
    )


class ChangeEventEmitter:
    """Emits one event for each cluster change that happens during a continuous scan."""

    def __init__(self, since_at: float) -> None:
        self._since_at = since_at
        self._emitted: set[bytes] = set()

    def emit_new(self, report: Report) -> Iterator[LockEvent]:
        """Yield an event for each change in a report that is new, and whose outcome is known."""
        # Forget the changes that the report no longer lists.
        self._emitted &= {change.identity for change in report.changes}
        for change in report.changes:
            # The change happened between after_at and by_at. Skip it if it may predate the scan.
            is_new = change.after_at >= self._since_at and change.identity not in self._emitted
            if is_new and _is_complete(change, report.ended_at):
                self._emitted.add(change.identity)
                yield LockEvent(
                    at=change.by_at,
                    # A change's JSON name is also the value of its event kind.
                    kind=EventKind(change.json_name()),
                    key=change.before.key if isinstance(change, LeaderEnded) else b"",
                    # `effects` counts the related changes that follow this one in a report. An
                    # event is shown on its own, so reset the count.
                    change=replace(change, effects=0) if isinstance(change, Disruption) else change,
                )


def _is_complete(change: ClusterChange, now: float) -> bool:
    """Return whether a change is ready to emit: no successor or further expiry is expected."""
    if isinstance(change, Disruption):
        # A new raft term is never emitted here, because it gets a LEADER_CHANGED event.
        return change.kind is not DisruptionKind.NEW_TERM
    has_successor = isinstance(change, LeaderEnded) and change.next is not None
    # If there is no successor, wait for more changes. Clients that stopped at the same moment have
    # leases that expire at different times.
    return has_successor or now - change.by_at > SIMULTANEOUS_WITHIN_S
