"""
Fetch the queues outside the prefixes in which the scanned holders have a key.

A worker holds /pay/orders, and waits on the same session for the leaked /stock/eu. A run that reads
only /pay/ must not free the worker's lock, any more than a run that reads both prefixes. Whether
such a wait counts is decided in core/rules/holder_waits.py.
"""

import dataclasses
from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from operator import attrgetter

from lockdoctor.core.analysis.across_runs.history_record import list_revision_times
from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.inference.ttl_resets import find_last_keys
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, NoSampleReason, hex_id
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.model.prior_runs import RevisionTime
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.holder_waits import TimedQueue
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.etcd.connection.errors import RevisionCompactedError
from lockdoctor.scan.keys.lock_chain import read_single_key
from lockdoctor.scan.request import ScanMode, ScanRequest

MAX_KEYS = 50
"""How many keys a run looks up, worst locks first, unless it may free those locks."""

MAX_KEYS_AHEAD = 256
"""How many of a queue's oldest keys are listed. They show who holds the lock."""


class OutsideQueues:
    """Reads each holder's lease, and each of its unscanned queues, once."""

    def __init__(self, cluster: Cluster, request: ScanRequest, data: ScanData) -> None:
        self.queues: list[TimedQueue] = []
        self.gaps: list[CoverageGap] = []
        """For a run that may write: the holders that this etcd user could not check."""
        self._cluster = cluster
        self._request = request
        self._data = data
        self._denied: set[LeaseId] = set()

    async def read(self, report: Report, limited: Collection[LeaseId] = ()) -> None:
        """
        Fill in `queues` and `gaps`.

        Args:
            limited: The leases of holds that this run may free, although they are no finding yet.

        Raises:
            ClusterError: A read failed for another reason than a missing permission.
        """
        may_write = self._request.may_write
        held = [lock for lock in report.lock_groups if lock.age and lock.lock.keys[0].has_lease]
        flagged = [lock.lock for lock in held if lock.leak and lock.has_finding]
        stuck = dict.fromkeys(lock.keys[0].lease_id for lock in flagged)
        # A worker needs its grace period even if its wait ends before its hold is a finding.
        others = (lock.lock.keys[0].lease_id for lock in held if lock.lock.kind is Kind.LOCK)
        names = {
            lease_id: find_last_keys(self._data.samples.get(lease_id, ()))
            for lease_id in stuck | dict.fromkeys(others)
        }
        if may_write:
            names |= await self._list_keys_again(stuck)
        members: dict[tuple[LockRecipe, bytes], list[LockKey]] = {}
        count = 0
        for lease_id, keys in names.items():
            for name in keys:
                may_free = may_write and (lease_id in stuck or lease_id in limited)
                has_room = count < MAX_KEYS or may_free
                if has_room and not name.startswith(report.prefixes):
                    key = LockKey(name, 0, 0, 0, lease_id)
                    if queue := self._find_queue(key):
                        members.setdefault(queue, []).append(key)
                        count += 1
        for (recipe, lock_name), own in members.items():
            prefix = recipe.queue_prefix(lock_name)
            is_healthy = len(own) == 1 and own[0].lease_id not in stuck
            try:
                if not (is_healthy and await self._never_waited(prefix, own[0].key)):
                    await self._read_queue(recipe, prefix, own)
            except AccessDeniedError:  # the other queues may be readable
                self._denied.update(key.lease_id for key in own)
        if may_write and (denied := self._denied.intersection(stuck)):
            gap = CoverageGap(
                what=Part.HOLDER_WAITS,
                count=len(denied),
                why=CoverageGapReason.WAITS_HIDDEN,
                locks=tuple(lock.name for lock in flagged if lock.keys[0].lease_id in denied),
            )
            self.gaps.append(gap)

    async def _never_waited(self, prefix: bytes, name: bytes) -> bool:
        """Return whether a key was alone under a prefix when it was created; False if unknown."""
        # To sort a range, etcd loads every value in it, even with keys_only. The holder of the
        # mutex /catalog may have written 50 MB to /catalog/items/, but none before it locked.
        for key in await read_single_key(self._cluster, name):
            with suppress(RevisionCompactedError):
                return await self._cluster.count_keys(prefix, revision=key.create_revision) == 1
        return False

    async def _list_keys_again(self, leases: Iterable[LeaseId]) -> dict[LeaseId, tuple[bytes, ...]]:
        """Return the current keys of the leases that may have joined a queue since a sample."""

        def is_outdated(lease_id: LeaseId) -> bool:
            last = self._data.samples.get(lease_id, (None,))[-1]
            has_keys = isinstance(last, LeaseSample) and last.attached_keys is not None
            return not has_keys or self._request.mode is ScanMode.REVOKE

        names = {}
        async for sample in self._cluster.read_leases(filter(is_outdated, leases), with_keys=True):
            match sample:
                case FailedSample(reason=NoSampleReason.DENIED) | LeaseSample(attached_keys=None):
                    self._denied.add(sample.lease_id)
                case FailedSample():
                    raise ClusterError(
                        f"Could not list the keys of lease {hex_id(sample.lease_id)}"
                    )
                case _:
                    names[sample.lease_id] = find_last_keys([sample])
        return names

    def _find_queue(self, key: LockKey) -> tuple[LockRecipe, bytes] | None:
        """Return the recipe and lock name of a key that may be in a queue, without its value."""
        recipes = self._request.policy.recipes
        for recipe in recipes.user_defined:
            # Unlike the built-in queues of locks, the user's may require a certain value.
            if recipe.has_queue and recipe.match.split(key.key):
                return recipe, dataclasses.replace(recipe, conditions=()).lock_name(key) or b""
        recipe, name = recipes.match_key(key)
        return (recipe, name) if recipe.has_queue else None

    async def _read_queue(self, recipe: LockRecipe, prefix: bytes, own: list[LockKey]) -> None:
        """Add a lock to `queues` if any of the holders' `own` keys is among its waiters."""
        # The mutex /catalog shares its prefix with the data in /catalog/items/, so list only names.
        listed = await self._cluster.oldest_keys(prefix, 0, MAX_KEYS_AHEAD, keys_only=True)
        names = {key.key for key in own}
        if not (listed and listed.keys) or names == {listed.keys[0].key}:
            return  # no key is ahead
        # Read the first member too. Its value tells an election from a mutex, and etcd 3.7 lists
        # keys without their leases.
        ahead = (key for key in listed.keys if recipe.match.split(key.key))
        first = [key.key for key in sorted(ahead, key=recipe.queue_revision)[:1]]
        known: list[LockKey] = []
        for name in sorted(names.union(first)):
            known += await read_single_key(self._cluster, name)
        for lock in self._group(prefix, listed.keys, known):
            sessions = [key.lease_id for key in lock.waiters if key.key in names]
            if sessions and lock.kind is Kind.LOCK:
                now, policy = listed.asked_at, self._request.policy
                held_s = _measure_age_s(await self._list_times_held(prefix, lock, known), now)
                waited_s = {
                    key.key: _measure_age_s(self._list_times_since(key), now)
                    for key in lock.waiters
                }
                limit_s = policy.thresholds_for(policy.name_for_hold(lock)).configured_limit_s
                pending_s = limit_s if limit_s and held_s < limit_s else None
                self.queues.append(TimedQueue(lock, held_s, waited_s, sessions, pending_s))

    def _group(self, prefix: bytes, listed: Iterable[LockKey], known: list[LockKey]) -> list[Lock]:
        """Group the listed keys into locks, together with those that were read with their value."""
        keys = {key.hold: key for key in (*listed, *known)}
        return group_into_locks(list(keys.values()), prefix, self._request.policy)

    @cached_property
    def _times(self) -> list[RevisionTime]:
        """The first known time of each revision that a run has read, oldest first."""
        data = self._data
        times = [*data.prior_runs.latest_revision_times, *list_revision_times(data.prefixes)]
        times.sort(key=attrgetter("revision", "answered_at"), reverse=True)
        return list({timed.revision: timed for timed in times}.values())[::-1]

    def _list_times_since(self, key: LockKey) -> list[RevisionTime]:
        """Return the times at which a key is known to have existed. etcd itself stores no times."""
        index = bisect_left(self._times, key.create_revision, key=attrgetter("revision"))
        return self._times[index:]

    async def _list_times_held(
        self, prefix: bytes, lock: Lock, known: list[LockKey]
    ) -> list[RevisionTime]:
        """Return the times at which the holder already held the lock, rather than waited for it."""
        holder = lock.keys[0]
        times = self._list_times_since(holder)
        # A binary search. Most holders never waited for long, so it tries the oldest time first.
        low, middle, high = 0, 0, len(times)
        while low < high:
            revision = times[middle].revision
            then = await self._cluster.oldest_keys(prefix, revision, MAX_KEYS_AHEAD, keys_only=True)
            # If that revision was compacted, assume the longer hold, which protects the waiter.
            locks = self._group(prefix, then.keys, known) if then else [lock]
            if any(key.hold == holder.hold for old in locks for key in old.waiters):
                low = middle + 1
            else:
                high = middle
            middle = (low + high) // 2
        return times[low:]


def _measure_age_s(times: Sequence[RevisionTime], now: float) -> float:
    return now - times[0].answered_at if times else 0.0
