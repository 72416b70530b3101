"""Work out how long the keys under a prefix have existed, waited, and held their locks."""

import math
from bisect import bisect_left
from collections import defaultdict
from functools import cached_property

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.inference.holds import (
    HoldAge,
    HoldTimes,
    WriteRate,
    hold_age_bounds,
    min_key_age_s,
    was_seen_waiting,
)
from lockdoctor.core.inference.queue_activity import HoldStart, QueueActivityIndex, WatchedEnd
from lockdoctor.core.locks.hand_made import possible_queue_of
from lockdoctor.core.locks.locks import Hold, Lock, LockId, LockKey, Seniority
from lockdoctor.core.locks.recipes.pattern import looks_like_lease_id

MAX_NEW_HOLD_AGE_S = 300.0
"""
How long a hold that began during the run counts as new.

A new hold can be evidence that the lock is changing hands. After this time, it is classified by its
age like any other hold.
"""


class HoldAgeCalculator:
    """Derives the ages of holds under one prefix from its snapshots, its watch and earlier runs."""

    def __init__(self, data: ScanData, prefix: PrefixData, activity: QueueActivityIndex) -> None:
        self.data = data
        self.prefix = prefix
        self.activity = activity
        self.first_locks, self.last_locks = data.locks[prefix.prefix]
        self._first_by_id: dict[LockId, Lock] = {}
        if self.last_locks is not self.first_locks:
            self._first_by_id = {lock.id: lock for lock in self.first_locks}

    @cached_property
    def _first_keys_by_hold(self) -> dict[Hold, LockKey]:
        """The keys of the first snapshot, by hold."""
        return {key.hold: key for key in self.prefix.first.keys}

    @cached_property
    def _ends_by_possible_queue(self) -> dict[bytes, list[WatchedEnd]]:
        ends: dict[bytes, list[WatchedEnd]] = defaultdict(list)
        for queue, activity in self.activity.active.items():
            ends[possible_queue_of(queue.name)] += activity.ended
        return ends

    @cached_property
    def _revision_times(self) -> list[tuple[int, float]]:
        # Those around a key's creation may all be from runs that scanned other prefixes.
        times = *self.data.prior_runs.revision_times, *self.data.prior_runs.latest_revision_times
        return sorted((time.revision, time.answered_at) for time in times)

    def find_holder_at_start(self, lock: Lock) -> LockKey | None:
        """Return the holder's key as of the first snapshot; None if it was not the holder then."""
        if self.last_locks is self.first_locks:  # the keys were read only once
            return lock.holder
        first_lock = self._first_by_id.get(lock.id)
        if first_lock is None or first_lock.holder is None or lock.holder is None:
            return None
        if first_lock.seniority is Seniority.LATER and lock.seniority is Seniority.OLDEST:
            return None
        owners = (first_lock.holder, *first_lock.sharers)
        return next((key for key in owners if key.hold == lock.holder.hold), None)

    def was_rewritten(self, lock: Lock) -> bool:
        """Return whether the holder's key was rewritten since an earlier run first saw it."""
        key, prior_runs = lock.holder, self.data.prior_runs
        # Version 1 means that the key has not been written since its creation.
        if key is None or key.version == 1:
            return False
        sightings = prior_runs.holds.get(key.hold)
        if sightings is None:
            return False
        # If a run saw the key while the cluster's revision was still below the key's
        # `mod_revision`, the key's last write came later, so it was a rewrite.
        index = bisect_left(self._revision_times, (key.mod_revision,))
        return index > 0 and self._revision_times[index - 1][1] >= sightings.first_answered_at

    def is_new(self, lock: Lock) -> bool:
        """Return whether the hold began during the run, less than MAX_NEW_HOLD_AGE_S ago."""
        if self.find_holder_at_start(lock) is not None:  # the hold predates the run
            return False
        began = self._find_beginning(lock.holder, lock) if lock.holder else None
        # If the watch missed the beginning, the hold counts as new.
        return began is None or self.prefix.latest.asked_at - began.seen_at < MAX_NEW_HOLD_AGE_S

    def existed_at(self, key: LockKey, lock: Lock, at: float) -> bool:
        """Return whether a key is known to have existed at a given time, on its current lease."""
        if key.version == 1 and key.hold in (joined_at := self.activity.for_lock(lock).joined_at):
            return joined_at[key.hold] <= at
        first_key = self._first_keys_by_hold.get(key.hold)
        sightings = self.data.prior_runs.holds.get(key.hold)
        if first_key is None or first_key.lease_id != key.lease_id:
            return False
        return self.prefix.first.answered_at <= at or (
            sightings is not None and sightings.first_answered_at <= at
        )

    def compute_age(self, lock: Lock) -> HoldAge | None:
        """Return the bounds and estimates for the age of a lock's hold; None without a holder."""
        if lock.holder is None:
            return None
        held_throughout = self.find_holder_at_start(lock) is not None
        times = self._collect_times(lock.holder, lock, held_throughout=held_throughout)
        prior_runs = self.data.prior_runs
        at_least_s, at_most_s = hold_age_bounds(times, prior_runs)
        if was_seen_waiting(lock.holder.hold, prior_runs):
            # The key is older than the hold, so estimates from its creation would be too high.
            return HoldAge(at_least_s=at_least_s, at_most_s=at_most_s)
        # Some recipes store the client's own timestamp in the key or its value.
        written_at = self.data.policy.recipes.definition_of(lock.recipe).written_at(lock.holder)
        return HoldAge(
            at_least_s=at_least_s,
            at_most_s=at_most_s,
            # Only an estimate: the revisions since the key's creation, divided by the write rate.
            estimated_s=self.write_rate.age_s(lock.holder.create_revision),
            claimed_s=self.data.ended_at - written_at if written_at is not None else None,
        )

    def measure_key_age_s(self, key: LockKey, lock: Lock) -> float:
        """Return a lower bound on a key's age; 0 if the key is new and the watch missed it."""
        # The keys were read twice, and this one was created in between.
        if self.last_locks is not self.first_locks and key.hold not in self._first_keys_by_hold:
            created_at = self.activity.for_lock(lock).joined_at.get(key.hold)
            return 0.0 if created_at is None else max(0.0, self.prefix.latest.asked_at - created_at)
        # The key was in the first snapshot. Only its existence matters here, not whether it was the
        # holder.
        times = self._collect_times(key, lock, held_throughout=True)
        return min_key_age_s(times, self.data.prior_runs)

    @cached_property
    def write_rate(self) -> WriteRate:
        """The cluster's write rate between the first snapshot and the last."""
        first, last = self.prefix.first, self.prefix.latest
        return WriteRate(
            end_revision=last.revision,
            revision_count=last.revision - first.revision,
            over_s=last.answered_at - first.answered_at,
        )

    def _collect_times(self, key: LockKey, lock: Lock, *, held_throughout: bool) -> HoldTimes:
        """Collect this run's observations of a hold, from which its age is bounded."""
        first, last = self.prefix.first, self.prefix.latest
        began = self._find_beginning(key, lock)
        began_at = began.seen_at if began else None
        # A foreign key has no events in the queue that it blocks, but it is older than the waiters.
        # Not in `revoke`, where a script would then also end a self-deadlock that has just formed.
        if lock.foreign_holder and key is lock.holder and self.data.is_monitor:
            began_at = min(self.activity.for_lock(lock).joined_at.values(), default=began_at)
        return HoldTimes(
            hold=key.hold,
            first_asked_at=first.asked_at,
            first_answered_at=first.answered_at,
            last_asked_at=last.asked_at,
            last_answered_at=last.answered_at,
            held_throughout=held_throughout,
            can_wait=self.can_have_waited(key, lock),
            was_elsewhere=not held_throughout and self._was_in_other_lock(key, lock),
            began_at=began_at,
            # Watch events arrive with a delay, so the hold began between this time and `began_at`.
            began_after=self.data.find_last_time_before(began.revision) if began else -math.inf,
        )

    def _was_in_other_lock(self, key: LockKey, lock: Lock) -> bool:
        """Return whether the first snapshot contained the key, but as part of another lock."""
        return lock.id not in self._first_by_id and key.hold in self._first_keys_by_hold

    def _find_beginning(self, key: LockKey, lock: Lock) -> HoldStart | None:
        """Return when and at which revision the hold began, if the watch saw that."""
        # This hand-made key may be part of a queue, and it became the oldest key during the run. If
        # so, its hold began when the last older key was deleted. This does not apply to a key that
        # was the oldest from the start: any older keys in its directory belong to another queue.
        if lock.seniority is Seniority.OLDEST and self.find_holder_at_start(lock) is None:
            # The watch may have missed the deletion of the last older key.
            if self.activity.idle.has_gap:
                return None
            handovers = (
                HoldStart(end.seen_at, end.revision)
                for end in self._ends_by_possible_queue.get(possible_queue_of(lock.name), ())
                if end.key.create_revision < key.create_revision < end.revision
            )
            if last := max(handovers, key=lambda start: start.revision, default=None):
                return last
        began = self.activity.for_lock(lock).began
        return began.get(key.hold) if began else None

    def can_have_waited(self, key: LockKey, lock: Lock) -> bool:
        """
        Return whether a key may have waited in a queue, and so be older than its hold.

        Two kinds of key may have waited:

        - Any key that ends in a lease ID, whatever its recipe. It may have been behind keys that
          are now gone.
        - The oldest of several hand-made keys that may form a queue.

        For the newer keys of such a hand-made queue, the result is False. They are not known to
        hold the lock, so the age reported for them is simply the age of the key.
        """
        if lock.seniority is not Seniority.NONE:
            return lock.seniority is Seniority.OLDEST
        return lock.has_queue or looks_like_lease_id(key.key.rpartition(b"/")[2], "hex")
