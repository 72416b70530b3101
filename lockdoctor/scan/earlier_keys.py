"""Read old revisions to find other keys that the lease of a flagged holder has had."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from itertools import chain, islice, zip_longest

from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.report import Report
from lockdoctor.analysis.shared_sessions import find_holder_to_trace, mark_reused_leases
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.interfaces import Cluster
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import WHOLE_CLUSTER_PREFIXES, Hold, LockKey, Recipe
from lockdoctor.output.messages.suggested_commands import lock_directory
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.previous_holds import FIRST_WRITE_REVISION, are_old_reads_slow

MAX_LOCKS = 4
"""How many locks are searched, the worst first. A report suggests steps for no more."""

MAX_READS = 36
"""The most old revisions that are read for one lock."""

MAX_KEYS = 100
MAX_VALUE_BYTES = 8 << 10
"""A directory with more keys, or more data, is not searched: the gRPC proxy caches each read."""

MAX_SEARCH_S = 1.0


async def add_earlier_keys(report: Report, environment: ScanEnvironment) -> Report:
    """
    Add to the worst findings that their holder's lease had another key, if old revisions show it.

    Only a sample of revisions is read, and a failed read only ends the search.
    """
    clock, stop = environment.clock, environment.stop
    mutexes = (lock for lock in report.lock_groups if lock.lock.recipe is Recipe.GO_MUTEX)
    held = ((lock, key) for lock in mutexes if (key := find_holder_to_trace(lock)))
    uses: list[tuple[LeaseId, Hold]] = []
    give_up_at = clock.now() + MAX_SEARCH_S
    try:
        for lock, holder in islice(held, MAX_LOCKS):
            if stop.reason or clock.now() >= give_up_at:
                break
            async for keys in _read_old_keys(environment.cluster, lock, holder, report):
                others = [key for key in keys if key.lease_id == holder.lease_id]
                others = [key for key in others if key.hold != holder.hold]
                uses += ((key.lease_id, key.hold) for key in others)
                if others or stop.reason or clock.now() >= give_up_at:
                    break
    except ClusterError:
        pass
    except asyncio.CancelledError:
        if stop.reason is None:  # not our own stop request
            raise
    if not uses:
        return report
    return replace(report, lock_groups=tuple(mark_reused_leases(report.lock_groups, uses)))


async def _read_old_keys(
    cluster: Cluster, lock: LockReport, holder: LockKey, report: Report
) -> AsyncIterator[tuple[LockKey, ...]]:
    """Yield the keys around a lock as they were at several old revisions."""
    now = report.cluster.revision
    revisions = choose_revisions(holder.create_revision, now)
    directory = await _choose_directory(cluster, lock, now) if revisions else None
    if directory is None:
        return
    compacted = 0
    for revision in revisions:
        if revision > compacted:
            snapshot = await cluster.oldest_keys(directory, revision, MAX_KEYS)
            if snapshot is None:
                compacted = revision
            else:
                yield tuple(snapshot.keys)


async def _choose_directory(cluster: Cluster, lock: LockReport, revision: int) -> bytes | None:
    """Return the widest range that is cheap to read: the prefix, the directory, or the queue."""
    name = lock.lock.name
    candidates = {lock.prefix, lock_directory(name), name + b"/"} - WHOLE_CLUSTER_PREFIXES
    for directory in sorted(candidates, key=len):
        try:
            if directory != name + b"/" and not await _is_small(cluster, directory, revision):
                continue
            if not await are_old_reads_slow(cluster, directory, revision):
                return directory
        except AccessDeniedError:
            continue
    return None


async def _is_small(cluster: Cluster, directory: bytes, revision: int) -> bool:
    if await cluster.count_keys(directory) > MAX_KEYS:
        return False
    snapshot = await cluster.oldest_keys(directory, revision, MAX_KEYS)
    return snapshot is not None and sum(key.value_size for key in snapshot.keys) <= MAX_VALUE_BYTES


def choose_revisions(created: int, now: int) -> list[int]:
    """
    Choose up to MAX_READS revisions, at growing distances from a key's creation and from now.

    A shared session was in use just before it acquired the lock, just after, or still is.
    """
    series = (
        (created - distance for distance in _grow_until(created - FIRST_WRITE_REVISION)),
        (now - distance for distance in _grow_until(now - created - 1)),
        (created + distance for distance in _grow_until(now - created - 1)),
    )
    interleaved = filter(None, chain.from_iterable(zip_longest(*series)))
    return list(dict.fromkeys(interleaved))[:MAX_READS]


def _grow_until(limit: int) -> Iterator[int]:
    """Yield 1, 2, 3, 5, 8 and so on. Puts and deletes alternate, so odd and even must both come."""
    distance, following = 1, 2
    while distance <= limit:
        yield distance
        distance, following = following, distance + following
