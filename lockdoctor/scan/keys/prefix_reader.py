"""Read the keys of one prefix at both ends of a scan, and watch them in between."""

from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import filterfalse

from lockdoctor.core.analysis.scan_data import PrefixData
from lockdoctor.core.inference.queue_activity import (
    QueueActivityIndex,
    find_give_up_times,
    replay_events,
)
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchEvent
from lockdoctor.core.interfaces import Clock, Cluster, StopRequest
from lockdoctor.core.locks.configured_kinds import Surroundings
from lockdoctor.core.locks.grouping import group_into_locks, queue_of, queue_of_key
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import (
    CONTENDED_KINDS,
    Hold,
    KeySnapshot,
    Kind,
    Lock,
    LockId,
    LockKey,
)
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.rules.session_rules import find_replaced_leases
from lockdoctor.errors import WrongClusterError
lazy from lockdoctor.scan.keys.key_watcher import KeyWatcher, OnKeyDeleted, is_after

MAX_EXAMPLE_KEYS = 1000
"""How many keys, and how many events, are enough to tell which clients use a prefix."""


class PrefixReader:
    """The keys under one prefix during a run: the first read, the watch events, the last read."""

    def __init__(
        self, prefix: bytes, first: KeySnapshot, policy: Policy, outside: Surroundings
    ) -> None:
        self.prefix = prefix
        self._policy = policy
        self._outside = outside
        self.first = first
        self.locks = group_into_locks(first.keys, prefix, policy, outside)
        """The locks that the keys formed at the first read."""
        self._latest_grouping: tuple[tuple[LockKey, ...], list[Lock]] = first.keys, self.locks
        """The watch's latest keys and the locks they form, cached because grouping is expensive."""
        self._last: KeySnapshot | None = None
        self._watch: KeyWatcher | None = None

    def set_later_keys(self, later_keys: frozenset[bytes]) -> None:
        """Set which keys may be waiting behind a key outside the prefix, and regroup if needed."""
        if later_keys == self._outside.later_keys:
            return
        self._outside = self._outside._replace(later_keys=later_keys)
        self.locks = group_into_locks(self.first.keys, self.prefix, self._policy, self._outside)
        self._latest_grouping = self.first.keys, self.locks

    def watch(self, cluster: Cluster, on_key_deleted: OnKeyDeleted, stop: StopRequest) -> None:
        """
        Start watching the prefix from the revision after the first read.

        Args:
            stop: Requested if a different cluster responds.
        """
        # `may_matter` filters out keys without a lease that can only be plain data.
        self._watch = KeyWatcher(
            cluster, self.prefix, self.first, self._policy.may_matter, on_key_deleted, stop
        )

    @property
    def has_gap(self) -> bool:
        """Whether the watch missed events."""
        return self._watch is not None and self._watch.has_gap

    @property
    def lacks_watch(self) -> bool:
        """Whether the run wants a watch, but its connection allows none."""
        return self._watch is not None and self._watch.is_unavailable

    @property
    def revision(self) -> int:
        """The revision up to which the state of the keys is known."""
        return self._watch.revision if self._watch else self.first.revision

    def hand_over(
        self, policy: Policy, on_key_deleted: OnKeyDeleted, stop: StopRequest
    ) -> PrefixReader | None:
        """
        Return a new reader that starts from this reader's last read and takes over its watch.

        Returns None if there is no watch, or the keys were not read a second time.
        """
        if self._watch is None or self._last is None:
            return None
        successor = PrefixReader(self.prefix, self._last, policy, self._outside)
        successor._watch, self._watch = self._watch, None
        successor._watch.hand_over(self._last, on_key_deleted, stop)
        return successor

    def add_checkpoint(self, checkpoint: KeySnapshot) -> None:
        """Pass a freshly read revision to the watch. The keys are current once it catches up."""
        if self._watch is not None:
            self._watch.add_checkpoint(checkpoint)

    async def read_again(self, cluster: Cluster, clock: Clock) -> None:
        """
        Read the watched keys again, and wait until the watch has caught up with that read.

        Raises:
            WrongClusterError: etcd's data was replaced: its revision went back, or a key has a
                different lease without having been written.
        """
        if self._watch is not None:
            # `may_matter` filters out keys without a lease that can only be plain data.
            last = await cluster.keys(self.prefix, self._policy.may_matter)
            if _is_data_replaced(self.first, last):
                raise WrongClusterError.for_replaced_data()
            self._last = last
            await self._watch.catch_up(last, clock)

    def require_same_cluster(self) -> None:
        """Raise WrongClusterError if the watch reached a different cluster."""
        if self._watch is not None:
            self._watch.require_same_cluster()

    @property
    def events(self) -> tuple[WatchEvent, ...]:
        """The watch events so far; after the last read, only those up to its revision."""
        if self._watch is None:
            return ()
        if self._last is None:
            return self._watch.events
        last_revision = self._last.revision
        return tuple(event for event in self._watch.events if not is_after(event, last_revision))

    def has_learned_nothing(self, is_sampled: Callable[[LeaseId], bool]) -> bool:
        """
        Return whether the run saw no hold go on, and none end in a known way.

        That is so if keys were only added, or left before their lease's first sample. Such a key
        may have been released, or may have expired.
        """
        missed = [key.key for key in self.list_deleted_keys() if not is_sampled(key.lease_id)]
        holders = {lock.keys[0].key for lock in self.locks if lock.kind in CONTENDED_KINDS}
        if self.has_gap or not holders.issubset(missed):
            return False
        deleted = (event.key for event in self.events if isinstance(event, KeyDeleted))
        written = (event.key for event in self.events if isinstance(event, KeyPut))
        return sorted(deleted) == sorted(missed) and all(
            key.create_revision > self.first.revision for key in written
        )

    @property
    def has_lock_at_last_read(self) -> bool:
        """Whether the second read found a lock, or the prefix's first registration."""
        kinds = CONTENDED_KINDS if self.locks else (*CONTENDED_KINDS, Kind.REGISTRATION)
        locks = self._group_into_locks(self._last.keys) if self._last else ()
        return any(lock.kind in kinds for lock in locks)

    @property
    def leases(self) -> set[LeaseId]:
        """The leases that had a key under the prefix at any time during the run."""
        written = (event.key for event in self.events if isinstance(event, KeyPut))
        return {key.lease_id for key in (*self.first.keys, *written)}

    @property
    def single_use_leases(self) -> set[LeaseId]:
        """The leases of clients that grant a new lease per attempt, judging by some of the keys."""
        written = (
            event.key for event in self.events[:MAX_EXAMPLE_KEYS] if isinstance(event, KeyPut)
        )
        keys, match_key = (
            (*self.first.keys[:MAX_EXAMPLE_KEYS], *written),
            self._policy.recipes.match_key,
        )
        return {key.lease_id for key in keys if match_key(key)[0].has_new_lease(key)}

    def still_has(self, key: LockKey) -> bool:
        """Return whether a key is under this prefix, and the watch has not seen it deleted."""
        return self._watch is not None and self._watch.has_hold(key.hold)

    def has_key_on(self, lease_id: LeaseId) -> bool:
        """Return whether a lease has a key under this prefix, as far as the watch has seen."""
        return self._watch is not None and self._watch.has_key_on(lease_id)

    def has_seen_lock(self) -> bool:
        """Return whether a lock or an election has had a key at any time during the run."""
        written = {event.key.key: event.key for event in self.events if isinstance(event, KeyPut)}
        new_locks = group_into_locks(
            list(written.values()), self.prefix, self._policy, self._outside
        )
        return any(lock.kind in CONTENDED_KINDS for lock in (*self.locks, *new_locks))

    @property
    def last_leases(self) -> set[LeaseId]:
        """The leases that had a key under the prefix at the last read."""
        return {key.lease_id for key in (self._last or self.first).keys}

    def list_deleted_keys(self) -> Iterator[LockKey]:
        """Yield the first read's leased keys that are gone, or are now on another lease."""
        if self._watch is not None and self._watch.revision > self.first.revision:
            leased = (key for key in self.first.keys if key.has_lease)
            yield from filterfalse(self._watch.is_attached, leased)

    def replay(self) -> QueueActivityIndex:
        """Return what the watch has seen in each queue so far."""
        return replay_events(self.locks, self.events, self.first.answered_at, self._policy.recipes)

    def find_abandoned_leases(self) -> Iterator[LeaseId]:
        """Yield the leases of waiters that gave up, and those whose key moved to another lease."""
        if any(isinstance(event, KeyDeleted) for event in self.events):
            yield from find_give_up_times(self.replay())
        yield from find_replaced_leases(self.first.keys, self.events)

    def count_holder_rewrites(self) -> dict[LockId, int]:
        """
        Return the number of rewrites of each lock whose holder has moved to a new lease.

        Some clients keep a lock by rewriting its key on a fresh lease instead of sending
        keepalives. Only holders from the first read count, and only if their key still exists.
        """
        rewritten: dict[bytes, LockKey] = {}
        for event in self.events:
            # etcd's version counts the writes to a key, and is 1 when the key is created.
            if isinstance(event, KeyPut) and event.key.version > 1:
                rewritten[event.key.key] = event.key
            elif isinstance(event, KeyDeleted):
                rewritten.pop(event.key, None)
        rewrites = {}
        for lock in self.locks if rewritten else ():
            original = lock.holder
            current = rewritten.get(original.key) if original and lock.kind is Kind.LOCK else None
            if (
                original
                and current
                and current.hold == original.hold
                and current.lease_id != original.lease_id
            ):
                rewrites[lock.id] = current.version - original.version
        return rewrites

    def find_moving_queues(self, now: float) -> Iterator[Lock]:
        """Yield the locks that now have waiters, or whose holder changed since the first read."""
        if self._watch is None:
            return
        if (keys := self._watch.snapshot(now).keys) is self.first.keys:
            yield from (lock for lock in self.locks if lock.waiters)
            return
        for lock in self._group_into_locks(keys):
            if lock.waiters or self.has_new_holder(lock):
                yield lock

    def has_new_holder(self, lock: Lock) -> bool:
        """Return whether a lock's holder acquired it, or changed its lease, during the scan."""
        if lock.holder is None:
            return False
        first_lease = self._first_leases.get(lock.holder.hold)
        has_moved = lock.kind in CONTENDED_KINDS and first_lease != lock.holder.lease_id
        return first_lease is None or has_moved

    @cached_property
    def _first_leases(self) -> dict[Hold, LeaseId]:
        return {lock.holder.hold: lock.holder.lease_id for lock in self.locks if lock.holder}

    def awaits_whole_hold(self) -> bool:
        """
        Return whether the scan should wait to see one hold from start to end.

        That is the case if all of these hold:
        - Keys were deleted during the run.
        - Locks with new names were acquired during the run.
        - None of the keys that were created during the run has been deleted yet.
        """
        events = self.events
        deleted = {event.key for event in events if isinstance(event, KeyDeleted)}
        puts = (event.key for event in events if isinstance(event, KeyPut)) if deleted else ()
        created = {key.key: key for key in puts if key.version == 1}  # 1 is a key's first write
        if not created or not deleted.isdisjoint(created):
            return False
        initial_queues = {queue_of(lock) for lock in self.locks}
        return any(
            queue_of_key(key, self._policy.recipes) not in initial_queues
            for key in created.values()
        )

    def awaits_next_hold(self, key: LockKey) -> bool:
        """
        Return whether the scan is still waiting for the end of a deleted key's next hold.

        This is True until the watch reports the first deletion. It is True again from when the key
        is recreated until it is deleted a second time.
        """
        deleted = [event.key for event in self.events if isinstance(event, KeyDeleted)].count(
            key.key
        )
        is_back = any(
            isinstance(event, KeyPut) and event.key.key == key.key for event in self.events
        )
        return not deleted or (deleted == 1 and is_back)

    def build_data(self, as_of: float | None = None) -> PrefixData:
        """
        Return what was read. Without a watch, the first read is also the last.

        Args:
            as_of: The current time, to take the final state of the keys from the watch rather than
                from a second read.
        """
        last = self._last if self._watch else self.first
        last_locks = None
        if self._watch is not None and as_of is not None:
            last = self._watch.snapshot(as_of)
            last_locks = self._group_into_locks(last.keys)
        return PrefixData(
            prefix=self.prefix,
            first=self.first,
            last=last,
            events=self.events,
            first_locks=self.locks,
            last_locks=last_locks,
            outside=self._outside,
        )

    def _group_into_locks(self, keys: tuple[LockKey, ...]) -> list[Lock]:
        """Group keys into locks, reusing the previous result if no key has changed."""
        # The watch returns the same tuple until a key changes, so identity is enough.
        if self._latest_grouping[0] is not keys:
            locks = group_into_locks(keys, self.prefix, self._policy, self._outside)
            self._latest_grouping = keys, locks
        return list(self._latest_grouping[1])

    async def close(self) -> None:
        """Stop watching."""
        if self._watch is not None:
            await self._watch.close()


def _is_data_replaced(first: KeySnapshot, last: KeySnapshot) -> bool:
    """Return whether two reads show different data sets, as after a restore or a rebuild."""
    # Moving a key to another lease is a write, so it would have changed the mod revision.
    leases = {(key.key, key.mod_revision): key.lease_id for key in first.keys}
    return last.revision < first.revision or any(
        leases.get((key.key, key.mod_revision), key.lease_id) != key.lease_id for key in last.keys
    )
