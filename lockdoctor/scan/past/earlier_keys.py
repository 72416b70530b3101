"""
Search old revisions for other keys that were attached to a flagged holder's lease.

Another key shows that the session is shared, so revoking its lease could break more than one lock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.analysis.shared_sessions import (
    find_holder_to_trace,
    is_part_of_hold,
    mark_reused_leases,
)
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.interfaces import Clock, Cluster, StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Hold, LockKey, Recipe
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.output.messages.suggested_commands import lock_directory
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.past.previous_holds import FIRST_WRITE_REVISION, are_old_reads_slow
from lockdoctor.scan.request import ScanMode, ScanRequest

MAX_READS = 36
"""The maximum number of old revisions to read for one lock."""

MAX_KEYS = 100
MAX_VALUE_BYTES = 8 << 10
"""
A directory is skipped if it exceeds MAX_KEYS or MAX_VALUE_BYTES.

The limits exist because etcd's gRPC proxy caches every read.
"""


class _Budget(NamedTuple):
    """The limits of a search: how many locks (worst findings first), and how much time in total."""

    max_locks: int
    max_s: float


_REPORT_BUDGET = _Budget(max_locks=4, max_s=1.0)
"""
The search budget for a report. A report suggests commands for at most `max_locks` locks.

It can be small, because each suggested `revoke` searches again and shows a plan before it writes.
"""

PLAN_BUDGET = _Budget(max_locks=10, max_s=15.0)
"""
The budget for `revoke`: its default maximum of locks, and enough time for a busy machine.

The planner gets this time again, for any targets that are not among the worst findings.
"""


async def add_earlier_keys(
    report: Report, environment: ScanEnvironment, request: ScanRequest
) -> Report:
    """
    Mark the worst findings whose holder's lease had another key in an old revision.

    Only a sample of the revisions is read. If the search is for `revoke` and is cut short, the
    report gets a coverage gap, and the holds that are left to search.
    """
    is_for_plan = request.mode is ScanMode.REVOKE
    budget = PLAN_BUDGET if is_for_plan else _REPORT_BUDGET
    search = SessionSearch(environment.cluster, environment.clock, budget.max_s, environment.stop)
    mutexes = (lock for lock in report.lock_groups if lock.lock.recipe is Recipe.GO_MUTEX)
    held = ((lock, key) for lock in mutexes if (key := find_holder_to_trace(lock, request.policy)))
    worst = list(islice(held, budget.max_locks))
    try:
        await search.run(worst, report.cluster.revision)
    except asyncio.CancelledError:
        if environment.stop.reason is None:  # not caused by our own stop request
            raise
    if is_for_plan:
        left = frozenset(key.hold for _, key in chain(worst, held)) - search.searched
        if left or search.cut_short_by:
            why = search.cut_short_by or CoverageGapReason.TOO_MANY_LOCKS
            gaps = (*report.coverage_gaps, CoverageGap(what=Part.EARLIER_KEYS, count=None, why=why))
            report = replace(report, coverage_gaps=gaps, unsearched_holds=left)
    if not search.uses:
        return report
    locks = mark_reused_leases(report.lock_groups, search.uses, request.policy)
    return replace(report, lock_groups=tuple(locks))


class SessionSearch:
    """A search of old revisions, with one time limit for all of its locks."""

    def __init__(self, cluster: Cluster, clock: Clock, max_s: float, stop: StopRequest) -> None:
        self.uses: list[tuple[LeaseId, Hold]] = []
        """The other keys that were found, each with its lease."""
        self.searched: set[Hold] = set()
        """The holds for which nothing is left to read. Their revisions may have been compacted."""
        self.cut_short_by: CoverageGapReason | str | None = None
        self._cluster = cluster
        self._clock = clock
        self._stop = stop
        self._give_up_at = clock.now() + max_s

    async def run(self, held: Iterable[tuple[LockReport, LockKey]], now: int) -> None:
        """Search the revisions before `now` for other keys on each holder's lease."""
        try:
            for lock, holder in held:
                if not self._should_stop() and await self._search_around(lock, holder, now):
                    self.searched.add(holder.hold)
        except ClusterError as error:
            self.cut_short_by = str(error).rstrip(".")

    def _should_stop(self) -> bool:
        is_late = self._clock.now() >= self._give_up_at
        if is_late:
            self.cut_short_by = CoverageGapReason.TOO_SLOW
        return is_late or self._stop.reason is not None

    async def _search_around(self, lock: LockReport, holder: LockKey, now: int) -> bool:
        """Search the widest range around a lock that is cheap to read. False if time ran out."""
        if not (revisions := choose_revisions(holder.create_revision, now)):
            return True
        queue, is_slow = lock.lock.name + b"/", False
        ranges = {lock.prefix, lock_directory(lock.lock.name), queue} - WHOLE_CLUSTER_PREFIXES
        for directory in sorted(ranges, key=len):
            try:
                if directory != queue and not await _is_small(self._cluster, directory, now):
                    continue
                is_slow = await are_old_reads_slow(self._cluster, directory, now)
            except AccessDeniedError:
                continue
            if not is_slow:
                return await self._read_revisions(directory, lock, revisions)
            self.cut_short_by = CoverageGapReason.TOO_SLOW
        return not is_slow

    async def _read_revisions(
        self, directory: bytes, lock: LockReport, revisions: list[int]
    ) -> bool:
        """Read old revisions until a key is found on the holder's lease. False if time ran out."""
        holder, compacted = lock.lock.keys[0], 0
        for revision in revisions:
            if revision <= compacted:
                continue
            if self._should_stop():
                return False
            snapshot = await self._cluster.oldest_keys(directory, revision, MAX_KEYS)
            if snapshot is None:
                compacted = revision
                continue
            own = (key.hold for key in snapshot.keys if key.lease_id == holder.lease_id)
            others = (hold for hold in own if hold != holder.hold)
            if uses := [(holder.lease_id, it) for it in others if not is_part_of_hold(lock, *it)]:
                self.uses += uses
                break
        return True


async def _is_small(cluster: Cluster, directory: bytes, revision: int) -> bool:
    if await cluster.count_keys(directory) > MAX_KEYS:
        return False
    snapshot = await cluster.oldest_keys(directory, revision, MAX_KEYS)
    return snapshot is not None and sum(key.value_size for key in snapshot.keys) <= MAX_VALUE_BYTES


def choose_revisions(created: int, now: int) -> list[int]:
    """
    Choose up to MAX_READS revisions, at growing distances from a key's creation and from now.

    If the session is shared, it most likely had another key just before it acquired the lock, just
    after, or recently.
    """
    series = (
        (created - distance for distance in _grow_until(created - FIRST_WRITE_REVISION)),
        (now - distance for distance in _grow_until(now - created - 1)),
        (created + distance for distance in _grow_until(now - created - 1)),
    )
    interleaved = filter(None, chain.from_iterable(zip_longest(*series)))
    return list(dict.fromkeys(interleaved))[:MAX_READS]


def _grow_until(limit: int) -> Iterator[int]:
    """
    Yield the Fibonacci numbers 1, 2, 3, 5, 8 and so on, up to `limit`.

    They include both odd and even distances. Puts and deletes often alternate, so reading only
    every other revision could miss a key every time.
    """
    distance, following = 1, 2
    while distance <= limit:
        yield distance
        distance, following = following, distance + following
