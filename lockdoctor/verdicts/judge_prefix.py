"""Judge the locks of one prefix by everything that the run gathered."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain

from msgspec.structs import replace

from lockdoctor.evidence.inference.deadlines import is_late
from lockdoctor.evidence.inference.lookup_schedule import is_overdue, needed_window_s
from lockdoctor.evidence.inference.queues import GapReason, WatchGap, gave_up_at, replay
from lockdoctor.evidence.inference.renewals import RenewalTrace
from lockdoctor.evidence.past import NO_PAST, Past
from lockdoctor.evidence.unseen import Part, Unseen, UnseenReason
from lockdoctor.evidence.verdicts import Severity, Verdict, VerdictKind
from lockdoctor.locks.leases import NO_LEASE, LeaseId, LeaseReading, Reading
from lockdoctor.locks.locks import Hold, Kind, Lock, LockId, Renewal
from lockdoctor.locks.recipes.data import data_beside, is_plain
from lockdoctor.locks.recipes.grouping import queue_of, released_lock
from lockdoctor.verdicts import lease_rules, lock_rules
from lockdoctor.verdicts.build_case import LockCaseBuilder, needed_renewals
from lockdoctor.verdicts.findings import LockReport
from lockdoctor.verdicts.lease_rules import renewed_late
from lockdoctor.verdicts.lock_case import LockCase, Rule
from lockdoctor.verdicts.scan_facts import PrefixFacts, ScanFacts
from lockdoctor.verdicts.session_rules import of_lease, renewed, replaced_at

# Judge one lock with one small rule per verdict; diagnose() applies them all.


STATE_RULES: tuple[Rule, ...] = (
    lock_rules.eternal_lock,
    lock_rules.eternal_registration,
    lease_rules.dangling_holder,
    lease_rules.overdue,
    lock_rules.leaked_lock,
    lease_rules.reset_by_elections,
    lock_rules.likely_leak,
    lease_rules.slow_by_design,
    lock_rules.expiring,
    lock_rules.healthy,
    lock_rules.suspected_leak,
    lock_rules.undetermined,
)
"""Exactly one of them names the state: the first that applies, and the last always does."""

OTHER_RULES = (
    lease_rules.lost_lock,
    lock_rules.same_candidate,
    lock_rules.stalled_holder,
    lock_rules.blocked_queue,
    lock_rules.eternal_waiter,
    lease_rules.dangling_waiter,
    lease_rules.late_renewal,
    lease_rules.long_ttl,
    lease_rules.leases_left_behind,
    lease_rules.shared_lease,
)
"""Other problems, whatever the state."""


REPLACING = frozenset(
    {VerdictKind.LOST_LOCK, VerdictKind.SELF_DEADLOCK, VerdictKind.STALLED_HOLDER}
)
"""Verdicts beside which a state without a finding is not reported."""


def diagnose(case: LockCase) -> tuple[Verdict, ...]:
    """
    Return the verdicts on one lock, the worst first.

    A lock that was lost, or whose holder makes no progress, is not healthy beside that.
    """
    state = next(verdict for rule in STATE_RULES if (verdict := rule(case)))
    others = [verdict for rule in OTHER_RULES if (verdict := rule(case, state))]
    if state.severity is Severity.OK and any(v.kind in REPLACING for v in others):
        return tuple(sorted(others, key=lambda verdict: -verdict.severity))
    return tuple(sorted([state, *others], key=lambda verdict: -verdict.severity))


# Find the locks that differ in their names only: a few are judged, and the others counted.
#
# Nearly all locks of a large cluster have one key, on a lease of its own, and nothing happens to
# them. Their likeness has all else that a rule reads of them. So a rule that reads something new
# needs it here, too; tests/verdicts/test_alike.py compares with judging each lock.
#
# Measured by `make bench`.


MIN_TOOK_S, MAX_TOOK_S = 2e-5, 0.099
"""Between these, the time that a single look-up took changes no evidence: it is rounded."""


def alike_groups(locks: Iterable[Lock], cases: LockCaseBuilder) -> Iterator[list[Lock]]:
    """Yield each of the present locks once, with those that get the same verdicts, in order."""
    by_hold = _by_hold(locks, cases)
    yield from ([lock] for lock in by_hold.pop(None, ()))
    for same in by_hold.values():
        by_lease = _by_lease(same, cases)
        yield from ([lock] for lock in by_lease.pop(None, ()))
        yield from by_lease.values()


def _by_hold(locks: Iterable[Lock], cases: LockCaseBuilder) -> dict[Hashable, list[Lock]]:
    """Group locks by recipe, limits, age and past; those under None are like no other."""
    facts, holds, activity = cases.facts, cases.holds, cases.activity
    policy, past = facts.policy, facts.known_past
    queues = (lock for _, last in facts.locks.values() for lock in last if lock.waiters)
    leases = {key.lease_id for lock in queues for key in lock.keys}
    leases.update(cases.gave_up_in, facts.unread, facts.openers)
    names = {name for name, _ in (*activity.moved, *facts.earlier, *past.freed)}
    names.update(loss.lock.name for loss in past.losses)
    revisions = [mark.revision for mark in past.marks]
    found: dict[Hashable, list[Lock]] = defaultdict(list)
    for lock in locks:
        key, rules = lock.holder, policy.recipes.of(lock.recipe)
        if (
            key is None
            or key.version > 1
            or key.lease_id in leases
            or lock.name in names
            or lock.sharers
            or lock.renewal is not Renewal.USUAL
            or holds.held_before(lock) != key
            or rules.written_at(key) is not None
        ):
            found[None].append(lock)
            continue
        likeness = (
            lock.layout,
            lock.recipe,
            id(lock.kind),  # an enumeration is slow to hash
            id(lock.basis),
            lock.queue_is_whole,
            id(policy.rule_for(lock.name)),
            rules.can_wait or holds.can_have_waited(key, lock),
            bisect_left(revisions, key.create_revision),
            past is NO_PAST or _past(lock.id, key.hold, past),
        )
        found[likeness].append(lock)
    return found


def _past(lock: LockId, hold: Hold, past: Past) -> Hashable:
    return (
        past.holds.get(hold),
        past.kept_out.get(hold),
        past.usual.get(lock),
        past.records.get(lock),
    )


def _by_lease(locks: list[Lock], cases: LockCaseBuilder) -> dict[Hashable, list[Lock]]:
    """Group locks with alike holds by what the readings of their leases prove."""
    facts, age = cases.facts, cases.holds.age(locks[0])
    held_since = cases.prefix.end.asked_at - (age.at_least_s if age else 0.0)
    needed = needed_renewals(locks[0], facts.policy.thresholds_for(locks[0].name))
    found: dict[Hashable, list[Lock]] = defaultdict(list)
    by_reading: dict[Hashable, list[Lock]] = {}
    for lock in locks:
        lease_id = lock.holder.lease_id if lock.holder else NO_LEASE
        only = _only_reading(facts.readings.get(lease_id, ()))
        if only is None or only not in by_reading:
            by_reading[only] = found[_proven(facts.traces.get(lease_id), held_since, needed)]
        by_reading[only].append(lock)
    return found


def _only_reading(readings: Sequence[Reading]) -> Hashable:
    """Return all that matters of a lease that was read once, as in a snapshot; else None."""
    only = readings[0] if len(readings) == 1 else None
    if (
        isinstance(only, LeaseReading)
        and MIN_TOOK_S < only.answered_at - only.asked_at < MAX_TOOK_S
    ):
        keys = len(only.attached_keys or ())
        return only.granted_ttl_s, only.remaining_ttl_s, only.raft_term, keys
    return None


def _proven(trace: RenewalTrace | None, held_since: float, needed: int) -> Hashable:
    """Return the evidence on a lease that lives as usual; None for any other."""
    last = trace.readings[-1] if trace and trace.readings else None
    if trace is None or not isinstance(last, LeaseReading) or trace.attached_keys[1:]:
        return None
    if trace.unconfirmed or is_late(last) or is_overdue(trace) or renewed_late(trace):
        return None
    renewals = trace.renewals and (renewed(trace), trace.renewals_since(held_since))
    unproven = of_lease(trace, needed_window_s(last, needed))
    return last.granted_ttl_s, last.raft_term, renewals, unproven


# Judge the locks of one prefix by everything that the run gathered.


_GAPS = {
    GapReason.COMPACTED: UnseenReason.COMPACTED,
    GapReason.FELL_BEHIND: UnseenReason.WATCH_FELL_BEHIND,
}

NAMED = 3
"""The number of alike locks that are judged: no line of a page names more locks."""

MANY_DATA_KEYS = 10
"""More keys than this without a lease and without a lock recipe are grouped as data."""


class PrefixView:
    """The locks of one prefix, at the beginning and at the end."""

    def __init__(self, facts: ScanFacts, prefix: PrefixFacts) -> None:
        self.facts = facts
        self.prefix = prefix
        self.first, self.last = facts.locks[prefix.prefix]
        self.activity = replay(
            self.first, prefix.events, prefix.first.answered_at, facts.policy.recipes
        )
        self.cases = LockCaseBuilder(facts, prefix, self.activity)

    @property
    def gave_up(self) -> Mapping[LeaseId, float]:
        """Return when each lease's last attempt on a lock was seen to give up."""
        return gave_up_at(self.activity)

    @property
    def replaced(self) -> Mapping[LeaseId, float]:
        """Return when each lease was seen to lose its key to another lease."""
        return replaced_at(self.prefix.first.keys, self.prefix.events)

    def reports(self) -> Iterator[LockReport]:
        """Judge every lock that exists now, and every one that was released meanwhile."""
        data = self._data
        present = (lock for lock in self.last if self._is_judged(lock, data))
        for alike in alike_groups(present, self.cases):
            yield from self._counted(alike)
        for lock in chain(self._released(), self._passing()):
            if self._is_judged(lock, data) and not is_plain(lock):
                yield self.report(replace(lock, waiters=()), is_released=True)

    def _is_judged(self, lock: Lock, data: Collection[LockId]) -> bool:
        return lock.kind is not Kind.IGNORE and not (data and lock.id in data)

    def _released(self) -> Iterator[Lock]:
        """
        Yield the locks that were held at the beginning and are gone.

        A queue that only waited for a key below its name was never held: its attempts gave up.
        """
        if self.last is not self.first:
            now = {lock.id for lock in self.last}
            held = (lock for lock in self.first if not lock.foreign_holder)
            gone = [lock for lock in held if lock.id not in now]
            # A key whose neighbors are gone might not be known as a lock's any more.
            standing = {key.hold for key in self.prefix.end.keys} if gone else set()
            yield from (lock for lock in gone if lock.holder and lock.holder.hold not in standing)

    def _passing(self) -> Iterator[Lock]:
        """Yield the locks that were taken and released between the readings of the keys."""
        if not self.activity.moved:
            return
        standing = {queue_of(lock) for lock in chain(self.first, self.last)}
        for queue in self.activity.moved.keys() - standing:
            lock = released_lock(queue, self.facts.policy)
            if lock.kind is not Kind.UNKNOWN and self.activity.moved[queue].releases:
                yield lock

    def unseen(self) -> Iterator[Unseen]:
        """Yield what of this prefix was not judged."""
        ignored = sum(lock.kind is Kind.IGNORE for lock in self.last)
        if ignored:
            yield Unseen(what=Part.KEYS, count=ignored, why=UnseenReason.IGNORED)
        beside = self._beside_locks if self._data else frozenset()
        for locks, why in (
            (self._data & beside, UnseenReason.DATA_BESIDE_LOCKS),
            (self._data - beside, UnseenReason.LOOKS_LIKE_DATA),
        ):
            if locks:
                count = sum(len(lock.contenders) for lock in self.last if lock.id in locks)
                if why is UnseenReason.LOOKS_LIKE_DATA:
                    count += sum(self.prefix.end.plain.values())
                yield Unseen(what=Part.KEYS_WITHOUT_LEASE, count=count, why=why)
        for event in self.prefix.events:
            if isinstance(event, WatchGap):
                gap = _GAPS[event.why] if isinstance(event.why, GapReason) else event.why
                yield Unseen(what=Part.QUEUE_CHANGES, count=None, why=gap)
        if self.prefix.last is None:
            yield Unseen(
                what=Part.KEYS_AT_END, count=None, why=UnseenReason.NOT_READ_AGAIN, is_failure=True
            )

    @cached_property
    def _beside_locks(self) -> frozenset[LockId]:
        """Return the locks that are data beside the keys of a known recipe."""
        return frozenset(data_beside(self.last, self.facts.policy.recipes))

    @cached_property
    def _data(self) -> frozenset[LockId]:
        """Return the locks whose keys are likely data rather than locks."""
        plain = [lock for lock in self.last if is_plain(lock)]
        are_many = sum(len(lock.contenders) for lock in plain) > MANY_DATA_KEYS
        if are_many or not self.prefix.prefix:
            return frozenset(lock.id for lock in plain)
        return self._beside_locks if plain else frozenset()

    def _counted(self, alike: list[Lock]) -> Iterator[LockReport]:
        """Judge the first of some alike locks, and count the others; findings are all judged."""
        *first, last = map(self.report, alike[:NAMED])
        yield from first
        if alike[NAMED:] and not last.verdict.severity:
            yield replace(last, alike=alike[NAMED:], write_rate=self.cases.holds.write_rate)
        else:
            yield from (last, *map(self.report, alike[NAMED:]))

    def report(self, lock: Lock, *, is_released: bool = False) -> LockReport:
        """Judge a lock."""
        case = self.cases.case(lock, is_released=is_released)
        return LockReport(
            lock=lock,
            prefix=self.prefix.prefix,
            verdicts=diagnose(case),
            age=case.age,
            activity=case.activity,
            waited_s=case.waited_s,
            traces=self.facts.traces,
            usual=case.usual,
            record=case.record,
            kept_out_s=case.kept_out_s,
            max_hold_s=case.thresholds.stated_limit_s,
            is_released=is_released,
        )
