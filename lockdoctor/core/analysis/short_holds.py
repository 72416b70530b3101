"""
Find the locks that normally have short holds.

A lock has short holds if at least three of its holds were released after less than 5s. If such a
lock stays held for much longer, it is suspect, whatever its name is and whether or not its lease is
kept alive.

A lock that is already stuck has no holds to time, so the holds of *similar keys* count too. These
are the keys with the same directory and recipe. For example, if /jobs/alice and /jobs/bob are each
held for 0.3s at a time, a 20s hold of /jobs/carol is suspect.
"""

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple
lazy from statistics import median

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.inference.queue_activity import QueueActivityIndex, WatchedEnd
from lockdoctor.core.locks.grouping import build_released_lock
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock, possible_queue_of
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, LockId, LockKey
from lockdoctor.core.model.hold_lengths import (
    MAX_WATCH_JITTER_S,
    MIN_SHORT_HOLDS,
    PastHold,
    family_of,
    order_by_end,
    select_short_holds,
)

MIN_SIMILAR_UNKNOWN_KEYS = 2
"""
How many similar keys must have short holds before a key of unknown kind is treated as a lock.

A single key that keeps coming and going could be the registration of a replica in a crash loop.
"""

MAX_STORED_UNKNOWN_KEYS = 100
"""One run stores the short holds of at most this many keys of unknown kind per prefix."""


def similar_keys_prefix_of(name: bytes) -> bytes:
    """Return the prefix that similar keys share: up to the last slash, or else the last colon."""
    return name[: name.rfind(b"/" if b"/" in name else b":") + 1]


def _group_of(lock: LockId) -> LockId:
    return LockId(similar_keys_prefix_of(lock.name), lock.recipe)


class _SimilarKeys(NamedTuple):
    """
    The locks of one directory, split by whether they have short holds.

    A lock with too few holds to classify is in neither set.
    """

    short: frozenset[LockId]
    others: frozenset[LockId]
    """The locks that stayed held throughout the run, or whose last hold was long, with any TTL."""
    locks_by_ttl: Counter[int | None]
    holds_by_ttl: Counter[int | None]
    """
    The number of short holds per granted TTL. `locks_by_ttl` counts their locks in the same way.

    Most short holds end before their lease is sampled, and are counted under None.
    """
    short_holds: ShortHolds | None
    last_revision: int
    """The create revision of the latest short hold."""


class ShortHoldFinder:
    """Finds the short holds to compare each lock with, from this run's watch and the history."""

    def __init__(self, data: ScanData, prefix: PrefixData, activity: QueueActivityIndex) -> None:
        self._data = data
        self._prefix = prefix
        self._activity = activity
        # Thousands of locks can share a family or a directory, so each is evaluated once.
        self._family_holds: dict[tuple[LockId, float], ShortHolds | None] = {}
        self._similar: dict[tuple[LockId, bytes, int], _SimilarKeys] = {}

    def find(self, lock: Lock) -> ShortHolds | None:
        """
        Return the short holds to compare a lock's current hold with; None if too few.

        This also accepts a key of unknown kind, which the short holds may show to be a lock.
        """
        if not self._holds:
            return None
        holder, policy = lock.holder, self._data.policy
        if holder is None or lock.foreign_holder or lock.kind not in (Kind.LOCK, Kind.UNKNOWN):
            return None
        # Some keys that are not locks look like locks with short holds. A presence key does after
        # its client has reconnected three times. So does a key that marks a message as processed,
        # if three failed attempts each created and deleted it. If the key may not be a lock,
        # `check` and `serve` therefore use short holds only if the key has its own limit.
        if _may_be_no_lock(lock) and policy.is_alerting and not policy.has_own_limit(lock.name):
            return None
        short_holds = self._find_own(lock, holder)
        if short_holds is None and not policy.is_alerting:
            short_holds = self._find_among_similar(lock, holder)
        if short_holds and lock.kind is Kind.UNKNOWN:
            # A key with the same name as a mutex is the data that the mutex protects.
            is_guarded = lock.name in self._queue_names
            return short_holds if may_be_unnamed_lock(lock, holder) and not is_guarded else None
        return short_holds

    def list_holds_to_store(self) -> Iterator[PastHold]:
        """
        Yield the latest short holds of keys of unknown kind, for the history.

        These keys have no LockReport, so their holds would not be stored otherwise.
        """
        short_holds: dict[LockId, list[PastHold]] = {}
        for queue, activity in self._activity.active.items():
            if activity.releases >= MIN_SHORT_HOLDS:
                key = activity.ended[-1].key
                lock = build_released_lock(queue, self._data.policy, key)
                if may_be_unnamed_lock(lock, key):
                    holds = (self._measure(lock.id, end) for end in activity.ended)
                    short_holds[lock.id] = select_short_holds(holds)[-MIN_SHORT_HOLDS:]

        def rank(lock: LockId) -> tuple[bool, bytes]:
            """Rank a key first if a similar key stayed held: `show` and `revoke` need its holds."""
            return _group_of(lock) not in self._held_throughout, lock.name

        for lock_id in heapq.nsmallest(MAX_STORED_UNKNOWN_KEYS, short_holds, key=rank):
            yield from short_holds[lock_id]

    def _find_own(self, lock: Lock, holder: LockKey) -> ShortHolds | None:
        """Return a lock's own short holds, or those of its family if it is known to be a lock."""
        if _may_be_queued(lock):
            return None
        # If the key may not be a lock, use only its own holds. Deduplication keys and presence keys
        # also have names that differ only in an ID, so their family proves nothing.
        if _may_be_no_lock(lock):
            return _summarize(select_short_holds(self._holds.get(lock.id, ())), is_own=True)
        # A longer hold normally resets the family's count of short holds. If this hold is already
        # flagged, ignore longer holds that ended after it began. Otherwise its finding would
        # disappear when another stuck lock of the family is released.
        prior_runs, family = self._data.prior_runs, family_of(lock.id)
        is_flagged = holder.hold in prior_runs.flagged
        until = prior_runs.held_since(holder, math.inf) if is_flagged else math.inf
        if (family, until) not in self._family_holds:
            holds = self._holds_by_family.get(family, ())
            counted = (past for past in holds if past.is_short_hold or past.ended_at <= until)
            self._family_holds[family, until] = _summarize(select_short_holds(counted), is_own=True)
        found = self._family_holds[family, until]
        if found and len(self._holds.get(lock.id, ())) < len(self._holds_by_family[family]):
            return replace(found, has_other_locks=True)
        return found

    def _find_among_similar(self, lock: Lock, holder: LockKey) -> ShortHolds | None:
        """Return the short holds of the keys similar to a lock, if most of those keys have them."""
        group = _group_of(lock.id)
        if group not in self._locks_by_group:
            return None
        # If an earlier run flagged this hold, that run has already compared the similar keys, so
        # relax the conditions here. `show` and `revoke` cannot repeat the full comparison, because
        # they read only this key, and the history keeps only some of the short holds.
        is_flagged = holder.hold in self._data.prior_runs.flagged
        needs_several = lock.kind is Kind.UNKNOWN and not is_flagged
        prefix = b"" if is_flagged else self._prefix.prefix
        similar = self._survey(group, prefix, MIN_SHORT_HOLDS if needs_several else 1)
        # Keys with a different TTL probably belong to another program, so their holds do not count.
        ttl_s = self._find_ttl_s(holder)
        if _count_alike(similar.holds_by_ttl, ttl_s) < MIN_SHORT_HOLDS:
            return None
        short = _count_alike(similar.locks_by_ttl, ttl_s) - (lock.id in similar.short)
        others = len(similar.others) - (lock.id in similar.others)
        if (short <= others and not is_flagged) or (
            needs_several and short < MIN_SIMILAR_UNKNOWN_KEYS
        ):
            return None
        # These keys may form one queue, in which this key is only waiting. To rule that out,
        # require that a newer key has already completed a hold. In a queue, a newer key could not
        # have gone first.
        if _may_be_queued(lock) and similar.last_revision < holder.create_revision:
            return None
        return similar.short_holds

    def _survey(self, group: LockId, prefix: bytes, min_holds: int) -> _SimilarKeys:
        """Split a directory's locks under `prefix` by whether they had enough short holds."""
        if known := self._similar.get((group, prefix, min_holds)):
            return known
        short, others, short_holds = set[LockId](), set[LockId](), list[PastHold]()
        held_throughout = self._held_throughout.get(group, set())
        for lock in held_throughout.union(self._locks_by_group[group]):
            if not lock.name.startswith(prefix):
                continue
            own_holds = select_short_holds(self._holds.get(lock, ()))
            if len(own_holds) >= min_holds:
                short.add(lock)
                short_holds += own_holds
            elif lock in held_throughout or not own_holds:
                others.add(lock)
        similar = self._similar[group, prefix, min_holds] = _SimilarKeys(
            short=frozenset(short),
            others=frozenset(others),
            locks_by_ttl=Counter(map(self._ttls_s.get, short)),
            holds_by_ttl=Counter(self._ttls_s.get(past.lock) for past in short_holds),
            short_holds=_summarize(short_holds, is_own=False),
            last_revision=max((past.hold.create_revision for past in short_holds), default=0),
        )
        return similar

    @cached_property
    def _holds(self) -> dict[LockId, list[PastHold]]:
        """
        Each lock's short holds, and the longer holds that reset their count, oldest first.

        Empty if this run's watch saw no events and the history has no short holds.
        """
        records = self._data.prior_runs.records.values()
        if not (self._activity.active or any(record.has_short_hold for record in records)):
            return {}
        holds: dict[Hold, PastHold] = {}
        for queue, activity in self._activity.active.items():
            lock = LockId(*queue)
            holds.update((end.key.hold, self._measure(lock, end)) for end in activity.ended)
        for record in records:
            holds.update((past.hold, past) for past in record.holds)
        by_lock = defaultdict(list)
        for past in sorted(holds.values(), key=order_by_end):
            if past.is_short_hold or past.resets_short_holds:
                by_lock[past.lock].append(past)
        return by_lock

    @cached_property
    def _holds_by_family(self) -> dict[LockId, list[PastHold]]:
        families: dict[LockId, list[PastHold]] = defaultdict(list)
        for lock, holds in self._holds.items():
            families[family_of(lock)] += holds
        return {family: sorted(holds, key=order_by_end) for family, holds in families.items()}

    @cached_property
    def _locks_by_group(self) -> dict[LockId, set[LockId]]:
        return _group_similar(self._holds)

    @cached_property
    def _held_throughout(self) -> dict[LockId, set[LockId]]:
        """The locks whose holder's key existed throughout the run, by group of similar keys."""
        revision = self._prefix.first.revision
        return _group_similar(
            lock.id
            for lock in self._current_locks
            if lock.holder and lock.holder.create_revision <= revision
        )

    @cached_property
    def _ttls_s(self) -> dict[LockId, int]:
        """The granted TTL of each lock with an ended hold, if this run sampled a holder's lease."""
        queues = self._activity.active.items()
        keys = [(LockId(*queue), end.key) for queue, activity in queues for end in activity.ended]
        current = (lock for lock in self._current_locks if lock.id in self._holds)
        keys += ((lock.id, lock.holder) for lock in current if lock.holder)
        return {lock: ttl_s for lock, key in keys if (ttl_s := self._find_ttl_s(key))}

    @cached_property
    def _queue_names(self) -> set[bytes]:
        return {lock.name for lock in self._current_locks if lock.has_queue}

    @property
    def _current_locks(self) -> list[Lock]:
        return self._data.locks[self._prefix.prefix][1]

    def _find_ttl_s(self, key: LockKey) -> int | None:
        samples = self._data.samples.get(key.lease_id, ())
        found = (sample for sample in samples if isinstance(sample, LeaseSample))
        return next((sample.granted_ttl_s for sample in found), None)

    def _measure(self, lock: LockId, end: WatchedEnd) -> PastHold:
        """Convert a hold that this run's watch saw end to a PastHold, as the history stores it."""
        prior_runs, held_s = self._data.prior_runs, end.held_s
        if held_s is None:  # it began before the watch
            held_s = end.seen_at - prior_runs.held_since(end.key, self._prefix.first.answered_at)
        return PastHold(
            lock=lock,
            hold=end.key.hold,
            ending=end.how.ending,
            ended_at=end.seen_at,
            at_least_s=max(0.0, held_s - MAX_WATCH_JITTER_S),
            at_most_s=None if end.held_s is None else held_s + MAX_WATCH_JITTER_S,
            watch_revision=end.revision,
            was_reported=end.key.hold in prior_runs.reported,
        )


def _may_be_no_lock(lock: Lock) -> bool:
    return lock.kind is Kind.UNKNOWN or lock.basis is Basis.NAME


def _may_be_queued(lock: Lock) -> bool:
    """Return whether a key of unknown kind ends in a random ID, as the keys of a queue do."""
    return lock.kind is Kind.UNKNOWN and possible_queue_of(lock.name) != lock.name


def _count_alike(by_ttl: Counter[int | None], ttl_s: int | None) -> int:
    """Sum the counts for `ttl_s` and for unknown TTLs, or all counts if `ttl_s` is unknown."""
    return by_ttl.total() if ttl_s is None else by_ttl[ttl_s] + by_ttl[None]


def _group_similar(locks: Iterable[LockId]) -> dict[LockId, set[LockId]]:
    groups = defaultdict(set)
    for lock in locks:
        groups[_group_of(lock)].add(lock)
    return groups


def _summarize(short_holds: Sequence[PastHold], *, is_own: bool) -> ShortHolds | None:
    if len(short_holds) < MIN_SHORT_HOLDS:
        return None
    median_s = median(past.length_bounds_s[0] for past in short_holds)
    return ShortHolds(len(short_holds), median_s, is_own, has_other_locks=not is_own)
