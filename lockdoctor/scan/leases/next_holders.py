"""Choose the holders to sample after a lock has changed hands."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice

from lockdoctor.core.inference.deadlines import infer_deadline, is_usable
from lockdoctor.core.inference.sample_schedule import next_sample_at
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, Kind, Lock, LockId, LockKey
from lockdoctor.core.rules.lock_context import MIN_YOUNG_S
from lockdoctor.scan.keys.prefix_reader import PrefixReader

MAX_HOLDERS = 4
"""How many successive holders of one lock are enough to show how its queue moves."""

MAX_LOCKS = 100
"""The maximum number of locks whose next holders one run samples."""

EXPIRY_SLACK_S = 1.0
"""A lease that ends up to this long before its deadline may still have expired."""

MAX_MOVING_KEYS = 100
"""The maximum number of keys to sample per round (about 1s) for locks that may change hands."""

MAX_STAYING_KEYS = 10
"""The maximum number of new holders to sample per round for their keepalives, oldest first."""

MAX_CHARTED_STAYING_KEYS = 5
"""How many of those are sampled in every round, so that the table can show their TTL history."""

MAX_MOVING_UNKNOWN_KEYS = 10
"""The maximum number of new keys of unknown kind to sample per round, to detect short holds."""


def find_keys_near_deadline(
    locks: Sequence[Lock], samples: Mapping[LeaseId, Sequence[Sample]], now: float
) -> Iterator[LockKey]:
    """
    Return the keys to sample now, so that a later release can be distinguished from an expiry.

    `Session.Close` deletes a key and its lease together, just as an expiry does. Only a recent
    sample shows that the lease still had time left. So for locks with waiters or a new holder, this
    returns the keys whose leases have no sample, or are near their last known deadline.
    """
    keys = (key for lock in locks if lock.kind in CONTENDED_KINDS for key in lock.keys)
    due = (
        key
        for key in keys
        if key.has_lease and may_have_expired(samples.get(key.lease_id, ()), now)
    )
    unknown = (
        lock.holder
        for lock in locks
        if lock.holder and lock.holder.lease_id not in samples
        if may_be_unnamed_lock(lock, lock.holder)
    )
    return chain(islice(due, MAX_MOVING_KEYS), islice(unknown, MAX_MOVING_UNKNOWN_KEYS))


class StayingHolders:
    """
    Finds the holders that acquired a lock during the scan, and have kept it.

    A busy lock can get stuck at any time. Its earlier releases show that it is healthy only while
    the new hold is young. After that, the verdict depends on the new holder's keepalives.
    """

    def __init__(self, max_charted: int) -> None:
        self._max_charted = min(max_charted, MAX_CHARTED_STAYING_KEYS)
        self._seen_at: dict[Hold, float] = {}
        """When each new holder was first seen holding its lock."""
        self._staying: list[LockKey] = []
        """The new holders that have kept their lock for MIN_YOUNG_S, oldest first."""

    def update(self, holders: Sequence[LockKey], now: float) -> None:
        """Record the current new holders, and forget those that have left."""
        keys = {key.hold: key for key in holders}
        self._seen_at = {hold: self._seen_at.get(hold, now) for hold in keys}
        staying = (hold for hold, at in self._seen_at.items() if now - at >= MIN_YOUNG_S)
        self._staying = [keys[hold] for hold in sorted(staying, key=self._seen_at.__getitem__)]

    def find_due(
        self, samples: Mapping[LeaseId, Sequence[Sample]], now: float
    ) -> Iterator[LockKey]:
        """Yield the holders to sample now: the oldest few, and those whose keepalive is due."""
        for rank, key in enumerate(self._staying):
            taken = samples.get(key.lease_id)
            due_at = next_sample_at(taken[-1:], 1) if taken else now
            if due_at is None:  # the lease is gone
                continue
            if due_at <= now or rank < self._max_charted:
                yield key


class NextHolders:
    """
    Finds the successors of holders that expired.

    An expiry is not a release, so it does not show that a lock is healthy. The next holder may be
    dead as well, or may leak the lock again.
    """

    def __init__(self) -> None:
        self._successor_counts: Counter[LockId] = Counter()
        self._lock_by_lease: dict[LeaseId, tuple[PrefixReader, LockId]] = {}

    def find_after_expiry(
        self,
        lease_id: LeaseId,
        samples: Sequence[Sample],
        prefixes: Sequence[PrefixReader],
        now: float,
    ) -> Iterator[Lock]:
        """
        Yield the lock of a lease that just lost its key, if the next holder should be sampled.

        That is the case if all of these hold:
        - The lease may have expired.
        - The lock now has a holder with a lease.
        - Neither MAX_LOCKS nor MAX_HOLDERS has been reached.
        """
        if not may_have_expired(samples, now):
            return
        if not self._lock_by_lease:
            # Index the locks by lease only when first needed: most runs see no expiry.
            for reader in prefixes:
                for lock in (lock for lock in reader.locks if lock.kind is Kind.LOCK):
                    self._lock_by_lease.update(
                        (key.lease_id, (reader, lock.id)) for key in lock.keys
                    )
        if lease_id not in self._lock_by_lease:
            return
        reader, lock_id = self._lock_by_lease[lease_id]
        is_over_budget = (
            lock_id not in self._successor_counts and len(self._successor_counts) >= MAX_LOCKS
        )
        if is_over_budget or self._successor_counts[lock_id] >= MAX_HOLDERS:
            return
        self._successor_counts[lock_id] += 1
        # With `as_of`, `last_locks` is the current state of the locks, taken from the watch.
        for lock in reader.build_data(as_of=now).last_locks or ():
            if lock.id == lock_id and lock.holder and lock.holder.has_lease:
                # Index the successor too, in case its lease also expires.
                self._lock_by_lease[lock.holder.lease_id] = reader, lock_id
                yield lock


def may_have_expired(samples: Sequence[Sample], now: float) -> bool:
    """Return whether a lease is near or past its last known deadline, or has no usable sample."""
    usable = [sample for sample in samples if isinstance(sample, LeaseSample) and is_usable(sample)]
    return not usable or infer_deadline(usable[-1]).earliest - EXPIRY_SLACK_S <= now
