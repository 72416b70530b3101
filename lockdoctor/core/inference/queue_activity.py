"""Replay watch events to count the releases, give-ups and handovers in each lock's queue."""

import enum
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.evidence.queue import Ending, EndingDetail
from lockdoctor.core.inference.hold_end import (
    MAX_BRIEF_HOLD_S,
    POLLERS_FOLLOW_WITHIN_S,
    EndFacts,
    decide_ending,
    has_expired,
)
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent, WatchGap
from lockdoctor.core.locks.grouping import BUILT_IN, QueueId, queue_of, queue_of_key
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Lock, LockKey
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.registry import RecipeRegistry

MIN_WAIT_S = 0.5
"""The minimum time in a queue that counts as waiting. Go's TryLock leaves immediately."""


class HoldStart(NamedTuple):
    """The time and revision of the event that made a key the holder."""

    seen_at: float
    revision: int


class Move(enum.Enum):
    """A change in a key's position or state within its queue."""

    TOOK = enum.auto()
    """The key acquired the lock without waiting."""
    QUEUED = enum.auto()
    MOVED_UP = enum.auto()
    """The key was waiting, and became the holder."""
    ENDED = enum.auto()
    """The key held the lock, and was deleted."""
    GAVE_UP = enum.auto()
    REWRITTEN = enum.auto()


class KeyMove(NamedTuple):
    """A `Move`, with the key that made it and its queue."""

    move: Move
    queue: QueueId
    key: LockKey
    lasted_s: float | None = None
    """How long the key had been seen holding the lock, or waiting for it, before the move."""


class WatchedEnd(NamedTuple):
    """A holder's key whose deletion the watch saw."""

    key: LockKey
    seen_at: float
    """When the deletion was seen."""
    revision: int
    """The revision of the deletion."""
    how: EndingDetail = EndingDetail.UNKNOWN
    """How the hold ended; UNKNOWN until `Queues.decide_end` sets it."""
    lived_s: float | None = None
    """How long the key existed; None if it was created before the watch began."""
    held_s: float | None = None
    """How long the key held the lock; None if the hold began before the watch."""
    blocked_s: float = 0.0
    """How long the hold was seen blocking waiters."""
    trace: RenewalTrace | None = None
    """The samples of the key's lease, if there are any. Set only in a `LockContext`."""
    may_have_polled: bool = False
    """
    Whether the client may have polled for the lock. If so, its lease may be far older than the key.
    """

    @property
    def is_released(self) -> bool:
        """Whether a client released the hold."""
        return self.how.ending is Ending.RELEASED


@dataclass(slots=True)
class QueueState:
    """The current keys of one queue, and running counts of what has happened in it."""

    recipe: LockRecipe
    since: float
    """When the queue was first read."""
    members: OrderedDict[bytes, LockKey] = field(default_factory=OrderedDict)
    """The keys in queue order. An OrderedDict finds its first key in constant time."""
    ends: int = 0
    hand_overs: int = 0
    gave_up: int = 0
    """The number of keys that left without acquiring the lock, including expired waiters."""
    gave_up_at: dict[LeaseId, float] = field(default_factory=dict)
    tried: set[LeaseId] = field(default_factory=set)
    blocked_at: float | None = None
    long_hold_ended_at: float | None = None
    """When the latest hold longer than MAX_BRIEF_HOLD_S ended."""
    joined_at: dict[bytes, float] = field(default_factory=dict)
    ended: dict[Hold, WatchedEnd] = field(default_factory=dict)
    began: dict[bytes, HoldStart] = field(default_factory=dict)
    """When each current hold began, if it began during the watch."""
    first_holders: frozenset[bytes] = frozenset()
    """The keys that held the lock when the queue was first read."""
    has_nested_keys: bool = False
    """
    Whether keys of other locks were seen under this lock's name, such as /a/b/<ID> under /a.

    Go's Mutex also waits for any older key there, so the first key in this queue may still be
    waiting.
    """

    def join(self, key: LockKey, seen_at: float) -> Move | None:
        """Append a new key, and return its move; None if it may or may not hold the lock."""
        self.joined_at[key.key] = seen_at
        # The lock has been free since an earlier hold ended. That counts as a handover too.
        if not self.members and self.ends:
            self.hand_overs += 1
        self.members[key.key] = key
        if key not in self.recipe.select_holders(self.members.values()):
            if self.blocked_at is None:
                self.blocked_at = seen_at
            return Move.QUEUED
        if self.has_nested_keys:
            return None
        self.began[key.key] = HoldStart(seen_at, key.mod_revision)
        return Move.TOOK

    def leave(
        self, key: LockKey, seen_at: float, revision: int | None
    ) -> Iterator[tuple[Move, LockKey, float]]:
        """
        Remove a key, and yield (move, key, seconds spent holding or waiting) for each change.

        Removing a waiter counts as giving up. Removing a holder ends its hold, and the next keys
        become holders.

        No new hold is recorded if the lock has nested keys (`has_nested_keys`). Go's Mutex also
        waits for older keys of nested locks, so the key at the front of the queue may still be
        waiting.

        Args:
            revision: The revision of the deletion. If None, the hold is not recorded in `ended`.
        """
        held = {holder.key for holder in self.recipe.select_holders(self.members.values())}
        del self.members[key.key]
        joined_at = self.joined_at.pop(key.key, None)
        lived_s = None if joined_at is None else seen_at - joined_at
        waited_s = seen_at - self.since if lived_s is None else lived_s
        if key.key not in held:
            self.gave_up += 1
            self.tried.add(key.lease_id)
            # A key that leaves immediately, as with Go's TryLock, does not count as a wait.
            if waited_s >= MIN_WAIT_S:
                self.gave_up_at[key.lease_id] = seen_at
            yield Move.GAVE_UP, key, waited_s
            return
        self.tried.clear()
        began = self.began.pop(key.key, None)
        if began is None and key.key not in self.first_holders:
            # The key reached the front, but may have been waiting for a nested key the whole time.
            return
        self.ends += 1
        blocked_s = 0.0 if self.blocked_at is None else seen_at - self.blocked_at
        self.blocked_at = None
        held_s = seen_at - began.seen_at if began else None
        may_have_polled = (
            not self.recipe.has_queue
            and self.long_hold_ended_at is not None
            and seen_at - self.long_hold_ended_at <= POLLERS_FOLLOW_WITHIN_S
        )
        if waited_s > MAX_BRIEF_HOLD_S:
            self.long_hold_ended_at = seen_at
        if revision is not None:
            self.ended[key.hold] = WatchedEnd(
                key,
                seen_at,
                revision,
                lived_s=lived_s,
                held_s=held_s,
                blocked_s=blocked_s,
                may_have_polled=may_have_polled,
            )
        yield Move.ENDED, key, seen_at - self.since if held_s is None else held_s
        if self.members:
            holding = self.recipe.select_holders(self.members.values())
            new_holders = [holder for holder in holding if holder.key not in held]
            self.hand_overs += bool(new_holders)
            if len(self.members) > len(holding):
                self.blocked_at = seen_at
            if not self.has_nested_keys:
                for holder in new_holders:
                    self.began[holder.key] = HoldStart(seen_at, revision or 0)
                    queued_at = self.joined_at.get(holder.key, self.since)
                    yield Move.MOVED_UP, holder, seen_at - queued_at


class Queues:
    """The queues under a prefix, updated event by event. A queue's state is built on first use."""

    def __init__(self, locks: Iterable[Lock], since: float, registry: RecipeRegistry) -> None:
        """Start from a snapshot of all locks under a prefix, which was read at the time `since`."""
        self._since = since
        self._registry = registry
        self.states: dict[QueueId, QueueState] = {}
        """The state of each queue that an event has touched."""
        self.keys_created: Counter[LeaseId] = Counter()
        self.used_at: dict[LeaseId, float] = {}
        self._multi_lease_revisions: set[int] = set()
        """The revisions that deleted keys of several leases."""
        self._last_put_revisions: dict[LeaseId, int] = {}
        """For each lease, the last revision that put a key on it. The lease still existed then."""
        self._last_deleted: tuple[int, LeaseId] | None = None
        self._locks = {queue_of(lock): lock for lock in locks}
        self._queue_of: dict[bytes, QueueId] = {}
        self._blocked_by: dict[bytes, list[QueueId]] = {}
        """For each key that blocks a queue other than its own, the queues that it blocks."""
        self._parents: set[bytes] = set()
        """The lock names that have other queues nested under them."""
        for queue, lock in self._locks.items():
            self._add_parents(queue.name)
            # The first key belongs to another queue, and only blocks this one.
            if lock.foreign_holder:
                self._blocked_by.setdefault(lock.keys[0].key, []).append(queue)
            self._queue_of.update((key.key, queue) for key in lock.contenders)

    def put(self, key: LockKey, seen_at: float) -> Iterator[KeyMove]:
        """Apply a put, and yield the resulting moves. A new key joins the end of its queue."""
        self._last_put_revisions[key.lease_id] = key.mod_revision
        self.used_at[key.lease_id] = seen_at
        if key.version > 1:  # rewritten by its owner, so it keeps its place
            if own_queue := self._queue_of.get(key.key):
                self._state(own_queue).members[key.key] = key  # perhaps with another lease
                yield KeyMove(Move.REWRITTEN, own_queue, key)
            return
        # The key was just created, so any earlier key of this name is gone.
        yield from self.delete(key.key, seen_at)
        queue = queue_of_key(key, self._registry)
        self._queue_of[key.key] = queue
        self.keys_created[key.lease_id] += 1
        # Mark the locks above this name as having nested keys, which Go's Mutex waits for.
        self._add_parents(queue.name)
        move = self._state(queue).join(key, seen_at)
        if move is not None:
            yield KeyMove(move, queue, key)

    def delete(self, key: bytes, seen_at: float, revision: int | None = None) -> Iterator[KeyMove]:
        """
        Apply a deletion, and yield the resulting moves.

        Args:
            revision: The revision of the deletion; None if the key is being replaced by a new one.
        """
        own_queue = self._queue_of.pop(key, None)
        # Remove the key from the queues that it blocks as a foreign holder. Pass no revision, so
        # that the end of its hold is recorded only in its own queue.
        for queue in self._blocked_by.pop(key, []):
            state = self._state(queue)
            for move, moved_key, lasted_s in state.leave(state.members[key], seen_at, None):
                yield KeyMove(move, queue, moved_key, lasted_s)
        if own_queue is None:
            return
        state = self._state(own_queue)
        lease_id = state.members[key].lease_id
        self.used_at[lease_id] = seen_at
        for move, moved_key, lasted_s in state.leave(state.members[key], seen_at, revision):
            yield KeyMove(move, own_queue, moved_key, lasted_s)
        # Note a revision that deletes keys of different leases. Only a client's delete does that,
        # never a revoke or an expiry.
        if revision is not None:
            last, self._last_deleted = self._last_deleted, (revision, lease_id)
            if last is not None and last[0] == revision and last[1] != lease_id:
                self._multi_lease_revisions.add(revision)

    def decide_end(
        self, ended: WatchedEnd, traces: Mapping[LeaseId, RenewalTrace], forced: Container[Hold]
    ) -> WatchedEnd:
        """
        Return an ended hold with `how` set, from the events so far and its lease's samples.

        Args:
            forced: The holds that lockdoctor is known to have force-released.
        """
        key = ended.key
        is_reused = self._last_put_revisions.get(key.lease_id, 0) > ended.revision
        facts = EndFacts(
            gone_at=ended.seen_at,
            was_forced=key.hold in forced,
            lease_lived_on=is_reused or not key.has_lease,
            with_others=ended.revision in self._multi_lease_revisions,
            lived_s=None if ended.may_have_polled else ended.lived_s,
            # If the lease was reused, the ending is clear without the expensive trace. That matters
            # for a pooled session, which can have thousands of holds.
            trace=None if is_reused else traces.get(key.lease_id),
        )
        return ended._replace(how=decide_ending(facts))

    def _add_parents(self, name: bytes) -> None:
        """Record that every ancestor of a lock's name has a queue under it."""
        parent = name.rpartition(b"/")[0]
        # If a parent is already recorded, so are all of its ancestors.
        while parent and parent not in self._parents:
            self._parents.add(parent)
            parent = parent.rpartition(b"/")[0]

    def _state(self, queue: QueueId) -> QueueState:
        """Return a queue's state, creating it from the first read on first use."""
        if queue not in self.states:
            lock = self._locks.get(queue)
            members = OrderedDict((key.key, key) for key in lock.keys) if lock else OrderedDict()
            recipe = self._registry.definition_of(queue.recipe)
            state = QueueState(recipe, self._since, members)
            if members:
                state.first_holders = frozenset(
                    key.key for key in recipe.select_holders(members.values())
                )
                if len(members) > len(state.first_holders):
                    state.blocked_at = self._since
            self.states[queue] = state
        # Update this on every use, since a lock can appear under this name at any time.
        self.states[queue].has_nested_keys = queue.name in self._parents
        return self.states[queue]


class QueueActivity(Struct, frozen=True, kw_only=True):
    """What happened in one queue while it was watched, up to the first gap in the watch."""

    watched_s: float = 0.0
    """How long the queue was watched; 0 if it was not."""
    ends: int = 0
    """The number of holds that ended, in any way."""
    releases: int = 0
    """The number of holds that a client is known to have released."""
    longest_hold_s: float | None = None
    """The longest released hold that was seen from start to end; None if there was none."""
    hand_overs: int = 0
    """The number of holds that began after another hold had ended."""
    gave_up: int = 0
    """The number of keys that left without acquiring the lock, excluding `expired_waiters`."""
    expired_waiters: int = 0
    """The number of keys whose lease expired while they waited."""
    last_expired_at: float = -math.inf
    """When the last of those left."""
    unrenewed_left_at: float = math.inf
    """When the first of those left that had never sent a keepalive."""
    gave_up_at: Mapping[LeaseId, float] = {}
    """For each lease whose key gave up after waiting, when that last happened."""
    tried: frozenset[LeaseId] = frozenset()
    """The sessions that gave up behind the current hold, even at once, as TryLock does."""
    blocked_at: float | None = None
    """When the current hold was first seen blocking a waiter, however briefly."""
    ended: tuple[WatchedEnd, ...] = ()
    """The lock's own holds that ended, oldest first."""
    began: Mapping[Hold, HoldStart] = {}
    """When each current hold began, if it began during the watch."""
    joined_at: Mapping[Hold, float] = {}
    """When each current key joined the queue, if it joined during the watch."""
    has_gap: bool = False
    """Whether the watch missed events, which makes the counts lower bounds."""


class QueueActivityIndex(Struct, frozen=True, kw_only=True):
    """The activity of the queues of a prefix."""

    idle: QueueActivity
    """The activity that all queues without events share."""
    active: Mapping[QueueId, QueueActivity]
    """The activity of each queue that had events."""
    keys_created: Mapping[LeaseId, int] = {}
    """How many keys were created on each lease. A session that keeps retrying creates many."""
    used_at: Mapping[LeaseId, float] = {}
    """When each lease last gained or lost a key. Lease samples would miss short-lived keys."""

    def for_lock(self, lock: Lock) -> QueueActivity:
        """Return the activity of a lock's queue."""
        return self.active.get(queue_of(lock), self.idle) if self.active else self.idle


def replay_events(
    locks: Iterable[Lock],
    events: Sequence[WatchEvent],
    since: float,
    registry: RecipeRegistry = BUILT_IN,
    *,
    traces: Mapping[LeaseId, RenewalTrace] = frozendict(),
    forced: Container[Hold] = (),
) -> QueueActivityIndex:
    """
    Count what happened in each queue, given an initial state and all later events.

    Args:
        locks: Every lock of a prefix at one revision.
        events: The watch events from the next revision on, in order. Events after a gap are not
            counted, because the holder is uncertain by then.
        since: When the locks were read.
        registry: The recipes that the locks were recognized with.
        traces: The samples of the leases, which show how each hold ended.
        forced: The holds that lockdoctor is known to have force-released.

    Returns:
        The activity of every queue. For one without events, that is only how long it was watched.
    """
    anything_moved = any(isinstance(event, KeyPut | KeyDeleted) for event in events)
    # Without puts or deletions no queue is needed, so skip indexing the locks.
    queues = Queues(locks if anything_moved else (), since, registry)
    until = since
    has_gap = False
    for event in events:
        if isinstance(event, WatchGap):
            has_gap = True
            break
        until = max(until, event.seen_at)
        deque(apply_event(queues, event), maxlen=0)  # run the generator only for its effects
    watched_s = until - since
    active = {}
    for queue, state in queues.states.items():
        ended = tuple(queues.decide_end(end, traces, forced) for end in state.ended.values())
        active[queue] = _summarize_queue(state, ended, traces, watched_s, has_gap=has_gap)
    idle = QueueActivity(watched_s=watched_s, has_gap=has_gap)
    return QueueActivityIndex(
        idle=idle, active=active, keys_created=queues.keys_created, used_at=queues.used_at
    )


def apply_event(queues: Queues, event: WatchEvent) -> Iterator[KeyMove]:
    """Apply one watch event to the queues, and yield the resulting moves."""
    if isinstance(event, KeyPut):
        yield from queues.put(event.key, event.seen_at)
    elif isinstance(event, KeyDeleted):
        yield from queues.delete(event.key, event.seen_at, event.revision)


def find_give_up_times(activity: QueueActivityIndex) -> Mapping[LeaseId, float]:
    """Return when each lease gave up on a lock. Leases that had several new keys are omitted."""
    return {
        lease_id: at
        for queue in activity.active.values()
        for lease_id, at in queue.gave_up_at.items()
        if activity.keys_created.get(lease_id, 0) <= 1
    }


def _summarize_queue(
    state: QueueState,
    ended: tuple[WatchedEnd, ...],
    traces: Mapping[LeaseId, RenewalTrace],
    watched_s: float,
    *,
    has_gap: bool,
) -> QueueActivity:
    """Build a queue's immutable QueueActivity from its running state and its ended holds."""
    released = [end for end in ended if end.is_released]
    gave_up_at = {
        lease_id: at
        for lease_id, at in state.gave_up_at.items()
        if not has_expired(traces.get(lease_id), at)
    }
    expired = {lease: at for lease, at in state.gave_up_at.items() if lease not in gave_up_at}
    unrenewed_at = (at for lease, at in expired.items() if not traces[lease].renewals)
    return QueueActivity(
        watched_s=watched_s,
        ends=state.ends,
        releases=len(released),
        longest_hold_s=max(
            (end.held_s for end in released if end.held_s is not None), default=None
        ),
        hand_overs=state.hand_overs,
        gave_up=state.gave_up - len(expired),
        expired_waiters=len(expired),
        last_expired_at=max(expired.values(), default=-math.inf),
        unrenewed_left_at=min(unrenewed_at, default=math.inf),
        gave_up_at=gave_up_at,
        tried=frozenset(state.tried),
        blocked_at=state.blocked_at,
        ended=ended,
        began={state.members[key].hold: beginning for key, beginning in state.began.items()},
        joined_at={state.members[key].hold: at for key, at in state.joined_at.items()},
        has_gap=has_gap,
    )
