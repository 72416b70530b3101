"""Choose which leases a run samples, and for how many renewals, as the keys come and go."""

import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import filterfalse, islice

from msgspec.structs import replace

from lockdoctor.core.analysis.context_builder import count_needed_renewals
from lockdoctor.core.evidence.coverage import Stage
from lockdoctor.core.inference.holds import find_aging_since
from lockdoctor.core.interfaces import Clock, StopRequest
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, Sample
from lockdoctor.core.locks.locks import (
    CONTENDED_KINDS,
    Kind,
    Lock,
    LockKey,
    Renewal,
)
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.leases.lease_sampler import LeaseSampler
from lockdoctor.scan.leases.next_holders import (
    MAX_STAYING_KEYS,
    NextHolders,
    StayingHolders,
    find_keys_near_deadline,
    may_have_expired,
)
from lockdoctor.scan.request import ScanRequest

MAX_FOLLOWED_WAITERS = 3
"""How many waiters of each lock to sample for a keepalive. Finding one live waiter is enough."""


class LeaseChooser:
    """Translates locks and their keys into requests to the sampler, which knows only leases."""

    def __init__(
        self,
        sampler: LeaseSampler,
        readers: Sequence[PrefixReader],
        request: ScanRequest,
        clock: Clock,
        stop: StopRequest,
    ) -> None:
        """
        Start with no tracked leases.

        Args:
            readers: The collector's list of readers. It is still empty, and is filled in later.
        """
        self._sampler = sampler
        self._readers = readers
        self._request = request
        self._clock = clock
        self._stop = stop
        self._next_holders = NextHolders()
        self._staying_holders = StayingHolders(request.max_charted_holders)
        # One sample of a keyless lease is usually enough. If the caller needs a verdict on each
        # keyless lease, make the sampler wait until each is renewed.
        sampler.decides_sessions |= request.decides_all_sessions or bool(request.leases)

    def choose(self, needs_renewals: Callable[[Lock], bool]) -> None:
        """
        Track the leases of all locks, and the keyless leases that the user named.

        Args:
            needs_renewals: Returns whether proof of renewals matters for a lock.
        """
        self._stop.stage = Stage.CHOOSE_LEASES
        self.track_scanned_locks(needs_renewals)
        for lease_id in self._request.leases:
            self._sampler.track_session(lease_id)

    def track_scanned_locks(
        self, needs_renewals: Callable[[Lock], bool], *, wait: bool = False
    ) -> None:
        """Track the leases of the first read's locks, then catch up with the watch."""
        self.track(self.scanned_locks(), needs_renewals, wait=wait)
        # A watch that was handed over may already have seen some of these keys deleted. Report
        # those deletions now, or the leases would stay tracked as locks and would not be counted as
        # keyless.
        for reader in self._readers:
            for key in reader.list_deleted_keys():
                self.on_key_deleted(key)

    def track(
        self, locks: Iterable[Lock], needs_renewals: Callable[[Lock], bool], *, wait: bool = False
    ) -> None:
        """
        Tell the sampler about the leases of these locks, and choose whose TTL history to show.

        A holder's lease is sampled until its renewals are proven. Other leases are sampled once,
        unless the request asks for the whole queue.

        Args:
            needs_renewals: Returns whether proof of renewals matters for a lock.
            wait: Make the scan wait for these leases, even though sampling has begun.
        """
        chartable: list[Lock] = []
        policy, samples_waiters = self._request.policy, self._request.mode.is_detailed
        for lock in locks:
            # The number of renewals that decide the lease. With 0, it gets a single sample.
            renewal_count = count_needed_renewals(lock, policy.thresholds_for(lock.name))
            for key in lock.keys:
                if key.has_lease:
                    needs_proof = samples_waiters or (key is lock.holder and needs_renewals(lock))
                    self._sampler.track(key, renewal_count if needs_proof else 0, wait=wait)
                    if needs_proof and renewal_count and key is lock.holder:
                        chartable.append(lock)
        # The same order as the table: locks before elections, the most waiters, then the oldest.
        on_screen = heapq.nsmallest(
            self._request.max_charted_holders if self._request.shows_ttl_history else 0,
            chartable,
            key=lambda lock: (
                lock.kind is not Kind.LOCK,
                -len(lock.waiters),
                lock.keys[0].create_revision,
            ),
        )
        # A lock's first key is its holder.
        self._sampler.chart([lock.keys[0].lease_id for lock in on_screen])

    def chart_more(self, locks: Sequence[Lock]) -> None:
        """Also record the TTL history of these locks' holders, since the table may show them."""
        if locks and self._request.shows_ttl_history:
            leases = (lock.keys[0].lease_id for lock in locks)
            self._sampler.chart_more(leases, self._request.max_charted_holders)

    def track_waiters(self, locks: Iterable[Lock]) -> list[Lock]:
        """
        Sample the first waiters of each lock until they send a keepalive. The run does not wait.

        Returns:
            Copies of the locks that list only those waiters.
        """
        followed = []
        for lock in locks:
            if lock.waiters and lock.kind in CONTENDED_KINDS and lock.renewal is Renewal.USUAL:
                keys = (key for key in lock.waiters if key.has_lease)
                waiters = tuple(islice(filterfalse(self.has_left, keys), MAX_FOLLOWED_WAITERS))
                for key in waiters:
                    self._sampler.track(key, 1)
                followed.append(replace(lock, waiters=waiters))
        return followed

    def has_left(self, key: LockKey) -> bool:
        """Return whether a key that the run has tracked is gone, or is no longer sampled."""
        is_gone = not any(reader.still_has(key) for reader in self._readers)
        return is_gone or self._sampler.has_lost_keys(key.lease_id)

    def ignore_renewals_before_hold(
        self, samples: Mapping[LeaseId, Sequence[Sample]], prior_runs: PriorRuns
    ) -> None:
        """Count a holder's renewals only from the time it was first seen holding the lock."""
        # A holder also renews its lease while it waits, and that proves nothing about the hold.
        now = self._clock.now()
        for lock in self.scanned_locks() if samples else ():
            holder = lock.holder
            stored = samples.get(holder.lease_id) if holder else None
            if holder and stored:
                # If no earlier run saw the key as the holder, this is `now`.
                held_since = find_aging_since(lock, prior_runs, now)
                if stored[0].asked_at < held_since:
                    self._sampler.count_from(holder.lease_id, held_since)

    def on_key_deleted(self, key: LockKey) -> None:
        """
        Handle the deletion of a key, as reported by the watch of any prefix.

        A lease belongs to a session, not to a prefix. A session that releases /stock/9 may have
        leaked /orders/17, so its lease is sampled for the keys that it still has under any prefix.

        Without such keys, the lease may be a leaked session. It is still sampled if the run looks
        for leaked sessions and etcd lets it list leases.

        If the lease may have expired, the deletion does not show that the lock is healthy. The scan
        then also waits for the next holder's renewals (`wait=True`), and shows that holder's TTL
        history in place of the old holder's.
        """
        lease_id = key.lease_id
        if any(reader.has_key_on(lease_id) for reader in self._readers):
            self._sampler.untrack(key)
            return
        now, samples = self._clock.now(), self._sampler.samples.get(lease_id, ())
        if self._follows_sessions:
            self._sampler.track_session(lease_id, just_lost_key=True)
        else:
            # An unlock just after a late keepalive looks like an expiry, unless the lease lives on.
            is_in_doubt = bool(samples) and may_have_expired(samples, now)
            self._sampler.stop_tracking(lease_id, samples_once_more=is_in_doubt)
        # The watch reports deletions during every step, but the next holder can be sampled only
        # during the sampling step.
        is_sampling = self._stop.stage is Stage.READ_LEASES and now < self._sampler.window_ends_at
        if is_sampling:
            for lock in self._next_holders.find_after_expiry(lease_id, samples, self._readers, now):
                holder, thresholds = lock.keys[0], self._request.policy.thresholds_for(lock.name)
                self._sampler.track(holder, count_needed_renewals(lock, thresholds), wait=True)
                # Renewals that the new holder sent while it was still waiting prove nothing about
                # its hold.
                self._sampler.count_from(holder.lease_id, now)
                self._sampler.replace_charted(lease_id, holder.lease_id)

    def sample_moving_queues(self, now: float) -> None:
        """
        Sample the leases of locks that have waiters or a new holder. The run does not wait.

        The samples distinguish a release from an expiry later, and show whether a new holder that
        stays is kept alive.
        """
        acquired: list[Lock] = []
        moving: list[Lock] = []
        for reader in self._readers:
            locks = list(reader.find_moving_queues(now))
            moving += locks
            acquired += filter(reader.has_new_holder, locks)
        for key in find_keys_near_deadline(moving, self._sampler.samples, now):
            self._sampler.sample_once(key)
        # An unattended `revoke` does not look for more leaks than it was started for.
        if self._request.awaits_stuck_holds:
            self._follow_new_holders(acquired, now)

    def _follow_new_holders(self, acquired: Iterable[Lock], now: float) -> None:
        holders = [
            lock.holder
            for lock in acquired
            if lock.kind in CONTENDED_KINDS and lock.holder and lock.holder.has_lease
            if lock.holder.lease_id not in self._sampler.unread
        ]
        self._staying_holders.update(holders, now)
        due = self._staying_holders.find_due(self._sampler.samples, now)
        for key in islice(due, MAX_STAYING_KEYS):
            self._sampler.follow(key)

    async def sample_lost_in_gap(self) -> None:
        """Sample the leases that lost their keys during a gap in a watch. They may be leaked."""
        # The watch missed these deletions, so only the second read of the keys reveals them.
        lost = {lease for reader in self._readers if reader.has_gap for lease in reader.leases}
        if lost and self._follows_sessions and not self._stop.reason:
            lost.difference_update(*(reader.last_leases for reader in self._readers))
            lost.difference_update(self._sampler.unread, [NO_LEASE])
            await self._sampler.sample_as_sessions(set(filterfalse(self._sampler.is_session, lost)))

    @property
    def _follows_sessions(self) -> bool:
        """Whether the run looks for keyless leases, and etcd lets it list them."""
        return self._request.scans_sessions and self._sampler.lists.denied is None

    def scanned_locks(self) -> Iterator[Lock]:
        """Return the locks from the first read, except those configured as ignored."""
        locks = (*reader.locks for reader in self._readers)
        return (lock for lock in locks if lock.kind is not Kind.IGNORE)
