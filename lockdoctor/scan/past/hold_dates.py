"""
Date the holders that no run has seen, by the revisions that runs on other prefixes have stored.

A mutex's key can wait before it holds, so its create revision dates only the key. But if it was the
first of its queue at a revision whose time is known, it has held the lock ever since.
"""

from __future__ import annotations

import contextlib
import heapq
from collections.abc import Iterable, Sequence

from lockdoctor.core.inference.lease_origin import decode_lease_origin
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.locks import Hold, Kind, Lock, LockKey, Recipe
from lockdoctor.core.model.prior_runs import KeySightings, PriorRuns, RevisionTime
from lockdoctor.errors import ClusterError
from lockdoctor.scan.past.previous_holds import MAX_SEARCH_S, are_old_reads_slow

MAX_HOLDERS = 50
"""The maximum number of holders that one run dates. The oldest come first."""


async def read_hold_dates(
    cluster: Cluster, clock: Clock, locks: Iterable[Lock], prior_runs: PriorRuns
) -> dict[Hold, KeySightings]:
    """Return the sightings that earlier runs would have stored, had they read these locks."""
    if not prior_runs.revision_times:
        return {}
    times = sorted(
        {*prior_runs.revision_times, *prior_runs.latest_revision_times},
        key=lambda timed: (timed.revision, timed.answered_at),
    )
    holders = (
        lock.holder
        for lock in locks
        if lock.holder and lock.holder.hold not in prior_runs.holds
        if lock.kind is Kind.LOCK and lock.recipe is Recipe.GO_MUTEX
        if lock.queue_is_whole and not lock.foreign_holder
    )
    dates, give_up_at = {}, clock.now() + MAX_SEARCH_S
    with contextlib.suppress(ClusterError):  # the other holds then count from this run
        for holder in heapq.nsmallest(MAX_HOLDERS, holders, key=lambda key: key.create_revision):
            if clock.now() >= give_up_at:
                break
            possible = _select_possible_times(holder, times, clock.now())
            if held := await _find_first_held(cluster, holder, possible):
                dates[holder.hold] = KeySightings(
                    first_answered_at=held.answered_at,
                    last_asked_at=held.asked_at,
                    held_first_answered_at=held.answered_at,
                )
    return dates


def _select_possible_times(
    holder: LockKey, times: Iterable[RevisionTime], now: float
) -> list[RevisionTime]:
    """Return the times at which both the key and its lease can have existed."""
    # A re-created cluster uses the same revisions again, and a run on another prefix has stored no
    # key that would show it. But the lease's ID says when its member was started.
    origin = decode_lease_origin(holder.lease_id, (), now)
    return [
        timed
        for timed in times
        if timed.revision >= holder.create_revision
        if origin is None or timed.answered_at >= origin.not_before_at
    ]


async def _find_first_held(
    cluster: Cluster, holder: LockKey, times: Sequence[RevisionTime]
) -> RevisionTime | None:
    """Bisect for the first of these times whose revision is still readable, and shows the hold."""
    queue_prefix = holder.key.rpartition(b"/")[0] + b"/"
    if not times or await are_old_reads_slow(cluster, queue_prefix, times[-1].revision):
        return None
    low, high = 0, len(times)
    index = 0  # most holders never waited, so try the earliest first
    while low < high:
        snapshot = await cluster.oldest_keys(queue_prefix, times[index].revision)
        if snapshot and snapshot.keys and snapshot.keys[0].hold == holder.hold:
            high = index
        else:
            low = index + 1
        index = (low + high) // 2
    return times[high] if high < len(times) else None
