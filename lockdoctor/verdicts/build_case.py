"""Builds the case of one lock from everything that the run gathered."""

from __future__ import annotations

import math
from bisect import bisect_left
from functools import cached_property

from msgspec.structs import replace

from lockdoctor.evidence.held import FreedBefore
from lockdoctor.evidence.inference.deadlines import CONFIRM_AFTER_S, gone_since
from lockdoctor.evidence.inference.holds import (
    HoldAge,
    HoldTimes,
    WriteRate,
    end_of_hold,
    hold_age_bounds,
    stood_at_least_s,
    was_seen_waiting,
)
from lockdoctor.evidence.inference.lookup_schedule import is_overdue, needed_window_s
from lockdoctor.evidence.inference.queues import (
    Beginning,
    EndedHold,
    QueueActivity,
    QueueActivityIndex,
)
from lockdoctor.evidence.keys import LeasesLeftBehind
from lockdoctor.locks.leases import NO_LEASE, LeaseId, NoReading
from lockdoctor.locks.locks import Hold, Kind, Lock, LockId, LockKey, Renewal
from lockdoctor.locks.policy import Thresholds
from lockdoctor.locks.recipes.grouping import QueueId, queue_of
from lockdoctor.locks.recipes.pattern import may_be_lost_lease
from lockdoctor.verdicts.lock_case import Dangling, LockCase, WatchedEnd
from lockdoctor.verdicts.lock_rules import BY_DESIGN, CONVINCING_RENEWALS
from lockdoctor.verdicts.scan_facts import PrefixFacts, ScanFacts
from lockdoctor.verdicts.session_rules import ended_openers, is_renewed

# Find since when the keys of a prefix exist, and hold or wait for their locks.


NEW_FOR_S = 300.0
"""
A hold that began while the lock was watched is judged by its age after this time, in seconds. Until
then it shows that the lock changes hands.
"""


class SeenHolds:
    """The keys of one prefix, by its readings, its watch and earlier runs."""

    def __init__(self, facts: ScanFacts, prefix: PrefixFacts, activity: QueueActivityIndex) -> None:
        self.facts = facts
        self.prefix = prefix
        self.activity = activity
        self.first, self.last = facts.locks[prefix.prefix]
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
        key, known = lock.holder, self.facts.known_past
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
        past = self.facts.known_past.holds.get(key.hold)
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
        past = self.facts.known_past
        at_least_s, at_most_s = hold_age_bounds(times, past)
        if was_seen_waiting(lock.holder.hold, past):  # the key is older
            return HoldAge(at_least_s=at_least_s, at_most_s=at_most_s, stood_at_least_s=at_least_s)
        written_at = self.facts.policy.recipes.of(lock.recipe).written_at(lock.holder)
        stood_s = (
            stood_at_least_s(times, past) if held_throughout else self.seen_s(lock.holder, lock)
        )
        return HoldAge(
            at_least_s=at_least_s,
            at_most_s=at_most_s,
            stood_at_least_s=stood_s,
            about_s=self.write_rate.age_s(lock.holder.create_revision),
            claimed_s=self.facts.ended_at - written_at if written_at is not None else None,
        )

    def seen_s(self, key: LockKey, lock: Lock) -> float:
        """Return how long a key was seen; 0 if it came meanwhile and no watch saw that."""
        if self.last is not self.first and key.hold not in self._first_holds:
            came_at = self.activity.of(lock).came_at.get(key.hold)
            return 0.0 if came_at is None else max(0.0, self.prefix.end.asked_at - came_at)
        times = self._times(key, lock, held_throughout=True)
        return stood_at_least_s(times, self.facts.known_past)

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
        marks = self.facts.marks
        at = bisect_left(marks, revision, key=lambda mark: mark.revision)
        return marks[at - 1].asked_at if at else -math.inf

    def can_have_waited(self, key: LockKey, lock: Lock) -> bool:
        """
        Return whether a key might be older than its hold.

        One that ends in a lease's ID might have waited with others, which are gone.
        """
        if self.facts.policy.recipes.of(lock.recipe).can_wait:
            return True
        return may_be_lost_lease(key.key.rpartition(b"/")[2], "hex")


# Builds the case of one lock from everything that the run gathered.


def needed_renewals(lock: Lock, thresholds: Thresholds) -> int:
    """
    Return the number of renewals that settle the question about a lock's lease.

    Where a limit is stated, the age of the hold decides, and one renewal is enough; the same is
    true for keys that are kept by design. No run waits for clients that renew after hours.
    """
    if lock.renewal is not Renewal.USUAL:
        return 0
    if lock.kind is not Kind.LOCK or thresholds.stated_limit_s is not None:
        return 1
    return CONVINCING_RENEWALS


class LockCaseBuilder:
    """Builds the cases of the locks of one prefix, from its first and last reading."""

    def __init__(self, facts: ScanFacts, prefix: PrefixFacts, activity: QueueActivityIndex) -> None:
        self.facts = facts
        self.prefix = prefix
        self.activity = activity
        self.holds = SeenHolds(facts, prefix, activity)

    @cached_property
    def gave_up_in(self) -> dict[LeaseId, set[QueueId]]:
        """Return the queues that each lease was seen to leave without the lock."""
        left: dict[LeaseId, set[QueueId]] = {}
        for queue, activity in self.activity.moved.items():
            for lease in activity.gave_up_at:
                left.setdefault(lease, set()).add(queue)
        return left

    def case(self, lock: Lock, *, is_released: bool) -> LockCase:
        """Return everything that the run gathered on one lock."""
        thresholds = self._thresholds(lock)
        lease_id = lock.holder.lease_id if lock.holder else NO_LEASE
        age = None if is_released else self.holds.age(lock)
        trace = self.facts.traces.get(lease_id)
        activity = self.activity.of(lock)
        ended = ended_openers([lease_id], self.facts.openers)
        last, needed = trace.last if trace else None, needed_renewals(lock, thresholds)
        record = self.facts.known_past.records.get(lock.id)
        return LockCase(
            lock=lock,
            thresholds=thresholds,
            trace=trace,
            age=age,
            renewals_of_hold=(
                trace.renewals_since(self.prefix.end.asked_at - age.at_least_s)
                if trace and age
                else 0
            ),
            activity=activity,
            ended=tuple(map(self._end, activity.ended)),
            usual=self.facts.known_past.usual.get(lock.id),
            record=record,
            history_s=self.prefix.end.asked_at - record.since_at if record else 0.0,
            kept_out_s=self._kept_out_s(lock, age, activity),
            freed_before=self._freed_before(lock, age),
            earlier=None if is_released else self.facts.earlier.get(lock.id),
            page=(page := self.facts.pages.get(thresholds.progress_url or "")),
            stalled_s=(
                self.facts.page_stalled_s(page)
                if page
                else self.facts.stalled_s.get(thresholds.progress or b"", 0.0)
            ),
            waited_s=tuple(self.holds.seen_s(waiter, lock) for waiter in lock.waiters),
            waiters_unrenewed_s=self._waiters_unrenewed_s(lock),
            rewrites=self._rewrites(lock),
            is_written_again=lock.kind in BY_DESIGN and self.holds.is_written_again(lock),
            dangling=None if is_released else self._dangling(lock),
            unclosed=self._unclosed(activity),
            gave_up_elsewhere=self._gave_up_elsewhere(lock),
            is_released=is_released,
            left_behind=self._left_behind(lock),
            watched_s=self.prefix.end.answered_at - self.prefix.first.asked_at,
            is_new_hold=not is_released and self.holds.is_new(lock),
            unread=self._unread(lease_id),
            opener_ended=next(ended, None),
            was_cut_short=self.facts.interrupted is not None,
            needed_window_s=needed_window_s(last, needed) if last else 0.0,
        )

    def _freed_before(self, lock: Lock, age: HoldAge | None) -> FreedBefore | None:
        """Return when lockdoctor freed the lock, if no run saw the present holder own it before."""
        freed_at = self.facts.known_past.freed.get(lock.id)
        if freed_at is None or age is None or freed_at > self.prefix.end.asked_at - age.at_least_s:
            return None
        is_session = lock.holder and lock.holder.has_lease  # a restored key has no lease
        return FreedBefore(freed_at) if is_session else None

    def _kept_out_s(self, lock: Lock, age: HoldAge | None, activity: QueueActivity) -> float:
        """
        Return the minimum time since others first wanted the lock during this hold, in seconds.

        This time also runs while no key waits: between two runs, attempts come and give up.
        """
        if age is None or lock.holder is None:
            return 0.0
        now, held_s = self.prefix.end.asked_at, age.at_least_s
        wanted_s = [min(self.holds.seen_s(waiter, lock), held_s) for waiter in lock.waiters[:1]]
        # An attempt that gave up before wanted the lock during another hold.
        wanted_s += [now - at for at in activity.gave_up_at.values() if now - at <= held_s]
        if (before := self.facts.known_past.kept_out.get(lock.holder.hold)) is not None:
            wanted_s.append(min(now - before, held_s))
        return max([0.0, *wanted_s])

    def _thresholds(self, lock: Lock) -> Thresholds:
        """
        Return the limits of a lock.

        A TTL that is long by design has a limit only if one is stated. A key from outside the queue
        may be held as long as its own lock may.
        """
        limits = self.facts.policy.thresholds_for(lock.name)
        if lock.renewal is not Renewal.USUAL and not self.facts.policy.limits_ttl(lock.name):
            limits = replace(limits, max_ttl_s=math.inf)
        if not lock.foreign_holder or lock.holder is None:
            return limits
        own = self.facts.policy.thresholds_for(lock.holder.key)
        return replace(limits, max_hold_s=own.max_hold_s, critical_hold_s=own.critical_hold_s)

    def _unread(self, lease_id: LeaseId) -> NoReading | str | None:
        """Return why a lease could not be read; hidden keys matter only for sessions."""
        why = self.facts.unread.get(lease_id)
        return None if why is NoReading.KEYS_HIDDEN else why

    def _end(self, ended: EndedHold) -> WatchedEnd:
        trace = self.facts.traces.get(ended.key.lease_id)
        return WatchedEnd(ended, end_of_hold(ended, trace), trace)

    def _rewrites(self, lock: Lock) -> int:
        """Return how often the holder's key was written again, if its lease changed."""
        before = self.holds.held_before(lock)
        if before is None or lock.holder is None or before.lease_id == lock.holder.lease_id:
            return 0
        return lock.holder.version - before.version

    def _left_behind(self, lock: Lock) -> LeasesLeftBehind | None:
        """Return the unrenewed leases without keys, if the holder's key gets new leases."""
        before, times = self.holds.held_before(lock), self._rewrites(lock)
        trace = self.facts.traces.get(before.lease_id) if before and times else None
        if trace is None or trace.granted_ttl_s is None:
            return None
        others = map(self.facts.traces.get, self.facts.sessions.keyless)
        alike = sum(
            other is not None and not other.renewals and other.granted_ttl_s == trace.granted_ttl_s
            for other in others
        )
        watched_s = self.prefix.end.answered_at - self.prefix.first.asked_at
        return LeasesLeftBehind(times, watched_s, trace.granted_ttl_s, alike)

    def _dangling(self, lock: Lock) -> Dangling | None:
        """Return the first key that was read after its lease had been found gone, or None."""
        read_at = self.prefix.end.asked_at
        for key in lock.keys:
            trace = self.facts.traces.get(key.lease_id)
            since = gone_since(trace.readings) if trace and trace.is_gone else None
            if (
                since is not None
                and read_at - since >= CONFIRM_AFTER_S
                and self.holds.existed_at(key, since)
            ):
                return Dangling(key, read_at - since)
        return None

    def _unclosed(self, activity: QueueActivity) -> int:
        """Count the sessions that gave up on the lock and are renewed without keys."""
        traces = ((self.facts.traces.get(lease), at) for lease, at in activity.gave_up_at.items())
        return sum(
            trace is not None
            and trace.renewals_since(at) > 0
            and is_renewed(trace)
            and trace.last is not None
            and trace.last.attached_keys == ()
            for trace, at in traces
        )

    def _gave_up_elsewhere(self, lock: Lock) -> bool:
        """Return whether the holder's own session was seen to give up on another lock."""
        queues = self.gave_up_in.get(lock.holder.lease_id) if lock.holder else None
        return bool(queues) and queues != {queue_of(lock)}

    def _waiters_unrenewed_s(self, lock: Lock) -> float | None:
        """Return how long no waiter was renewed, if all are overdue."""
        shortest_s: float | None = None
        for waiter in lock.waiters:
            trace = self.facts.traces.get(waiter.lease_id)
            if trace is None or trace.is_gone or not is_overdue(trace):
                return None
            shortest_s = min(shortest_s or trace.unrenewed_for_s, trace.unrenewed_for_s)
        return shortest_s
