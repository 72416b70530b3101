"""Count what came and went in the queue of one lock while it was watched."""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from msgspec import Struct

from lockdoctor.evidence.inference.queue_state import Beginning, KeyMove, Queues, QueueState
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Hold, Lock, LockKey
from lockdoctor.locks.recipes.grouping import BUILT_IN, QueueId, queue_of
from lockdoctor.locks.recipes.registry import RecipeBook


class KeyPut(Struct, frozen=True, kw_only=True):
    """A key was written."""

    seen_at: float
    key: LockKey

    @property
    def revision(self) -> int:
        """Return the revision of the write."""
        return self.key.mod_revision


class KeyDeleted(Struct, frozen=True, kw_only=True):
    """A key was deleted: by a client or with its lease, which etcd does not separate."""

    seen_at: float
    key: bytes
    revision: int


class GapReason(enum.Enum):
    """Why a watch missed events, where no error says it."""

    COMPACTED = enum.auto()
    """etcd has deleted the revisions that the watch had not delivered yet."""
    FELL_BEHIND = enum.auto()


class WatchGap(Struct, frozen=True, kw_only=True):
    """The watch missed the events before this moment."""

    seen_at: float
    why: GapReason | str
    """Text is an error's message."""


class WatchProgress(Struct, frozen=True, kw_only=True):
    """All events up to this revision have been delivered."""

    seen_at: float
    revision: int


WatchEvent: TypeAlias = KeyPut | KeyDeleted | WatchGap | WatchProgress


class EndedHold(NamedTuple):
    """A holder's key that was seen to be deleted."""

    key: LockKey
    seen_at: float
    """When the deletion was seen."""
    with_others: bool
    """The same write deleted keys of other leases, which the end of a lease never does."""


class QueueActivity(Struct, frozen=True, kw_only=True):
    """Counts over the time in which the queue was watched without a gap."""

    watched_s: float = 0.0
    """0 where the queue was not watched at all."""
    releases: int = 0
    """Holds that ended."""
    hand_overs: int = 0
    """Holds that began after another had ended."""
    arrivals: int = 0
    """Keys that joined the queue."""
    gave_up: int = 0
    """Keys that left without having held."""
    gave_up_patiently: int = 0
    """Those of them that were seen to wait for a while; the others only tried."""
    gave_up_at: Mapping[LeaseId, float] = {}
    """When the leases of these were seen to leave, the last time of each."""
    ended: tuple[EndedHold, ...] = ()
    """The holds that ended, the last one of each lease."""
    began: Mapping[Hold, Beginning] = {}
    """Of each present hold that began while the queue was watched, how."""
    came_at: Mapping[Hold, float] = {}
    """Of each present key that joined while the queue was watched, when that was seen."""
    has_gap: bool = False
    """The watch missed events, so the counts are lower bounds."""


class QueueActivityIndex(Struct, frozen=True, kw_only=True):
    """The activity of the queues of a prefix."""

    still: QueueActivity
    """In each queue that no event touched."""
    moved: Mapping[QueueId, QueueActivity]
    """In each of the others."""

    def of(self, lock: Lock) -> QueueActivity:
        """Return the activity of a lock's queue."""
        return self.moved.get(queue_of(lock), self.still) if self.moved else self.still


def replay(
    locks: Iterable[Lock],
    events: Sequence[WatchEvent],
    since: float,
    book: RecipeBook = BUILT_IN,
) -> QueueActivityIndex:
    """
    Count what happened in each queue, from one state and all later events.

    Args:
        locks: Every lock of a prefix at one revision.
        events: What a watch from the next revision on saw, in its order. Events after a gap are not
            counted, since the holder by then is uncertain.
        since: When the locks were read.
        book: The recipes, by which the locks were found.

    Returns:
        The activity of every queue; of a queue without events, only how long it was watched.
    """
    anything_moved = any(isinstance(event, KeyPut | KeyDeleted) for event in events)
    table = Queues(locks if anything_moved else (), since, book)
    until = since
    has_gap = False
    for event in events:
        if isinstance(event, WatchGap):
            has_gap = True
            break
        until = max(until, event.seen_at)
        deque(moves(table, event), maxlen=0)
    watched_s = until - since
    return QueueActivityIndex(
        still=QueueActivity(watched_s=watched_s, has_gap=has_gap),
        moved={
            queue: _counts(state, table.mixed, watched_s, has_gap=has_gap)
            for queue, state in table.moved.items()
        },
    )


def moves(queues: Queues, event: WatchEvent) -> Iterator[KeyMove]:
    """Take the next event, and yield what it moved in the queues."""
    if isinstance(event, KeyPut):
        yield from queues.put(event.key, event.seen_at)
    elif isinstance(event, KeyDeleted):
        yield from queues.delete(event.key, event.seen_at, event.revision)


def gave_up_at(activity: QueueActivityIndex) -> Mapping[LeaseId, float]:
    """Return when each lease last gave up on a lock, if it held none since."""
    left: dict[LeaseId, float] = {}
    for queue in activity.moved.values():
        for lease_id, at in queue.gave_up_at.items():
            left[lease_id] = max(at, left.get(lease_id, at))
    for queue in activity.moved.values():
        for ended in queue.ended:
            if ended.seen_at > left.get(ended.key.lease_id, ended.seen_at):
                del left[ended.key.lease_id]
    return left


def _counts(
    state: QueueState, mixed: Container[int], watched_s: float, *, has_gap: bool
) -> QueueActivity:
    return QueueActivity(
        watched_s=watched_s,
        releases=state.releases,
        hand_overs=state.hand_overs,
        arrivals=state.arrivals,
        gave_up=state.gave_up,
        gave_up_patiently=state.gave_up_patiently,
        gave_up_at=state.gave_up_at,
        ended=tuple(
            EndedHold(key, seen_at, with_others=revision in mixed)
            for key, seen_at, revision in state.ended.values()
        ),
        began={state.members[key].hold: how for key, how in state.began.items()},
        came_at={state.members[key].hold: at for key, at in state.joined_at.items()},
        has_gap=has_gap,
    )
