"""
Keep a scan running long enough to compare a hold with the short holds of similar keys.

If three tenants' locks are each held for 0.3s at a time and a fourth has been held for 15s, the
fourth is suspect. For keys of unknown kind, and for locks whose TTL is too long to see a keepalive,
this comparison is the only evidence. Nothing else makes a scan wait for those keys, so it would end
before any similar key had been acquired and released.
"""

import heapq
from collections import Counter
from functools import cached_property

from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.analysis.short_holds import MIN_SIMILAR_UNKNOWN_KEYS, similar_keys_prefix_of
from lockdoctor.core.inference.sample_schedule import ROUND_TRIP_S
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.hand_made import may_be_unnamed_lock
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.model.hold_lengths import MAX_SHORT_HOLD_S, MUCH_LONGER_AFTER_S
from lockdoctor.core.rules.renewal_evidence import expires_slowly
from lockdoctor.core.rules.stuck_holds import SUSPECT_AFTER_S
from lockdoctor.scan.collector import Collector
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.request import ScanRequest

ACQUIRE_DEADLINES_S = (MAX_SHORT_HOLD_S, 8.0)
"""
The times, in seconds from its start, at which a scan checks for acquisitions of similar keys.

If too few similar keys are being acquired, they are unlikely to complete three short holds in time,
so waiting is pointless.
"""

MAX_FOLLOWED_KEYS = 100
"""The maximum number of long-held keys of unknown kind to sample for a keepalive, oldest first."""


class LongHolds:
    """The holds in a prefix's first read that may turn out much longer than the usual holds."""

    def __init__(self, collector: Collector, reader: PrefixReader, request: ScanRequest) -> None:
        self._collector = collector
        self._reader = reader
        self._request = request
        self._deadlines_passed = 0
        """How many of the deadlines in ACQUIRE_DEADLINES_S have passed."""
        self._compared: list[Lock] = []
        """
        The holds to be compared with similar keys. The scan waits to see short holds of those keys.
        """
        self._aging: list[tuple[float, Lock]] = []
        """
        The holds that only have to last longer, and need no comparison.

        They are sorted by the time at which they will be old enough.
        """
        for lock in filter(self._is_candidate, reader.locks):
            self._add(lock)
        self._aging.sort(key=lambda aging: aging[0])

    def find_decided_at(self, now: float) -> float:
        """Return the time until which the scan must continue for these holds; 0 if it can stop."""
        if (
            self._compared
            and self._deadlines_passed < len(ACQUIRE_DEADLINES_S)
            and now >= self._next_at
        ):
            self._deadlines_passed += 1
            self._compared = self._select_with_busy_similar_keys()
            self._collector.leases.chart_more(self._compared)
        while self._compared and not self._reader.still_has(self._compared[-1].keys[0]):
            self._compared.pop()
        while self._aging and not self._reader.still_has(self._aging[-1][1].keys[0]):
            self._aging.pop()
        at = max(self._aging[-1][0] if self._aging else 0.0, self._next_at if self._compared else 0)
        return at + ROUND_TRIP_S if at else 0.0

    @property
    def _next_at(self) -> float:
        """
        The time of the next deadline for similar keys.

        After the last deadline, this is the time at which the holds are old enough.
        """
        after_s = (*ACQUIRE_DEADLINES_S, MUCH_LONGER_AFTER_S)[self._deadlines_passed]
        return self._reader.first.answered_at + after_s

    def _is_candidate(self, lock: Lock) -> bool:
        if lock.holder is None or not self._reader.still_has(lock.holder):
            return False
        if lock.kind is not Kind.LOCK:
            return may_be_unnamed_lock(lock, lock.holder)
        samples = self._collector.sampler.samples.get(lock.holder.lease_id)
        return bool(samples and lock.queue_is_whole and expires_slowly(samples[-1]))

    def _add(self, lock: Lock) -> None:
        """Wait for a hold until it is old enough, until it can be compared, or both."""
        prior_runs, first = self._collector.prior_runs, self._reader.first
        holder = lock.keys[0]
        ttl_start_at = self._collector.infer_start_from_ttl(lock)
        is_old = first.asked_at - ttl_start_at > SUSPECT_AFTER_S  # suspect by its age alone
        if is_old or holder.lease_id in prior_runs.follow_up.exited:
            return
        record = prior_runs.records.get(lock.id)
        held_since = prior_runs.held_since(holder, first.answered_at)
        if lock.waiters or (record and record.has_short_hold):
            self._aging.append((min(held_since, ttl_start_at) + MUCH_LONGER_AFTER_S, lock))
        # If a recent run saw this hold, it already stored the short holds of similar keys. Do not
        # make the user wait for them again.
        was_watched = self._collector.history.is_follow_up and any(
            self._reader.prefix.startswith(run.prefixes) and held_since <= run.ended_at
            for run in prior_runs.recent
        )
        is_alone = self._reader.prefix == holder.key  # the watch then sees no other keys
        if not (was_watched or is_alone) and self._may_have_deletions:
            self._compared.append(lock)

    @cached_property
    def _may_have_deletions(self) -> bool:
        """
        Whether any key may ever have been deleted from this cluster.

        If the existing keys account for every revision, no lock has ever been released, so there is
        no point in waiting for short holds.
        """
        first = self._reader.first
        return first.revision != 1 + first.dropped_count + sum(key.version for key in first.keys)

    def _select_with_busy_similar_keys(self) -> list[Lock]:
        """Return the holds whose similar keys are acquired often enough to be worth waiting for."""
        reader, recipes = self._reader, self._request.policy.recipes
        written = (event.key for event in reader.events if isinstance(event, KeyPut))
        begun = Counter(
            recipes.match_key(key)[1] for key in written if key.version == 1 and key.has_lease
        )
        acquired = Counter(map(similar_keys_prefix_of, begun))
        reused = {similar_keys_prefix_of(name) for name in begun if begun[name] > 1}
        staying = [lock for lock in self._compared if reader.still_has(lock.keys[0])]
        steady = Counter(similar_keys_prefix_of(lock.name) for lock in staying)
        is_first_deadline = self._deadlines_passed == 1

        def is_on_course(lock: Lock) -> bool:
            directory = similar_keys_prefix_of(lock.name)
            # Requests arrive at random times, so the first deadline ends the wait only if no
            # similar key has been acquired at all. For a known lock, the second deadline also needs
            # just one acquisition.
            if is_first_deadline or (lock.kind is Kind.LOCK and not lock.basis.is_hint):
                return directory in acquired
            # Any other key is suspected only if most of its similar keys have short holds.
            if lock.kind is Kind.LOCK:
                return acquired[directory] >= steady[directory]
            needed = max(MIN_SIMILAR_UNKNOWN_KEYS, steady[directory])
            return acquired[directory] >= needed and directory in reused

        return list(filter(is_on_course, staying))


def find_long_held_keys(collector: Collector, now: float) -> list[LockKey]:
    """Return the keys of unknown kind whose hold is much longer than the usual short holds."""
    locks = (lock for reader in collector.readers for lock in reader.locks)
    if not any(lock.holder and may_be_unnamed_lock(lock, lock.holder) for lock in locks):
        return []  # avoids replaying the watch's events
    data, keys = collector.build_data(as_of=now), list[LockKey]()
    for reader, prefix in zip(collector.readers, data.prefixes, strict=True):
        short_holds = PrefixAnalyzer(data, prefix).context_builder.short_holds
        unknown = (lock for lock in reader.locks if lock.kind is Kind.UNKNOWN)
        keys += filter(
            reader.still_has, (lock.keys[0] for lock in unknown if short_holds.find(lock))
        )
    return heapq.nsmallest(MAX_FOLLOWED_KEYS, keys, key=lambda key: key.create_revision)
