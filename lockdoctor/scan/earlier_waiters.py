"""Read old revisions to find waiters that gave up before the run began."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from lockdoctor.analysis.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.errors import ClusterError
from lockdoctor.inference.earlier_waiters import (
    choose_holders,
    choose_revisions,
    find_waiters_behind,
)
from lockdoctor.interfaces import Clock, Cluster
from lockdoctor.locks.locks import Hold, Kind, LockKey, Recipe
from lockdoctor.locks.policy import Policy
from lockdoctor.model.prior_runs import RevisionTime
from lockdoctor.scan.prefix_reader import PrefixReader
from lockdoctor.scan.previous_holds import are_old_reads_slow

MAX_READS = 64
"""The maximum number of old revisions read in one run, for all locks together."""

MAX_KEYS_PER_READ = 50
"""The maximum number of keys returned by one read."""

MAX_SEARCH_S = 3.0
"""The maximum time spent on the search. It takes this long only on a slow network."""


async def read_earlier_waiters(
    cluster: Cluster,
    clock: Clock,
    prefixes: Sequence[PrefixReader],
    policy: Policy,
    revision_times: Sequence[RevisionTime],
) -> dict[Hold, tuple[LockKey, ...]]:
    """
    Return the waiters that gave up behind each holder before the run, found in old revisions.

    A key that was queued behind the holder then and is gone now never acquired the lock. A failed
    read only makes the result smaller.

    Args:
        revision_times: Revisions whose times earlier runs stored.
    """
    if not prefixes:
        return {}
    present = [key for reader in prefixes for key in reader.first.keys]
    # Each prefix is read at its own revision. Up to the oldest of them, no watch sees the waiters.
    now_revision = min(reader.first.revision for reader in prefixes)
    # Choose a few holders with enough revisions since their creation for a waiter to come and go.
    holders = choose_holders(_find_suspect_holders(prefixes, policy), present, now_revision)
    if not holders:
        return {}
    # Half of the reads go to recent revisions, or a weeks-old hold would dilute the last minutes.
    recent_at = clock.now() - BLOCKING_WARNS_AFTER_S
    recent_revision = max(
        (timed.revision for timed in revision_times if timed.answered_at <= recent_at), default=0
    )
    present_holds, give_up_at = {key.hold for key in present}, clock.now() + MAX_SEARCH_S
    gave_up: dict[Hold, dict[Hold, LockKey]] = {}
    with contextlib.suppress(ClusterError):
        for holder in holders:
            # A Go mutex's keys are `<name>/<lease ID>`, so its queue is the holder's directory.
            queue_prefix = holder.key.rpartition(b"/")[0] + b"/"
            if clock.now() >= give_up_at or await are_old_reads_slow(
                cluster, queue_prefix, now_revision
            ):
                continue
            read_budget = MAX_READS // len(holders)
            for revision in choose_revisions(
                holder.create_revision, recent_revision, now_revision, read_budget
            ):
                snapshot = await cluster.oldest_keys(queue_prefix, revision, MAX_KEYS_PER_READ)
                for key in find_waiters_behind(holder, snapshot.keys if snapshot else ()):
                    if key.hold not in present_holds:
                        gave_up.setdefault(holder.hold, {})[key.hold] = key
                # None means compacted. Revisions come newest first, so the rest are compacted too.
                if snapshot is None or clock.now() >= give_up_at:
                    break
    return {hold: tuple(keys.values()) for hold, keys in gave_up.items()}


def _find_suspect_holders(prefixes: Sequence[PrefixReader], policy: Policy) -> Iterator[LockKey]:
    """
    Yield the holders of Go mutexes that have no configured hold limit.

    Only their verdicts depend on waiters that gave up. A lock is skipped if its holder is uncertain
    or is an unrelated key.
    """
    for lock in (lock for reader in prefixes for lock in reader.locks):
        is_mutex = lock.kind is Kind.LOCK and lock.recipe is Recipe.GO_MUTEX
        holder = lock.holder if lock.queue_is_whole and not lock.foreign_holder else None
        if is_mutex and holder and policy.thresholds_for(lock.name).configured_limit_s is None:
            yield holder
