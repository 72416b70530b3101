"""Analyze the locks under one prefix, each on its own."""

from collections.abc import Collection, Iterator
from functools import cached_property
from itertools import chain

from msgspec.structs import replace

from lockdoctor.core.analysis.context_builder import LockContextBuilder
from lockdoctor.core.analysis.equivalence import group_equivalent_locks
from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.evidence.coverage import (
    KEYS_NOT_READ_AGAIN,
    CoverageGap,
    CoverageGapReason,
    Part,
)
from lockdoctor.core.inference.queue_activity import replay_events
from lockdoctor.core.inference.watch_events import WatchGap
from lockdoctor.core.locks.grouping import build_released_lock, queue_of
from lockdoctor.core.locks.locks import Kind, Lock, LockId
from lockdoctor.core.locks.plain_keys import find_product_data, is_plain
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.outlier_rules import has_reached_warning

MAX_NAMED_PER_GROUP = 3
"""
The maximum number of equivalent locks that get their own report.

No output format names more locks of one group than this.
"""

MAX_PLAIN_KEYS = 10
"""If more than this many keys have no lease and match no recipe, they are all treated as data."""


class PrefixAnalyzer:
    """Analyzes the locks under one prefix, from its first and last snapshots and its watch."""

    def __init__(self, data: ScanData, prefix: PrefixData) -> None:
        self.data = data
        self.prefix = prefix
        self.first_locks, self.last_locks = data.locks[prefix.prefix]
        # What the watch saw in each queue: arrivals, releases, and waiters that gave up.
        self.activity = replay_events(
            self.first_locks,
            prefix.events,
            prefix.first.answered_at,
            data.policy.recipes,
            traces=data.traces,
            forced=data.prior_runs.forced,
        )
        self.context_builder = LockContextBuilder(data, prefix, self.activity)

    def analyze_locks(self) -> Iterator[LockReport]:
        """Yield reports for the locks that exist now, and for those released during the run."""
        data_ids = self._data_ids
        present = (lock for lock in self.last_locks if self._should_analyze(lock, data_ids))
        for group in group_equivalent_locks(present, self.context_builder):
            yield from self._analyze_group(group)
        # Locks that are gone: held in the first snapshot, or seen only by the watch.
        for lock in chain(self._find_released_locks(), self._find_transient_locks()):
            # `data_ids` covers only keys that still exist, so test these for plain data directly.
            if self._should_analyze(lock, data_ids) and not is_plain(lock):
                # The lock has no keys now, so the waiters from the first snapshot are gone too.
                yield self.analyze_lock(replace(lock, waiters=()), is_released=True)

    def _should_analyze(self, lock: Lock, data_ids: Collection[LockId]) -> bool:
        """Return whether a lock gets a verdict: it is neither ignored nor one of `data_ids`."""
        return lock.kind is not Kind.IGNORE and not (data_ids and lock.id in data_ids)

    def _find_released_locks(self) -> Iterator[Lock]:
        """
        Yield the locks that were held in the first snapshot and are gone in the last.

        A queue that was only blocked by a foreign key was never held, so it is not included: its
        waiters gave up.
        """
        # `last_locks` and `first_locks` are the same list if the keys were read only once.
        if self.last_locks is not self.first_locks:
            current_ids = {lock.id for lock in self.last_locks}
            held = (lock for lock in self.first_locks if not lock.foreign_holder)
            gone = [lock for lock in held if lock.id not in current_ids]
            # Some keys are recognized as locks only by their neighbors. If those are gone, the lock
            # drops out of the last snapshot although its key still exists.
            current_holds = {key.hold for key in self.prefix.latest.keys} if gone else set()
            yield from (
                lock for lock in gone if lock.holder and lock.holder.hold not in current_holds
            )

    def _find_transient_locks(self) -> Iterator[Lock]:
        """Yield the locks that only the watch saw: acquired and released between the snapshots."""
        # `active` contains only the queues that had watch events.
        if not self.activity.active:
            return
        snapshot_queues = {queue_of(lock) for lock in chain(self.first_locks, self.last_locks)}
        for queue in self.activity.active.keys() - snapshot_queues:
            if ended := self.activity.active[queue].ended:
                lock = build_released_lock(queue, self.data.policy, ended[-1].key)
                if lock.kind is not Kind.UNKNOWN:
                    yield lock

    def list_coverage_gaps(self) -> Iterator[CoverageGap]:
        """Yield what was skipped or missed under this prefix: ignored keys, data, watch events."""
        ignored = [lock.kind for lock in self.last_locks].count(Kind.IGNORE)
        if ignored:
            yield CoverageGap(what=Part.KEYS, count=ignored, why=CoverageGapReason.IGNORED)
        # Count the skipped data keys separately for known products, such as Patroni, and the rest.
        product_data = self._product_data_ids if self._data_ids else frozenset()
        for lock_ids, reason in (
            (self._data_ids & product_data, CoverageGapReason.DATA_BESIDE_LOCKS),
            (self._data_ids - product_data, CoverageGapReason.LOOKS_LIKE_DATA),
        ):
            if lock_ids:
                locks = (lock for lock in self.last_locks if lock.id in lock_ids)
                keys = [key for lock in locks for key in lock.contenders]
                count = len(keys)
                if reason is CoverageGapReason.LOOKS_LIKE_DATA:
                    # Add the plain keys that were only counted, and dropped from the snapshot.
                    count += sum(self.prefix.latest.plain_counts.values())
                # Known data can have a lease, as the counter of etcd3-py's reentrant lock does.
                part = Part.KEYS if any(key.has_lease for key in keys) else Part.KEYS_WITHOUT_LEASE
                yield CoverageGap(what=part, count=count, why=reason)
        causes = (event.why for event in self.prefix.events if isinstance(event, WatchGap))
        for why in dict.fromkeys(causes):
            yield CoverageGap(what=Part.QUEUE_CHANGES, count=None, why=why)
        # The keys could not be read again at the end of the run.
        if self.prefix.last is None:
            yield KEYS_NOT_READ_AGAIN

    @cached_property
    def _product_data_ids(self) -> frozenset[LockId]:
        """The IDs of data keys that a known product, such as Patroni, stores next to its locks."""
        return frozenset(find_product_data(self.last_locks, self.data.policy.recipes))

    @cached_property
    def _data_ids(self) -> frozenset[LockId]:
        """
        The IDs of the "locks" that are probably plain data, and so get no verdict.

        A key is plain if it is known to be data, or has neither a known kind nor a lease. All plain
        keys are treated as data if there are many of them, or if the whole keyspace was scanned. In
        other scans, a plain key is treated as data only if it belongs to a known product, such as
        Patroni.
        """
        plain = [lock for lock in self.last_locks if is_plain(lock)]
        are_many = sum(len(lock.contenders) for lock in plain) > MAX_PLAIN_KEYS
        if are_many or not self.prefix.prefix:
            return frozenset(lock.id for lock in plain)
        return self._product_data_ids if plain else frozenset()

    def _analyze_group(self, group: list[Lock]) -> Iterator[LockReport]:
        """
        Analyze one lock of a group of equivalent locks, and yield reports for the whole group.

        If the verdict is a finding, every lock gets its own report. If not, only the first few do,
        and the rest are listed in the last report's `equivalents`.
        """
        report = self.analyze_lock(group[0])
        if len(group) == 1:
            yield report
            return
        # The write rate lets a report estimate each equivalent lock's age from its create revision.
        write_rate = self.context_builder.hold_ages.write_rate
        report = replace(report, write_rate=write_rate)
        # Each finding is accepted, stored and revoked individually, so it needs its own report.
        if report.verdict.severity or len(group) <= MAX_NAMED_PER_GROUP:
            yield from map(report.for_lock, group)
            return
        *first, last = map(report.for_lock, group[:MAX_NAMED_PER_GROUP])
        yield from first
        yield replace(last, equivalents=group[MAX_NAMED_PER_GROUP:], write_rate=write_rate)

    def analyze_lock(self, lock: Lock, *, is_released: bool = False) -> LockReport:
        """Build one lock's context, apply the rules to it, and return its report."""
        context = self.context_builder.build(lock, is_released=is_released)
        verdicts = diagnose(context)
        return LockReport(
            lock=context.lock,
            prefix=self.prefix.prefix,
            verdicts=verdicts,
            age=context.hold.age,
            activity=context.queue.activity,
            waited_s=context.queue.waited_s,
            traces=self.data.traces,
            usual_max_s=context.usual_max_s,
            is_reported=has_reached_warning(context, verdicts, self.data.policy),
            record=context.history.record,
            short_holds=context.short_holds,
            is_much_longer=context.is_much_longer,
            is_stored=self.data.loaded_prior_runs is not None,
            blocking_for_s=context.queue.blocking_for_s,
            gave_up_earlier=context.queue.gave_up_earlier,
            last_waiter_at=context.queue.last_waiter_at,
            max_hold_s=context.thresholds.configured_limit_s,
            has_own_limit=context.has_own_limit,
            is_running_job=context.is_running_job,
            is_released=is_released,
        )
