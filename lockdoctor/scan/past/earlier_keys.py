"""
Search old revisions for other keys that were attached to a flagged holder's lease.

Another key shows that the session is shared, so revoking its lease could break more than one lock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.analysis.shared_sessions import find_holder_to_trace, mark_reused_leases
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import WHOLE_CLUSTER_PREFIXES, Hold, LockKey, Recipe
from lockdoctor.core.locks.policy import Policy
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

_PLAN_BUDGET = _Budget(max_locks=10, max_s=15.0)
"""The budget for `revoke`: its default maximum of locks, and enough time for a busy machine."""


async def add_earlier_keys(
    report: Report, environment: ScanEnvironment, request: ScanRequest
) -> Report:
    """
    Mark the worst findings whose holder's lease had another key in an old revision.

    Only a sample of the revisions is read. If the search is for `revoke` and is cut short, a
    coverage gap is added to the report.
    """
    is_for_plan = request.mode is ScanMode.REVOKE
    search = _Search(environment, _PLAN_BUDGET if is_for_plan else _REPORT_BUDGET)
    try:
        await search.run(report, request.policy)
    except ClusterError as error:
        search.cut_short_by = str(error).rstrip(".")
    except asyncio.CancelledError:
        if environment.stop.reason is None:  # not caused by our own stop request
            raise
    if is_for_plan and search.cut_short_by:
        gap = CoverageGap(what=Part.EARLIER_KEYS, count=None, why=search.cut_short_by)
        report = replace(report, coverage_gaps=(*report.coverage_gaps, gap))
    if not search.uses:
        return report
    locks = mark_reused_leases(report.lock_groups, search.uses, request.policy)
    return replace(report, lock_groups=tuple(locks))


class _Search:
    """One run's search of old revisions."""

    def __init__(self, environment: ScanEnvironment, budget: _Budget) -> None:
        self.uses: list[tuple[LeaseId, Hold]] = []
        """The other keys that were found, each with its lease."""
        self.cut_short_by: CoverageGapReason | str | None = None
        self._environment = environment
        self._max_locks = budget.max_locks
        self._give_up_at = environment.clock.now() + budget.max_s

    async def run(self, report: Report, policy: Policy) -> None:
        """Search for other keys on the holder's lease of each of the report's worst findings."""
        mutexes = (lock for lock in report.lock_groups if lock.lock.recipe is Recipe.GO_MUTEX)
        held = ((lock, key) for lock in mutexes if (key := find_holder_to_trace(lock, policy)))
        for lock, holder in islice(held, self._max_locks):
            if self._should_stop():
                return
            await self._search_around(lock, holder, report.cluster.revision)
        if next(held, None):
            self.cut_short_by = CoverageGapReason.TOO_MANY_LOCKS

    def _should_stop(self) -> bool:
        is_late = self._environment.clock.now() >= self._give_up_at
        if is_late:
            self.cut_short_by = CoverageGapReason.TOO_SLOW
        return is_late or self._environment.stop.reason is not None

    async def _search_around(self, lock: LockReport, holder: LockKey, now: int) -> None:
        """Read the keys near a lock at old revisions, until one is found on the holder's lease."""
        revisions = choose_revisions(holder.create_revision, now)
        directory = await self._choose_directory(lock, now) if revisions else None
        if directory is None:
            return
        compacted = 0
        for revision in revisions:
            if revision <= compacted:
                continue
            if self._should_stop():
                return
            snapshot = await self._environment.cluster.oldest_keys(directory, revision, MAX_KEYS)
            if snapshot is None:
                compacted = revision
                continue
            own = (key for key in snapshot.keys if key.lease_id == holder.lease_id)
            if others := [(key.lease_id, key.hold) for key in own if key.hold != holder.hold]:
                self.uses += others
                return

    async def _choose_directory(self, lock: LockReport, revision: int) -> bytes | None:
        """Return the widest range that is cheap to read: the prefix, directory or queue."""
        cluster, name = self._environment.cluster, lock.lock.name
        candidates = {lock.prefix, lock_directory(name), name + b"/"} - WHOLE_CLUSTER_PREFIXES
        for directory in sorted(candidates, key=len):
            try:
                if directory != name + b"/" and not await _is_small(cluster, directory, revision):
                    continue
                if not await are_old_reads_slow(cluster, directory, revision):
                    return directory
            except AccessDeniedError:
                continue
            self.cut_short_by = CoverageGapReason.TOO_SLOW
        return None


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
