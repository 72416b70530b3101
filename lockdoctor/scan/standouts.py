"""
Keep a scan going for the holds that only brief turns could show to be stuck.

These are keys of unknown kind, and locks whose TTL is too long for a keepalive to show. Nothing
else makes a scan wait for them, so it would end before any peer has taken a turn.
"""

from __future__ import annotations

import heapq
from functools import cached_property

from lockdoctor.core.analysis.brief_turns import peer_prefix_of
from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.inference.sample_schedule import ROUND_TRIP_S
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.model.hold_lengths import MAX_BRIEF_TURN_S, STANDS_OUT_AFTER_S
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.scan.collector import Collector
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.request import ScanRequest

FIRST_TURN_WITHIN_S = MAX_BRIEF_TURN_S
"""A directory that stays quiet for this long is unlikely to show three turns in time."""

MAX_FOLLOWED_KEYS = 100
"""How many keys of unknown kind that stand out are sampled for a keepalive, oldest first."""


class Standouts:
    """The holds of a prefix's first read that may yet stand out."""

    def __init__(self, collector: Collector, reader: PrefixReader, request: ScanRequest) -> None:
        self._collector = collector
        self._reader = reader
        self._request = request
        self._event_count = 0
        self._quiet: dict[bytes, list[Lock]] = {}
        """The holds beside which nothing has happened yet, by directory."""
        self._awaited: list[tuple[float, Lock]] = []
        """The others, each with the time at which it is decided, latest last."""
        for lock in filter(self._is_candidate, reader.locks):
            self._add(lock)
        self._awaited.sort(key=lambda awaited: awaited[0])

    def find_decided_at(self) -> float:
        """Return how long the scan must go on, given the watch's events so far; 0 if not at all."""
        reader = self._reader
        if self._quiet:
            self._await_busy_directories()
        while self._awaited and not reader.still_has(self._awaited[-1][1].keys[0]):
            self._awaited.pop()
        at = self._awaited[-1][0] if self._awaited else 0.0
        if self._quiet:
            at = max(at, reader.first.answered_at + FIRST_TURN_WITHIN_S)
        return at + ROUND_TRIP_S if at else 0.0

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
        if holder.lease_id in prior_runs.follow_up.exited:
            return
        record = prior_runs.records.get(lock.id)
        if lock.waiters or (record and record.has_brief_turn):
            held_since = prior_runs.held_since(holder, first.answered_at)
            self._awaited.append((held_since + STANDS_OUT_AFTER_S, lock))
        # Nobody waits twice: a recent run has stored the turns that it saw.
        was_watched = self._collector.history.is_follow_up and any(
            self._reader.prefix.startswith(run.prefixes) for run in prior_runs.recent
        )
        is_alone = self._reader.prefix == holder.key  # so the watch sees no peer and no waiter
        if not (was_watched or is_alone) and self._may_have_deletions:
            self._quiet.setdefault(peer_prefix_of(lock.name), []).append(lock)

    @cached_property
    def _may_have_deletions(self) -> bool:
        """Whether a key may ever have been deleted. In a new etcd, its keys explain every write."""
        first = self._reader.first
        return first.revision != 1 + first.dropped_count + sum(key.version for key in first.keys)

    def _await_busy_directories(self) -> None:
        """Wait in full for the holds beside which a leased key has appeared."""
        events, recipes = self._reader.events, self._request.policy.recipes
        # The last event may be a progress event, which the next one replaces.
        for event in events[max(0, self._event_count - 1) :]:
            if isinstance(event, KeyPut) and event.key.version == 1 and event.key.has_lease:
                _, name = recipes.match_key(event.key)
                locks = self._quiet.pop(peer_prefix_of(name), ())
                at = self._reader.first.answered_at + STANDS_OUT_AFTER_S
                self._awaited += ((at, lock) for lock in locks)
                self._collector.leases.chart_more(locks)
        self._event_count = len(events)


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
