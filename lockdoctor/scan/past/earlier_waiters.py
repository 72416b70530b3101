"""Read old revisions to find waiters that gave up before the run began."""

import contextlib
from collections.abc import Sequence

from lockdoctor.core.inference.earlier_waiters import (
    EarlierWaiters,
    SearchTurn,
    choose_holders,
    choose_revisions,
    find_recent_revision,
    find_waiters_behind,
)
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, Kind, LockKey, Recipe
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.errors import ClusterError
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.past.previous_holds import are_old_reads_slow

MAX_READS = 64
"""The maximum number of old revisions read for each group of holders."""

MAX_KEYS_PER_READ = 50
"""The maximum number of keys returned by one read."""

MAX_SEARCH_S = 3.0
"""The maximum time spent on the search. It takes this long only on a slow network."""


async def read_earlier_waiters(
    cluster: Cluster,
    clock: Clock,
    prefixes: Sequence[PrefixReader],
    prior_runs: PriorRuns,
    turns: Sequence[SearchTurn],
) -> dict[Hold, EarlierWaiters]:
    """
    Return the waiters that gave up behind each holder before the run, found in old revisions.

    If a key was queued behind the current holder in an old revision and is gone now, it never
    acquired the lock. A failed read is not an error; it only means that fewer waiters are found.
    """
    budgets = [(key, MAX_READS // len(turn.chosen)) for turn in turns for key in turn.chosen]
    if not (prefixes and budgets):
        return {}
    # Each prefix was read at its own revision. Search up to the oldest of those, since the watches
    # cover only later revisions.
    now_revision = min(reader.first.revision for reader in prefixes)
    recent_revision = find_recent_revision(prior_runs.latest_revision_times, clock.now())
    created = {key.key: key.create_revision for reader in prefixes for key in reader.first.keys}
    give_up_at = clock.now() + MAX_SEARCH_S
    gave_up: dict[Hold, dict[Hold, tuple[LockKey, int]]] = {}
    with contextlib.suppress(ClusterError):
        for holder, read_budget in budgets:
            # A Go mutex's keys are `<name>/<lease ID>`, so its queue is the holder's directory.
            queue_prefix = holder.key.rpartition(b"/")[0] + b"/"
            if clock.now() >= give_up_at or await are_old_reads_slow(
                cluster, queue_prefix, now_revision
            ):
                continue
            for revision in choose_revisions(
                holder.create_revision, recent_revision, now_revision, read_budget
            ):
                snapshot = await cluster.oldest_keys(queue_prefix, revision, MAX_KEYS_PER_READ)
                for key in find_waiters_behind(holder, snapshot.keys if snapshot else ()):
                    if created.get(key.key) != key.create_revision:
                        gave_up.setdefault(holder.hold, {}).setdefault(key.hold, (key, revision))
                # None means compacted. Revisions come newest first, so the rest are compacted too.
                if snapshot is None or clock.now() >= give_up_at:
                    break
    return {hold: dict(waiters.values()) for hold, waiters in gave_up.items()}


def plan_search(
    prefixes: Sequence[PrefixReader], prior: PriorRuns, cached: SearchTurn
) -> list[SearchTurn]:
    """
    Choose the holders whose queues to search, in groups that each get their own read budget.

    Holds that are known to have blocked other clients form a separate group. Their severity depends
    on this search, so it would flap if other locks could use up their reads.

    Args:
        cached: The holders that were already chosen among the locks with a cached verdict.
    """
    present = [key for reader in prefixes for key in reader.first.keys]
    revision = min((reader.first.revision for reader in prefixes), default=0)
    due = {key.hold for key in cached.chosen}
    blocking: list[tuple[LockKey, Kind]] = []
    others: list[tuple[LockKey, Kind]] = []
    for lock in (lock for reader in prefixes for lock in reader.locks):
        is_mutex = lock.kind in CONTENDED_KINDS and lock.recipe is Recipe.GO_MUTEX
        holder = None if lock.foreign_holder else lock.holder
        if is_mutex and lock.queue_is_whole and holder and not (due and holder.hold in due):
            has_blocked = prior.blocking_since and holder.hold in prior.blocking_since
            (blocking if has_blocked else others).append((holder, lock.kind))
    groups = filter(None, (blocking, others))
    return [*(choose_holders(group, present, revision, prior.turn) for group in groups), cached]
