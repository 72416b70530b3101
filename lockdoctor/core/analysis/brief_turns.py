"""
Find the locks that take brief turns: a watch timed three holds at under 5s, each released.

Beside such turns, a hold that stays stands out, whatever its name is and whether or not it is kept
alive. A stuck lock takes no turns of its own, so those of its *peers* count too: the keys with the
same directory and recipe, as with one lock for each tenant.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from statistics import median
from typing import NamedTuple

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.evidence.turns import BriefTurns
from lockdoctor.core.inference.queue_activity import QueueActivityIndex, WatchedEnd
from lockdoctor.core.locks.grouping import build_released_lock
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock, possible_queue_of
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, LockId, LockKey
from lockdoctor.core.model.hold_lengths import (
    MAX_WATCH_JITTER_S,
    MIN_BRIEF_TURNS,
    PastHold,
    family_of,
    order_by_end,
    select_brief_turns,
)

MIN_UNKNOWN_PEERS = 2
"""How many peers of unknown kind must take turns. One may be a replica in a crash loop."""

MAX_STORED_UNKNOWN_KEYS = 100
"""For how many keys of unknown kind under a prefix one run stores the turns."""


def peer_prefix_of(name: bytes) -> bytes:
    """Return what peers have in common: a name up to its last slash, or else its last colon."""
    return name[: name.rfind(b"/" if b"/" in name else b":") + 1]


def _peer_group(lock: LockId) -> LockId:
    return LockId(peer_prefix_of(lock.name), lock.recipe)


class _Peers(NamedTuple):
    """How the locks of one directory behave. Those with too few holds to tell are left out."""

    brief: frozenset[LockId]
    others: frozenset[LockId]
    """Those that have stayed held, or whose last hold was long, whatever their TTL is."""
    brief_by_ttl: Counter[int | None]
    turns_by_ttl: Counter[int | None]
    """The brief locks, and their turns, by TTL. Most holds end unsampled, and are under None."""
    turns: BriefTurns | None
    last_revision: int
    """The create revision of the latest turn."""


class TurnFinder:
    """Finds the brief turns that apply to each lock under a prefix, in this run and stored ones."""

    def __init__(self, data: ScanData, prefix: PrefixData, activity: QueueActivityIndex) -> None:
        self._data = data
        self._prefix = prefix
        self._activity = activity
        # Thousands of locks can share a family or a directory, so each is evaluated once.
        self._family_turns: dict[tuple[LockId, float], BriefTurns | None] = {}
        self._peers: dict[tuple[LockId, bytes, int], _Peers] = {}

    def find(self, lock: Lock) -> BriefTurns | None:
        """Return the brief turns of a held lock, or of a key that may be one; None without any."""
        if not self._holds:
            return None
        holder, policy = lock.holder, self._data.policy
        if holder is None or lock.foreign_holder or lock.kind not in (Kind.LOCK, Kind.UNKNOWN):
            return None
        # A presence key whose client reconnected three times looks the same, and so does a key that
        # suppresses duplicates after three failed attempts. So no alert rests on their turns.
        if _may_be_no_lock(lock) and policy.is_alerting and not policy.has_own_limit(lock.name):
            return None
        turns = self._find_own(lock, holder)
        if turns is None and not policy.is_alerting:
            turns = self._find_among_peers(lock, holder)
        if turns and lock.kind is Kind.UNKNOWN:
            is_guarded = lock.name in self._queue_names  # the data that a mutex protects
            return turns if may_be_unnamed_lock(lock, holder) and not is_guarded else None
        return turns

    def list_turns_to_store(self) -> Iterator[PastHold]:
        """Yield this run's last turns of the keys of unknown kind, which get no report."""
        turns: dict[LockId, list[PastHold]] = {}
        for queue, activity in self._activity.active.items():
            if activity.releases >= MIN_BRIEF_TURNS:
                key = activity.ended[-1].key
                lock = build_released_lock(queue, self._data.policy, key)
                if may_be_unnamed_lock(lock, key):
                    holds = (self._measure(lock.id, end) for end in activity.ended)
                    turns[lock.id] = select_brief_turns(holds)[-MIN_BRIEF_TURNS:]

        def rank(lock: LockId) -> tuple[bool, bytes]:
            """Put first the peers of a key that stayed: `show` and `revoke` of it need them."""
            return _peer_group(lock) not in self._standing, lock.name

        for lock_id in heapq.nsmallest(MAX_STORED_UNKNOWN_KEYS, turns, key=rank):
            yield from turns[lock_id]

    def _find_own(self, lock: Lock, holder: LockKey) -> BriefTurns | None:
        """Return the turns of the lock itself, or of its family if it is known to be a lock."""
        if _may_be_queued(lock):
            return None
        # Keys that suppress duplicates, or announce visitors, form families too.
        if _may_be_no_lock(lock):
            return _summarize(select_brief_turns(self._holds.get(lock.id, ())), is_own=True)
        # A finding stays when another stuck hold of its family ends.
        prior_runs, family = self._data.prior_runs, family_of(lock.id)
        is_flagged = holder.hold in prior_runs.flagged
        until = prior_runs.held_since(holder, math.inf) if is_flagged else math.inf
        if (family, until) not in self._family_turns:
            holds = self._holds_by_family.get(family, ())
            counted = (past for past in holds if past.is_brief_turn or past.ended_at <= until)
            self._family_turns[family, until] = _summarize(select_brief_turns(counted), is_own=True)
        return self._family_turns[family, until]

    def _find_among_peers(self, lock: Lock, holder: LockKey) -> BriefTurns | None:
        """Return the turns of a lock's peers, if most of those have them."""
        group = _peer_group(lock.id)
        if group not in self._locks_by_group:
            return None
        # An earlier run has weighed the peers of a finding. `show` and `revoke` read only this key,
        # and the history keeps only some of the turns, so they cannot do that again.
        is_flagged = holder.hold in self._data.prior_runs.flagged
        needs_several = lock.kind is Kind.UNKNOWN and not is_flagged
        prefix = b"" if is_flagged else self._prefix.prefix
        peers = self._survey(group, prefix, MIN_BRIEF_TURNS if needs_several else 1)
        # Turns on another TTL are those of another program, and say nothing about this lock.
        ttl_s = self._find_ttl_s(holder)
        if _count_alike(peers.turns_by_ttl, ttl_s) < MIN_BRIEF_TURNS:
            return None
        brief = _count_alike(peers.brief_by_ttl, ttl_s) - (lock.id in peers.brief)
        others = len(peers.others) - (lock.id in peers.others)
        if (brief <= others and not is_flagged) or (needs_several and brief < MIN_UNKNOWN_PEERS):
            return None
        # In a queue, no later key would have had its turn before this one.
        if _may_be_queued(lock) and peers.last_revision < holder.create_revision:
            return None
        return peers.turns

    def _survey(self, group: LockId, prefix: bytes, min_turns: int) -> _Peers:
        """Sort a directory's locks under a prefix by whether they took `min_turns` brief turns."""
        if known := self._peers.get((group, prefix, min_turns)):
            return known
        brief, others, turns = set[LockId](), set[LockId](), list[PastHold]()
        standing = self._standing.get(group, set())
        for peer in standing.union(self._locks_by_group[group]):
            if not peer.name.startswith(prefix):
                continue
            taken = select_brief_turns(self._holds.get(peer, ()))
            if len(taken) >= min_turns:
                brief.add(peer)
                turns += taken
            elif peer in standing or not taken:
                others.add(peer)
        peers = self._peers[group, prefix, min_turns] = _Peers(
            brief=frozenset(brief),
            others=frozenset(others),
            brief_by_ttl=Counter(map(self._ttls_s.get, brief)),
            turns_by_ttl=Counter(self._ttls_s.get(past.lock) for past in turns),
            turns=_summarize(turns, is_own=False),
            last_revision=max((past.hold.create_revision for past in turns), default=0),
        )
        return peers

    @cached_property
    def _holds(self) -> dict[LockId, list[PastHold]]:
        """Each lock's brief turns and longer holds, oldest first; empty if no watch saw any."""
        records = self._data.prior_runs.records.values()
        if not (self._activity.active or any(record.has_brief_turn for record in records)):
            return {}
        holds: dict[Hold, PastHold] = {}
        for queue, activity in self._activity.active.items():
            lock = LockId(*queue)
            holds.update((end.key.hold, self._measure(lock, end)) for end in activity.ended)
        for record in records:
            holds.update((past.hold, past) for past in record.holds)
        by_lock = defaultdict(list)
        for past in sorted(holds.values(), key=order_by_end):
            if past.is_brief_turn or past.cancels_turns:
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
        return _group_peers(self._holds)

    @cached_property
    def _standing(self) -> dict[LockId, set[LockId]]:
        """The locks whose holder's key has existed throughout the run, by their group of peers."""
        revision = self._prefix.first.revision
        return _group_peers(
            lock.id
            for lock in self._current_locks
            if lock.holder and lock.holder.create_revision <= revision
        )

    @cached_property
    def _ttls_s(self) -> dict[LockId, int]:
        """The TTL of each lock that had a hold end, if this run sampled a holder's lease."""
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
        """Return a hold that this run's watch saw end, in the form in which it would be stored."""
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
    """Add up the counts whose TTL is not known to differ from this one."""
    return by_ttl.total() if ttl_s is None else by_ttl[ttl_s] + by_ttl[None]


def _group_peers(locks: Iterable[LockId]) -> dict[LockId, set[LockId]]:
    groups = defaultdict(set)
    for lock in locks:
        groups[_peer_group(lock)].add(lock)
    return groups


def _summarize(turns: Sequence[PastHold], *, is_own: bool) -> BriefTurns | None:
    if len(turns) < MIN_BRIEF_TURNS:
        return None
    return BriefTurns(len(turns), median(past.length_bounds_s[0] for past in turns), is_own)
