"""Find since when the keys of a prefix exist, and hold or wait for their locks."""

from __future__ import annotations

import math
from bisect import bisect_left
from functools import cached_property

from lockdoctor.analysis.scan_data import PrefixData, ScanData
from lockdoctor.inference.holds import (
    HoldAge,
    HoldTimes,
    WriteRate,
    hold_age_bounds,
    stood_at_least_s,
    was_seen_waiting,
)
from lockdoctor.inference.queue_activity import (
    Beginning,
    QueueActivityIndex,
)
from lockdoctor.locks.locks import Hold, Lock, LockId, LockKey
from lockdoctor.locks.recipes.pattern import may_be_lost_lease

NEW_FOR_S = 300.0
"""
A hold that began while the lock was watched is judged by its age after this time, in seconds. Until
then it shows that the lock changes hands.
"""


class SeenHolds:
    """The keys of one prefix, by its readings, its watch and earlier runs."""

    def __init__(self, data: ScanData, prefix: PrefixData, activity: QueueActivityIndex) -> None:
        self.data = data
        self.prefix = prefix
        self.activity = activity
        self.first, self.last = data.locks[prefix.prefix]
        self._first_by_id: dict[LockId, Lock] = {}
        if self.last is not self.first:
            self._first_by_id = {lock.id: lock for lock in self.first}

    @cached_property
    def _first_holds(self) -> dict[Hold, LockKey]:
        """Return the keys at the beginning, by their holds."""
        return {key.hold: key for key in self.prefix.first.keys}

    def held_before(self, lock: Lock) -> LockKey | None:
        """Return the holder's key in the first snapshot, if it held the lock already."""
        if self.last is self.first:
            return lock.holder
        before = self._first_by_id.get(lock.id)
        if before is None or before.holder is None or lock.holder is None:
            return None
        holding = (before.holder, *before.sharers)
        return next((key for key in holding if key.hold == lock.holder.hold), None)

    def is_written_again(self, lock: Lock) -> bool:
        """Return whether the holder's key was written again since a run first saw it."""
        key, known = lock.holder, self.data.prior_runs
        if key is None or key.version == 1 or (past := known.holds.get(key.hold)) is None:
            return False
        return any(
            mark.answered_at >= past.first_answered_at and mark.revision < key.mod_revision
            for mark in known.marks
        )

    def is_new(self, lock: Lock) -> bool:
        """Return whether the hold began during the run, less than NEW_FOR_S ago."""
        if self.held_before(lock) is not None:
            return False
        began = self._began(lock.holder, lock) if lock.holder else None
        return began is None or self.prefix.end.asked_at - began.seen_at < NEW_FOR_S

    def existed_at(self, key: LockKey, moment: float) -> bool:
        """Return whether the key existed at a moment, on the lease that it has now."""
        before = self._first_holds.get(key.hold)
        past = self.data.prior_runs.holds.get(key.hold)
        if before is None or before.lease_id != key.lease_id:
            return False
        return self.prefix.first.answered_at <= moment or (
            past is not None and past.first_answered_at <= moment
        )

    def age(self, lock: Lock) -> HoldAge | None:
        """Return how long the holder has held the lock; None without a holder."""
        if lock.holder is None:
            return None
        held_throughout = self.held_before(lock) is not None
        times = self._times(lock.holder, lock, held_throughout=held_throughout)
        past = self.data.prior_runs
        at_least_s, at_most_s = hold_age_bounds(times, past)
        if was_seen_waiting(lock.holder.hold, past):  # the key is older
            return HoldAge(at_least_s=at_least_s, at_most_s=at_most_s, stood_at_least_s=at_least_s)
        written_at = self.data.policy.recipes.of(lock.recipe).written_at(lock.holder)
        stood_s = (
            stood_at_least_s(times, past) if held_throughout else self.seen_s(lock.holder, lock)
        )
        return HoldAge(
            at_least_s=at_least_s,
            at_most_s=at_most_s,
            stood_at_least_s=stood_s,
            about_s=self.write_rate.age_s(lock.holder.create_revision),
            claimed_s=self.data.ended_at - written_at if written_at is not None else None,
        )

    def seen_s(self, key: LockKey, lock: Lock) -> float:
        """Return how long a key was seen; 0 if it came meanwhile and no watch saw that."""
        if self.last is not self.first and key.hold not in self._first_holds:
            came_at = self.activity.of(lock).came_at.get(key.hold)
            return 0.0 if came_at is None else max(0.0, self.prefix.end.asked_at - came_at)
        times = self._times(key, lock, held_throughout=True)
        return stood_at_least_s(times, self.data.prior_runs)

    def in_place_s(self, key: LockKey, lock: Lock) -> float:
        """Return how long a key was seen in its place; 0 if it came or moved up meanwhile."""
        if key is lock.holder and self.held_before(lock) is None:
            began = self._began(key, lock)
            return max(0.0, self.prefix.end.asked_at - began.seen_at) if began else 0.0
        return self.seen_s(key, lock)

    @cached_property
    def write_rate(self) -> WriteRate:
        """Return the writes between the first reading of the keys and the last."""
        first, last = self.prefix.first, self.prefix.end
        return WriteRate(
            now=last.revision,
            written=last.revision - first.revision,
            over_s=last.answered_at - first.answered_at,
        )

    def _times(self, key: LockKey, lock: Lock, *, held_throughout: bool) -> HoldTimes:
        first, last = self.prefix.first, self.prefix.end
        began = self._began(key, lock)
        return HoldTimes(
            hold=key.hold,
            first_asked_at=first.asked_at,
            first_answered_at=first.answered_at,
            last_asked_at=last.asked_at,
            last_answered_at=last.answered_at,
            held_throughout=held_throughout,
            can_wait=self.can_have_waited(key, lock),
            was_elsewhere=not held_throughout and self._was_elsewhere(key, lock),
            began_at=began.seen_at if began else None,
            began_after=self._marked_before(began.revision) if began else -math.inf,
        )

    def _was_elsewhere(self, key: LockKey, lock: Lock) -> bool:
        return lock.id not in self._first_by_id and key.hold in self._first_holds

    def _began(self, key: LockKey, lock: Lock) -> Beginning | None:
        """Return how the hold was seen to begin, if it was."""
        began = self.activity.of(lock).began
        return began.get(key.hold) if began else None

    def _marked_before(self, revision: int) -> float:
        """Return the last moment at which the cluster had not reached a revision."""
        marks = self.data.marks
        at = bisect_left(marks, revision, key=lambda mark: mark.revision)
        return marks[at - 1].asked_at if at else -math.inf

    def can_have_waited(self, key: LockKey, lock: Lock) -> bool:
        """
        Return whether a key might be older than its hold.

        One that ends in a lease's ID might have waited with others, which are gone.
        """
        if self.data.policy.recipes.of(lock.recipe).can_wait:
            return True
        return may_be_lost_lease(key.key.rpartition(b"/")[2], "hex")
