"""
The ground truth of a world: what really happens in etcd, and why.

This is a second etcd model, simpler than the fake cluster that lockdoctor reads. It also knows what
lockdoctor cannot see: what a key is for, who keeps a lease alive, and what has leaked. Clients act
on it, and each call is recorded so that it can be replayed on the fake cluster.
"""

import bisect
import enum
import heapq
import itertools
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

lazy from tests.simulation.clients.aged import Aged

START = 1_790_000_000.0
NO_LEASE = 0
ENDED_AFTER_S = 0.3
"""Delay between a lease's deadline and its removal by etcd."""
ELECTION_S = 1.0
"""A new leader resets every lease to its TTL plus this election timeout."""
MEMBER = 0x694D
"""The low bits of the ID of the member that grants the leases."""


class Purpose(enum.Enum):
    """What a key is for, which only its client knows."""

    LOCK = "lock"
    ELECTION = "election"
    REGISTRATION = "registration"
    DATA = "data"


class End(enum.Enum):
    """How a lease or key ended."""

    DELETED = enum.auto()
    REVOKED = enum.auto()
    RAN_OUT = enum.auto()
    LOST = enum.auto()
    """Lost through corruption or a cluster rebuild."""


@dataclass(eq=False)
class LeaseLife:
    """One lease from its grant to its end."""

    id: int
    ttl_s: int
    granted_at: float
    deadline: float
    renewals: list[float] = field(default_factory=list)
    left_s: list[float] = field(default_factory=list)
    """The remaining TTL at each renewal."""
    keys: set[bytes] = field(default_factory=set)
    ended_at: float = math.inf
    end: End | None = None
    forgotten_at: float = math.inf
    """When the lease leaked: it is still kept alive, but will never be closed."""
    renewer: int = 0
    """ID of the current keepalive loop, or 0 if there is none."""
    may_idle: bool = False
    """Whether it is keyless by design: kept for later jobs, or polling for a lock."""

    def lives_at(self, moment: float) -> bool:
        """Return whether the lease exists at a given time."""
        return self.granted_at <= moment < self.ended_at

    def renewed_between(self, earlier: float, later: float) -> list[float]:
        """Return the renewal times in a closed interval."""
        first = bisect.bisect_left(self.renewals, earlier)
        return self.renewals[first : bisect.bisect_right(self.renewals, later)]


@dataclass(eq=False)
class KeyLife:
    """One key from creation to deletion. In a queue, this is one hold or one wait."""

    key: bytes
    purpose: Purpose
    queue: bytes | None
    """The name of the lock that the key belongs to, if any."""
    proves_itself: bool
    """Whether the key's layout alone identifies its purpose."""
    create_revision: int
    created_at: float
    written_at: float | None = None
    """The time that the client wrote into the value."""
    value: bytes = b""
    order: int = 0
    """Sort key of the queue."""
    leases: list[tuple[float, int]] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)
    ended_at: float = math.inf
    end: End | None = None
    proven_until: float = -math.inf
    """When a rewrite stopped the layout from identifying the key's purpose."""
    held_from: float = math.inf
    """When the key reached the front of its queue."""
    held_revision: int = 0
    """The revision at which it reached the front."""
    end_revision: int = 0
    gave_up_at: float = math.inf
    forgotten_at: float = math.inf
    """When the key leaked: its client will never delete it."""

    def lives_at(self, moment: float) -> bool:
        """Return whether the key exists at a given time."""
        return self.created_at <= moment < self.ended_at

    def lease_at(self, moment: float) -> int:
        """Return the ID of the key's lease at a given time, or NO_LEASE."""
        return next((lease for at, lease in reversed(self.leases) if at <= moment), NO_LEASE)


def looks_like_data(key: KeyLife, moment: float) -> bool:
    """Return whether a key has a value and no lease."""
    return bool(key.value) and not key.lease_at(moment)


class Act(NamedTuple):
    """One call of a client, or one event in etcd."""

    at: float
    name: str
    args: tuple[object, ...]


class State(NamedTuple):
    """All keys at one moment."""

    keys: dict[bytes, KeyLife]
    on_lease: dict[int, set[bytes]]


class Truth:
    """
    A model of etcd and its clients that records everything that happens.

    The query methods, from `keys_at` on, cache their results. Call them only after `run`.
    """

    def __init__(self, began_at: float = START) -> None:
        """Start empty."""
        self.now = self.began_at = began_at
        self.leases: dict[int, LeaseLife] = {}
        self.keys: dict[bytes, KeyLife] = {}
        self.lives: list[KeyLife] = []
        self.acts: list[Act] = []
        self.elections: list[float] = []
        self.rebuilt_at: list[float] = []
        self.revisions: list[tuple[float, int]] = [(began_at, 1)]
        self.revokes_fail = False
        self.ghosts: set[int] = set()
        self.prefixes: dict[bytes, bytes] = {}
        """For each lock, the prefix of all keys that can block it, including other locks' keys."""
        self.aged: dict[bytes, Aged] = {}
        """The locks that were used for days before the world began."""
        self._schedule: list[tuple[float, bool, int, Callable[[], object]]] = []
        self._numbers = itertools.count(1)
        self._counter = itertools.count(1)
        self._waiting: dict[bytes, Callable[[], object]] = {}
        self._states: dict[float, State] = {}
        self._moments: dict[tuple[float, float], list[float]] = {}

    def run(self, until: float) -> None:
        """Run the scheduled actions in order, up to a given time."""
        while self._schedule and self._schedule[0][0] <= until:
            self.now, _, _, action = heapq.heappop(self._schedule)
            action()
        self.now = until

    def at(self, moment: float, action: Callable[[], object], *, is_end: bool = False) -> None:
        """Schedule an action. An expiry (`is_end`) runs after other actions at the same time."""
        planned = (max(moment, self.now), is_end, next(self._numbers), action)
        heapq.heappush(self._schedule, planned)

    def after(self, seconds: float, action: Callable[[], object]) -> None:
        """Schedule an action after a delay."""
        self.at(self.now + seconds, action)

    def grant(self, ttl_s: int) -> LeaseLife:
        """Grant a lease."""
        started_ms = int((self.began_at - 86_400) * 1000) % (1 << 40)
        new_id = (MEMBER << 48) | (started_ms << 8) + next(self._counter)
        life = LeaseLife(new_id, ttl_s, self.now, self.now + ttl_s)
        self.leases[new_id] = life
        self._record("grant", ttl_s, new_id)
        self._schedule_expiry(life)
        return life

    def session(self, ttl_s: int, every_s: float) -> LeaseLife:
        """Grant a lease and keep it alive."""
        lease = self.grant(ttl_s)
        self.renew(lease, every_s)
        return lease

    def renew(self, lease: LeaseLife, every_s: float) -> None:
        """Start a keepalive loop for a lease."""
        lease.renewer = number = next(self._numbers)

        def again() -> None:
            if lease.renewer == number and lease.ended_at == math.inf:
                self._keep_alive(lease)
                self.after(every_s, again)

        self.after(every_s, again)

    def keep(self, lease: LeaseLife, until: float) -> None:
        """Keep a lease alive until a future time, recording only that last keepalive."""
        self._record("keep", lease.id, until)
        lease.renewals.append(until)
        lease.deadline = until + lease.ttl_s
        self._schedule_expiry(lease)

    def keep_on(self, lease: LeaseLife, since: float, every_s: float) -> None:
        """Keep a lease alive forever, recording individual keepalives only after `since`."""
        if since > self.now:
            self.keep(lease, since)
        self.at(since, lambda: self.renew(lease, every_s))

    def stop(self, lease: LeaseLife) -> None:
        """Stop a lease's keepalives, as a crash does."""
        lease.renewer = 0

    def forget(self, lease: LeaseLife) -> None:
        """Mark a lease as leaked. Its keepalives continue."""
        lease.forgotten_at = min(lease.forgotten_at, self.now)

    def put(
        self,
        key: bytes,
        value: bytes,
        lease: LeaseLife | None,
        purpose: Purpose,
        *,
        queue: bytes | None = None,
        prefix: bytes = b"",
        proves_itself: bool = False,
        written_at: float | None = None,
    ) -> KeyLife | None:
        """Write a key. Return None if its lease has ended."""
        if lease is not None and lease.ended_at <= self.now:
            return None
        if queue is not None:
            self.prefixes[queue] = prefix or key
        revision = self._next_revision()
        life = self.keys.get(key)
        if life is None:
            life = KeyLife(
                key, purpose, queue, proves_itself, revision, self.now, written_at, order=revision
            )
            self.keys[key] = life
            self.lives.append(life)
        else:
            self._detach(life)
            if life.proves_itself and (lease is None or life.leases[-1][1] != lease.id):
                life.proves_itself, life.proven_until = False, self.now
        life.writes.append(self.now)
        life.value = value
        life.leases.append((self.now, lease.id if lease else NO_LEASE))
        if lease:
            lease.keys.add(key)
        self._record("put", key, value, lease.id if lease else NO_LEASE)
        self._settle_queues(key)
        return life

    def wait_for(self, life: KeyLife, then: Callable[[], object]) -> None:
        """Call `then` as soon as a key reaches the front of its queue."""
        if life.held_from < math.inf:
            then()
        else:
            self._waiting[life.key] = then

    def delete(self, key: bytes) -> None:
        """Delete a key, if it exists."""
        life = self.keys.get(key)
        if life is not None:
            self._detach(life)
            self._next_revision()
            self._record("delete", key)
            self._end_key(life, End.DELETED)

    def give_up(self, life: KeyLife) -> None:
        """Leave a queue without having held the lock."""
        if self.keys.get(life.key) is life:
            life.gave_up_at = self.now
            self.delete(life.key)

    def revoke(self, lease: LeaseLife) -> None:
        """Revoke a lease, as Session.Close does."""
        if lease.ended_at == math.inf:
            self._record("revoke", lease.id)
            self._end_lease(lease, End.REVOKED)

    def change_leader(self, term_lag_s: float = 0.0) -> None:
        """Elect a leader, which gives every lease its full TTL."""
        self.elections.append(self.now)
        self._record("change_leader", term_lag_s)
        for lease in self.leases.values():
            if lease.ended_at == math.inf:
                lease.deadline = self.now + lease.ttl_s + ELECTION_S
                self._schedule_expiry(lease)

    def rebuild(self, *, is_another: bool) -> None:
        """Replace the cluster with an empty one, under a new cluster ID if `is_another`."""
        self.rebuilt_at.append(self.now)
        self._record("rebuild", is_another)
        for lease in self.leases.values():
            if lease.ended_at == math.inf:
                lease.ended_at, lease.end, lease.renewer = self.now, End.LOST, 0
        for life in list(self.keys.values()):
            self._end_key(life, End.LOST, settle=False)
        self.revisions.append((self.now, 1))

    def compact(self) -> None:
        """Compact old revisions, including one that no watch has seen yet."""
        self.put(b"/l/last", b"x", None, Purpose.DATA)
        self._record("compact")

    def write_elsewhere(self, writes_per_s: float) -> None:
        """Advance the revision by the unrelated writes since the last recorded one."""
        last_at, revision = self.revisions[-1]
        writes = int((self.now - last_at) * writes_per_s)
        if writes:
            self.revisions.append((self.now, revision + writes))
            self._record("write_elsewhere", writes)

    def lose(self, lease: LeaseLife) -> None:
        """Simulate corruption: remove a lease but keep its keys."""
        if lease.ended_at == math.inf:
            self._record("lose", lease.id)
            lease.ended_at, lease.end, lease.renewer = self.now, End.LOST, 0

    def haunt(self, lease: LeaseLife) -> None:
        """Make a lease a ghost: it stays in the lease list after it ends."""
        self.ghosts.add(lease.id)
        self._record("haunt", lease.id)

    def break_revokes(self) -> None:
        """Make etcd fail to revoke expired leases from now on."""
        self.revokes_fail = True
        self._record("break_revokes")

    def keys_at(self, moment: float) -> Iterable[KeyLife]:
        """Return the keys that exist at a moment."""
        return self._state_at(moment).keys.values()

    def queue_at(self, name: bytes, moment: float) -> list[KeyLife]:
        """Return the keys in a queue at a moment, the holder first."""
        return self._queue(self.prefixes.get(name, name), self.keys_at(moment))

    def held_since(self, name: bytes, moment: float) -> float | None:
        """Return when the current holder reached the front of the lock's queue."""
        holder = next(iter(self.queue_at(name, moment)), None)
        if holder is None:
            return None
        if holder.queue is not None and holder.key == name != holder.queue:  # named by its key
            return min(holder.held_from, moment)
        prefix = self.prefixes.get(name, name)
        before = (
            life.ended_at
            for life in self.lives
            if life.key.startswith(prefix) and life.order < holder.order
            if holder.created_at < life.ended_at <= moment
        )
        return max(before, default=holder.created_at)

    def key_at(self, key: bytes | None, moment: float) -> KeyLife | None:
        """Return the key of this name at a moment."""
        return None if key is None else self._state_at(moment).keys.get(key)

    def keys_on(self, lease_id: int, moment: float) -> set[bytes]:
        """Return the keys on a lease at a moment."""
        return self._state_at(moment).on_lease.get(lease_id, set())

    def left_s(self, lease: LeaseLife, moment: float) -> float:
        """Return a lease's remaining TTL at a given time."""
        renewed = max((at for at in lease.renewals if at <= moment), default=lease.granted_at)
        since = max(lease.granted_at, renewed)
        reset = max((at for at in self.elections if since < at <= moment), default=None)
        deadline = since if reset is None else reset + ELECTION_S
        return deadline + lease.ttl_s - moment

    def expired_for_s(self, lease: LeaseLife, earlier: float, later: float) -> float:
        """Return the longest that a lease was past its deadline. Elections reset the deadline."""
        resets = [at - 1e-6 for at in self.elections if earlier < at <= later]
        return max(-self.left_s(lease, at) for at in (*resets, later))

    def revision_at(self, moment: float) -> int:
        """Return the revision of the last write before a moment."""
        return self.revisions[bisect.bisect_right(self.revisions, (moment, 1 << 62)) - 1][1]

    def moments(self, earlier: float, later: float) -> list[float]:
        """Return the start of an interval and the time of every change in it."""
        if (earlier, later) not in self._moments:
            self._moments[earlier, later] = self._moments_between(earlier, later)
        return self._moments[earlier, later]

    def _moments_between(self, earlier: float, later: float) -> list[float]:
        first = bisect.bisect_right(self.acts, (earlier, "\uffff", ()))
        last = bisect.bisect_right(self.acts, (later, "\uffff", ()))
        ends = (lease.ended_at for lease in self.leases.values())
        changes = {act.at for act in self.acts[first:last] if act.name != "keep_alive"}
        return [earlier, *sorted(changes | {at for at in ends if earlier < at <= later})]

    def _state_at(self, moment: float) -> State:
        state = self._states.get(moment)
        if state is None:
            keys = {life.key: life for life in self.lives if life.lives_at(moment)}
            state = self._states[moment] = State(keys, {})
            for key, life in keys.items():
                state.on_lease.setdefault(life.lease_at(moment), set()).add(key)
        return state

    def _record(self, name: str, *args: object) -> None:
        self.acts.append(Act(self.now, name, args))

    def _next_revision(self) -> int:
        revision = self.revisions[-1][1] + 1
        self.revisions.append((self.now, revision))
        return revision

    def _keep_alive(self, lease: LeaseLife) -> None:
        self._record("keep_alive", lease.id)
        if self.now < lease.deadline:
            lease.renewals.append(self.now)
            lease.left_s.append(lease.deadline - self.now)
            lease.deadline = self.now + lease.ttl_s
            self._schedule_expiry(lease)

    def _schedule_expiry(self, lease: LeaseLife) -> None:
        due = lease.deadline + ENDED_AFTER_S

        def end() -> None:
            is_over = lease.ended_at == math.inf and lease.deadline + ENDED_AFTER_S <= self.now
            if is_over and not self.revokes_fail:
                self._end_lease(lease, End.RAN_OUT)

        self.at(due, end, is_end=True)

    def _end_lease(self, lease: LeaseLife, end: End) -> None:
        lease.ended_at, lease.end, lease.renewer = self.now, end, 0
        if lease.keys:
            self._next_revision()
        for life in [self.keys[key] for key in sorted(lease.keys)]:
            self._end_key(life, end, settle=False)
        for key in sorted(lease.keys):
            self._settle_queues(key)

    def _end_key(self, life: KeyLife, end: End, *, settle: bool = True) -> None:
        del self.keys[life.key]
        life.ended_at, life.end = self.now, end
        life.end_revision = self.revisions[-1][1]
        self._waiting.pop(life.key, None)
        if settle:
            self._settle_queues(life.key)

    def _detach(self, life: KeyLife) -> None:
        lease = self.leases.get(life.leases[-1][1])
        if lease is not None:
            lease.keys.discard(life.key)

    def _settle_queues(self, changed: bytes) -> None:
        for name, prefix in list(self.prefixes.items()):
            if changed.startswith(prefix):
                first = next(iter(self._queue(prefix, self.keys.values())), None)
                if first is not None and first.queue == name and first.held_from == math.inf:
                    first.held_from, first.held_revision = self.now, self.revisions[-1][1]
                    self._waiting.pop(first.key, lambda: None)()

    @staticmethod
    def _queue(prefix: bytes, lives: Iterable[KeyLife]) -> list[KeyLife]:
        members = (life for life in lives if life.key.startswith(prefix))
        return sorted(members, key=lambda life: life.order)
