"""Choose the holders to sample after their predecessor's lease has expired."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from lockdoctor.inference.deadlines import deadline, is_usable
from lockdoctor.locks.leases import LeaseId, LeaseSample, Sample
from lockdoctor.locks.locks import Kind, Lock, LockId
from lockdoctor.scan.prefix_reader import PrefixReader

MAX_HOLDERS = 4
"""How many successive holders of one lock are enough to show how its queue moves."""

MAX_LOCKS = 100
"""The maximum number of locks whose next holders one run samples."""

EARLY_S = 1.0
"""How long before its deadline a lease may appear to expire, in seconds."""


class NextHolders:
    """
    Finds the successors of holders that expired.

    An expiry is not a release, so it does not show that a lock is healthy. The next holder may be
    dead as well, or may leak the lock again.
    """

    def __init__(self) -> None:
        self._successions: Counter[LockId] = Counter()
        self._lock_of: dict[LeaseId, tuple[PrefixReader, LockId]] = {}

    def after(
        self,
        lease_id: LeaseId,
        samples: Sequence[Sample],
        prefixes: Sequence[PrefixReader],
        now: float,
    ) -> Iterator[Lock]:
        """Yield the lock that this lease held, if it may have expired and has a successor."""
        if not _may_have_expired(samples, now):
            return
        if not self._lock_of:
            for reader in prefixes:
                for lock in (lock for lock in reader.locks if lock.kind is Kind.LOCK):
                    self._lock_of.update((key.lease_id, (reader, lock.id)) for key in lock.keys)
        if lease_id not in self._lock_of:
            return
        reader, lock_id = self._lock_of[lease_id]
        is_over_budget = lock_id not in self._successions and len(self._successions) >= MAX_LOCKS
        if is_over_budget or self._successions[lock_id] >= MAX_HOLDERS:
            return
        self._successions[lock_id] += 1
        for lock in reader.data(now).last_locks or ():
            if lock.id == lock_id and lock.holder and lock.holder.has_lease:
                self._lock_of[lock.holder.lease_id] = reader, lock_id
                yield lock


def _may_have_expired(samples: Sequence[Sample], now: float) -> bool:
    """Return whether a lease's last known deadline has passed, or it ended before any sample."""
    usable = [item for item in samples if isinstance(item, LeaseSample) and is_usable(item)]
    return not usable or deadline(usable[-1]).earliest - EARLY_S <= now
