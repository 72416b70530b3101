"""
Keep a scan going for the holds that only brief turns could show to be stuck.

These are keys of unknown kind, and locks whose TTL is too long for a keepalive to show. Nothing
else makes a scan wait for them, so it would end before any peer has taken a turn.
"""

from __future__ import annotations

import heapq
from collections import Counter
from functools import cached_property

from lockdoctor.core.analysis.brief_turns import MIN_UNKNOWN_PEERS, peer_prefix_of
from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.inference.sample_schedule import ROUND_TRIP_S
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.model.hold_lengths import MAX_BRIEF_TURN_S, STANDS_OUT_AFTER_S
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.core.rules.stuck_holds import SUSPECT_AFTER_S
from lockdoctor.scan.collector import Collector
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.request import ScanRequest

TURN_BEGUN_WITHIN_S = (MAX_BRIEF_TURN_S, 8.0)
"""By when a peer must have begun its first and its second turn, to take three in time."""

MAX_FOLLOWED_KEYS = 100
"""How many keys of unknown kind that stand out are sampled for a keepalive, oldest first."""


class Standouts:
    """The holds of a prefix's first read that may yet stand out."""

    def __init__(self, collector: Collector, reader: PrefixReader, request: ScanRequest) -> None:
        self._collector = collector
        self._reader = reader
        self._request = request
        self._turns_due = 0
        """How many of the times in TURN_BEGUN_WITHIN_S have passed."""
        self._compared: list[Lock] = []
        """The holds whose peers may yet show brief turns."""
        self._aging: list[tuple[float, Lock]] = []
        """The holds that only need to get older, each with that time, latest last."""
        for lock in filter(self._is_candidate, reader.locks):
            self._add(lock)
        self._aging.sort(key=lambda aging: aging[0])

    def find_decided_at(self, now: float) -> float:
        """Return how long the scan must go on, given the watch's events so far; 0 if not at all."""
        if self._compared and self._turns_due < len(TURN_BEGUN_WITHIN_S) and now >= self._next_at:
            self._turns_due += 1
            self._compared = self._select_with_busy_peers()
            self._collector.leases.chart_more(self._compared)
        while self._compared and not self._reader.still_has(self._compared[-1].keys[0]):
            self._compared.pop()
        while self._aging and not self._reader.still_has(self._aging[-1][1].keys[0]):
            self._aging.pop()
        at = max(self._aging[-1][0] if self._aging else 0.0, self._next_at if self._compared else 0)
        return at + ROUND_TRIP_S if at else 0.0

    @property
    def _next_at(self) -> float:
        """When the peers' next turn is due, or after the last, when the holds are old enough."""
        after_s = (*TURN_BEGUN_WITHIN_S, STANDS_OUT_AFTER_S)[self._turns_due]
        return self._reader.first.answered_at + after_s

    def _is_candidate(self, lock: Lock) -> bool:
        if lock.holder is None or not self._reader.still_has(lock.holder):
            return False
        if lock.kind is not Kind.LOCK:
            return may_be_unnamed_lock(lock, lock.holder)
        samples = self._collector.sampler.samples.get(lock.holder.lease_id)
        return bool(samples and lock.queue_is_whole and expires_slowly(samples[-1]))

    def _add(self, lock: Lock) -> None:
        """Wait for a hold to be old enough, and for signs of turns, as far as either can help."""
        prior_runs, first = self._collector.prior_runs, self._reader.first
        holder = lock.keys[0]
        dated_at = self._collector.date_by_ttl(lock)
        is_old = first.asked_at - dated_at > SUSPECT_AFTER_S  # which needs no comparison
        if is_old or holder.lease_id in prior_runs.follow_up.exited:
            return
        record = prior_runs.records.get(lock.id)
        held_since = prior_runs.held_since(holder, first.answered_at)
        if lock.waiters or (record and record.has_brief_turn):
            self._aging.append((min(held_since, dated_at) + STANDS_OUT_AFTER_S, lock))
        # Nobody waits twice: a recent run that saw this hold has stored the turns beside it.
        was_watched = self._collector.history.is_follow_up and any(
            self._reader.prefix.startswith(run.prefixes) and held_since <= run.ended_at
            for run in prior_runs.recent
        )
        is_alone = self._reader.prefix == holder.key  # so the watch sees no peer and no waiter
        if not (was_watched or is_alone) and self._may_have_deletions:
            self._compared.append(lock)

    @cached_property
    def _may_have_deletions(self) -> bool:
        """Whether a key may ever have been deleted. In a new etcd, its keys explain every write."""
        first = self._reader.first
        return first.revision != 1 + first.dropped_count + sum(key.version for key in first.keys)

    def _select_with_busy_peers(self) -> list[Lock]:
        """Return the compared holds whose peers are on course to take enough brief turns."""
        reader, recipes = self._reader, self._request.policy.recipes
        written = (event.key for event in reader.events if isinstance(event, KeyPut))
        begun = Counter(
            recipes.match_key(key)[1] for key in written if key.version == 1 and key.has_lease
        )
        once: Counter[bytes] = Counter(map(peer_prefix_of, begun))
        regular = Counter(peer_prefix_of(name) for name in begun if begun[name] >= self._turns_due)
        staying = [lock for lock in self._compared if reader.still_has(lock.keys[0])]
        steady = Counter(peer_prefix_of(lock.name) for lock in staying)

        def is_on_course(lock: Lock) -> bool:
            directory = peer_prefix_of(lock.name)
            if lock.kind is Kind.UNKNOWN:
                return regular[directory] >= max(MIN_UNKNOWN_PEERS, steady[directory])
            # The turns of a known lock's own family count however many holds stay beside them.
            return once[directory] >= (steady[directory] if lock.basis.is_hint else 1)

        return list(filter(is_on_course, staying))


def find_unknown_standouts(collector: Collector, now: float) -> list[LockKey]:
    """Return the keys of unknown kind that have stayed beside brief turns since the first read."""
    locks = (lock for reader in collector.readers for lock in reader.locks)
    if not any(lock.holder and may_be_unnamed_lock(lock, lock.holder) for lock in locks):
        return []  # spares replaying the watch's events
    data, keys = collector.build_data(as_of=now), list[LockKey]()
    for reader, prefix in zip(collector.readers, data.prefixes, strict=True):
        turns = PrefixAnalyzer(data, prefix).context_builder.turns
        unknown = (lock for lock in reader.locks if lock.kind is Kind.UNKNOWN)
        keys += filter(reader.still_has, (lock.keys[0] for lock in unknown if turns.find(lock)))
    return heapq.nsmallest(MAX_FOLLOWED_KEYS, keys, key=lambda key: key.create_revision)
