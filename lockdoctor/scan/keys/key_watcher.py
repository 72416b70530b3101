"""Watch the keys of one prefix while a scan samples their leases."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterable

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.watch_events import (
    KeyDeleted,
    KeyPut,
    WatchEvent,
    WatchGap,
    WatchProgress,
)
from lockdoctor.core.interfaces import Clock, Cluster, StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, KeySnapshot, LockKey
from lockdoctor.core.locks.plain_keys import MayMatter
from lockdoctor.errors import ClusterError, WrongClusterError

CATCH_UP_TIMEOUT_S = 2.0
"""How long to wait for the watch to catch up with a later read of the keys."""

MAX_DATA_DIRECTORIES = 1000
"""The maximum number of directories in which the watcher keeps the first new plain-data key."""

type OnKeyDeleted = Callable[[LockKey], None]
"""Called with a leased key once it is deleted, or has moved to another lease."""


class KeyWatcher:
    """Watches a prefix starting from a snapshot, collecting events and keeping the keys current."""

    def __init__(
        self,
        cluster: Cluster,
        prefix: bytes,
        snapshot: KeySnapshot,
        may_matter: MayMatter,
        on_key_deleted: OnKeyDeleted,
        stop: StopRequest,
    ) -> None:
        """
        Start the watch.

        Args:
            may_matter: Returns whether a key without a lease could be a lock. If it could not, its
                events are dropped.
            stop: Used to end the run immediately if a different cluster responds.
        """
        self.has_gap = False
        """Whether events were missed: the keys are then unknown until they are read again."""
        self.is_unavailable = False
        """Whether this connection allows no watch, so that starting another would not help."""
        self._may_matter = may_matter
        self._wrong_cluster_error: WrongClusterError | None = None
        self._reset(snapshot, on_key_deleted, stop)
        self._task = asyncio.ensure_future(self._run(cluster, prefix, snapshot.revision + 1))

    def _reset(
        self,
        snapshot: KeySnapshot,
        on_key_deleted: OnKeyDeleted,
        stop: StopRequest,
    ) -> None:
        """Forget all events, and take the snapshot as the current state of the keys."""
        self._events: list[WatchEvent] = []
        self.revision = snapshot.revision
        """The revision up to which all events are known."""
        self._on_key_deleted = on_key_deleted
        self._stop = stop
        self._first = snapshot
        self._read_revision = snapshot.revision
        """The revision of the latest read. Reads are linearizable, so it never goes back."""
        self._checkpoint: KeySnapshot | None = None
        """A read of the cluster's revision that the watch has not caught up with yet."""
        self._asked_at = snapshot.asked_at
        """Every current key either existed at this time, or was seen to be created later."""
        self._keys = {key.key: key for key in snapshot.keys}
        self._sorted: tuple[LockKey, ...] | None = snapshot.keys
        """The keys in sorted order, or None if one has changed since they were sorted."""
        self._key_counts = Counter(key.lease_id for key in snapshot.keys)
        """The number of keys on each lease."""
        self._data_directories: set[bytes] = set()
        """The directories in which a new plain-data key has been kept; later ones are dropped."""

    def hand_over(
        self,
        snapshot: KeySnapshot,
        on_key_deleted: OnKeyDeleted,
        stop: StopRequest,
    ) -> None:
        """Reset for the next run, which starts from `snapshot`, and keep only the later events."""
        later_events = [event for event in self._events if is_after(event, snapshot.revision)]
        self._reset(snapshot, on_key_deleted, stop)
        for event in later_events:
            self._apply(event)
        if self.is_unavailable:
            self._note_gap(snapshot.answered_at, CoverageGapReason.LOGIN_THROUGH_PROXY)

    @property
    def events(self) -> tuple[WatchEvent, ...]:
        """The events so far."""
        return tuple(self._events)

    def has_key_on(self, lease_id: LeaseId) -> bool:
        """Return whether a lease has a key under the prefix, after all events so far."""
        return lease_id in self._key_counts

    def is_attached(self, key: LockKey) -> bool:
        """Return whether a key still exists with the same create revision and lease."""
        return self.has_hold(key.hold) and self._keys[key.key].lease_id == key.lease_id

    def has_hold(self, hold: Hold) -> bool:
        """Return whether a hold's key still exists with the same create revision."""
        current = self._keys.get(hold.key)
        return current is not None and current.hold == hold

    def add_checkpoint(self, checkpoint: KeySnapshot) -> None:
        """
        Record a freshly read revision: the keys are current once the watch has reached it.

        Raises:
            WrongClusterError: The revision is lower than that of an earlier read.
        """
        # Compare with the previous read, not with the watch's revision. The watch may already have
        # delivered events that are newer than the checkpoint.
        if checkpoint.revision < self._read_revision:
            raise WrongClusterError.for_replaced_data()
        self._read_revision = checkpoint.revision
        # Do not replace a pending checkpoint. On a busy cluster, a lagging watch might never catch
        # up with a target that keeps moving.
        self._checkpoint = self._checkpoint or checkpoint

    def snapshot(self, now: float) -> KeySnapshot:
        """Return the keys after all events so far. The tuple is reused until a key changes."""
        # Once the watch reaches the checkpoint, the keys are current as of that request.
        if self._checkpoint and self.revision >= self._checkpoint.revision:
            self._asked_at, self._checkpoint = self._checkpoint.asked_at, None
        if self._sorted is None:  # a key has changed since the last sort
            self._sorted = tuple(key for _, key in sorted(self._keys.items()))
        return replace(
            self._first,
            asked_at=self._asked_at,
            answered_at=now,
            revision=self.revision,
            keys=self._sorted,
        )

    async def catch_up(self, last: KeySnapshot, clock: Clock) -> None:
        """Wait until the watch has delivered all events up to a read; record a gap on timeout."""
        give_up_at = clock.now() + CATCH_UP_TIMEOUT_S
        while not (self._task.done() or self._has_caught_up(last)):
            if clock.now() > give_up_at:
                self._note_gap(clock.now(), CoverageGapReason.WATCH_FELL_BEHIND)
                return
            await clock.sleep(0.02)

    def _has_caught_up(self, last: KeySnapshot) -> bool:
        """
        Return whether applying the events so far gives the same keys as a later read.

        Comparing revisions is not enough. Behind a proxy, another member may have reported the
        revision while an event was still in flight.
        """
        if self.revision < last.revision:
            return False
        # Keys that changed again after the read are expected to differ from it.
        changed_since = {
            event.key.key if isinstance(event, KeyPut) else event.key
            for event in self._events
            if isinstance(event, KeyPut | KeyDeleted) and event.revision > last.revision
        }
        # After a gap the keys may never match, so stop waiting. Otherwise compare the name and mod
        # revision of each leased key.
        return self.has_gap or _leased_versions(
            self._keys.values(), changed_since
        ) == _leased_versions(last.keys, changed_since)

    def require_same_cluster(self) -> None:
        """Raise WrongClusterError if the watch reached a different cluster."""
        if self._wrong_cluster_error is not None:
            raise self._wrong_cluster_error

    async def close(self) -> None:
        """Stop watching."""
        self._task.cancel()
        await asyncio.wait({self._task})

    async def _run(self, cluster: Cluster, prefix: bytes, revision: int) -> None:
        """Apply events from `revision` on, until the task is canceled or the watch fails."""
        last_seen_at = 0.0
        try:
            async for event in cluster.watch(prefix, revision):
                last_seen_at = event.seen_at
                self._apply(event)
        except ClusterError as error:
            # The gap begins at the last event that arrived.
            self._note_gap(last_seen_at, str(error))
        except WrongClusterError as error:
            self._wrong_cluster_error = error
            self._stop.request(str(error))

    def _note_gap(self, seen_at: float, why: CoverageGapReason | str) -> None:
        self._apply(WatchGap(seen_at=seen_at, why=why))

    def _apply(self, event: WatchEvent) -> None:
        """Record one event, and update the revision and the keys."""
        if isinstance(event, WatchGap):
            self.has_gap = True
            self.is_unavailable = event.why is CoverageGapReason.LOGIN_THROUGH_PROXY
        else:
            self.revision = max(self.revision, event.revision)
        if self._is_plain_data(event):
            # No verdict needs this key, so record only the watch's progress. More events with the
            # same revision may follow, so only the previous revision is known to be complete.
            event = WatchProgress(seen_at=event.seen_at, revision=self.revision - 1)
        if isinstance(event, WatchProgress) and self._events:
            self._drop_older_progress()
        self._events.append(event)
        if isinstance(event, KeyPut):
            self._put(event.key)
        elif isinstance(event, KeyDeleted):
            self._delete(event.key)

    def _drop_older_progress(self) -> None:
        """Drop the last event if it is a progress event, since a newer one is about to follow."""
        if isinstance(self._events[-1], WatchProgress):
            self._events.pop()

    def _is_plain_data(self, event: WatchEvent) -> bool:
        """
        Return whether an event concerns plain data: a key without a lease that cannot be a lock.

        No verdict needs such keys. The exception is the first new one in each directory, which can
        block a queue, because Go's Mutex waits for all older keys under its name.
        """
        if isinstance(event, KeyPut):
            key = event.key
            # `may_matter` uses the name to decide whether a key without a lease could be a lock.
            if key.has_lease or key.key in self._keys or self._may_matter(key.key):
                return False
            # Version 1 is a newly created key; a higher one is a rewrite.
            return key.version > 1 or not self._is_first_in_directory(key.key)
        # A deleted key that is not in `_keys` was dropped as plain data before.
        return isinstance(event, KeyDeleted) and event.key not in self._keys

    def _is_first_in_directory(self, key: bytes) -> bool:
        """
        Return whether this is the first new plain-data key in its directory, and remember that.

        Once MAX_DATA_DIRECTORIES are remembered the answer is always False, which bounds memory.
        """
        seen, directory = self._data_directories, key.rpartition(b"/")[0]
        if directory in seen or len(seen) >= MAX_DATA_DIRECTORIES:
            return False
        seen.add(directory)
        return True

    def _put(self, key: LockKey) -> None:
        """Add or replace a key, and update the number of keys on its new and previous leases."""
        previous = self._keys.get(key.key)
        self._sorted = None  # `snapshot` has to sort the keys again
        self._keys[key.key] = key
        if previous is None or previous.lease_id != key.lease_id:
            self._key_counts[key.lease_id] += 1
            if previous is not None:
                self._detach_key(previous)

    def _delete(self, key: bytes) -> None:
        """Remove a key if it is known, and decrement its lease's key count."""
        previous = self._keys.pop(key, None)
        if previous is not None:
            self._sorted = None  # `snapshot` has to sort the keys again
            self._detach_key(previous)

    def _detach_key(self, key: LockKey) -> None:
        """Decrement the key count of a key's lease, and call `on_key_deleted`."""
        self._key_counts[key.lease_id] -= 1
        if not self._key_counts[key.lease_id]:
            del self._key_counts[key.lease_id]
        if key.has_lease:
            self._on_key_deleted(key)


def is_after(event: WatchEvent, revision: int) -> bool:
    """Return whether an event changed a key after a revision."""
    return isinstance(event, KeyPut | KeyDeleted) and event.revision > revision


def _leased_versions(
    keys: Iterable[LockKey], excluded: Collection[bytes]
) -> set[tuple[bytes, int]]:
    """Return the key and mod revision of each leased key that is not excluded."""
    return {
        (key.key, key.mod_revision) for key in keys if key.has_lease and key.key not in excluded
    }
