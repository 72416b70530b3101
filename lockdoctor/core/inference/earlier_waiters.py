"""
Find waiters that gave up behind the current holder before the run began.

etcd keeps old revisions until it is compacted. A key that was queued behind the holder at an old
revision, and is gone while that holder still holds the lock, never acquired it. Only a sample of
revisions is read, so the result is a lower bound.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from random import Random
from typing import NamedTuple, TypeAlias

from lockdoctor.core.locks.locks import Kind, LockKey
from lockdoctor.core.model.prior_runs import RevisionTime

MAX_LOCKS = 8
"""The maximum number of locks of each group that one run searches: blocking, cached, other."""

REVISIONS_PER_ATTEMPT = 2
"""An attempt that gave up took two revisions: one wrote its key, and one deleted it."""

RECENT_S = 600.0
"""
A give-up is recent for this long, or until the next run if that is later. Otherwise a leak whose
callers try less often than `check` runs would be CRITICAL only now and then.
"""

EarlierWaiters: TypeAlias = Mapping[LockKey, int]
"""The waiters that gave up behind one holder, each with the last revision that had its key."""


def find_recent_revision(revision_times: Sequence[RevisionTime], now: float) -> int:
    """Return the revision from which on a give-up is recent; 0 if no run has dated a revision."""
    oldest = min((timed.revision for timed in revision_times), default=0)
    old = (timed.revision for timed in revision_times if timed.answered_at <= now - RECENT_S)
    return max(old, default=oldest)


class SearchTurn(NamedTuple):
    """The holders that one run searches behind."""

    chosen: Sequence[LockKey] = ()
    candidates: Sequence[LockKey] = ()
    """The holders of all locks that may have had a waiter, chosen or not."""


def count_postponed(turns: Sequence[SearchTurn]) -> int:
    """Count the locks that are left for later runs. A lock can be a candidate in two groups."""
    candidates = {key.key for turn in turns for key in turn.candidates}
    return len(candidates.difference(key.key for turn in turns for key in turn.chosen))


def choose_holders(
    holders: Iterable[tuple[LockKey, Kind]], present: Iterable[LockKey], revision: int, turn: int
) -> SearchTurn:
    """
    Choose up to MAX_LOCKS holders behind which a waiter may have come and gone.

    A give-up changes no leader's verdict, so leaders get only the room that locks leave.

    Args:
        present: Keys that exist now. The revisions that wrote them belong to no such waiter.
        revision: The cluster's current revision.
        turn: The number of this run. Each continues where the one before has stopped.
    """
    explained = sorted({key.mod_revision for key in present})

    def has_room(holder: LockKey) -> bool:
        """Return whether enough revisions are unaccounted for to fit a waiter's put and delete."""
        # `explained` lists, in order, the revisions that wrote the keys that still exist.
        explained_count = len(explained) - bisect_right(explained, holder.create_revision)
        return revision - holder.create_revision - explained_count >= REVISIONS_PER_ATTEMPT

    locks: list[LockKey] = []
    leaders: list[LockKey] = []
    for holder, kind in holders:
        if has_room(holder):
            (locks if kind is Kind.LOCK else leaders).append(holder)
    chosen = _take_in_turn(locks, MAX_LOCKS, turn)
    spare = _take_in_turn(leaders, MAX_LOCKS - len(chosen), turn)
    return SearchTurn([*chosen, *spare], locks)


def _take_in_turn(holders: list[LockKey], number: int, turn: int) -> list[LockKey]:
    # By age, so that new holds do not move the old ones from their turn.
    holders = sorted(holders, key=attrgetter("create_revision"))
    start = turn * number % len(holders) if holders else 0
    return (holders[start:] + holders[:start])[:number]


def choose_revisions(
    create_revision: int, recent_revision: int, now_revision: int, max_reads: int
) -> list[int]:
    """
    Choose at most `max_reads` revisions between the holder's creation and now, the newest first.

    Args:
        recent_revision: Half of the reads go to revisions from this one on. Otherwise a hold that
            has lasted for weeks would dilute the last few minutes.
    """
    all_revisions = range(create_revision + 1, now_revision)
    if len(all_revisions) <= max_reads:
        return list(reversed(all_revisions))
    # Random, not evenly spaced: puts and deletes alternate, and an even stride can miss every put.
    choose = Random(now_revision).sample  # noqa: S311 - not a secret
    latest = range(max(recent_revision, all_revisions.start), now_revision)
    chosen = {*choose(latest, min(len(latest), max_reads // 2))}
    chosen.update(choose(all_revisions, max_reads - len(chosen)))
    return sorted(chosen, reverse=True)


def find_waiters_behind(holder: LockKey, queue: Sequence[LockKey]) -> Iterator[LockKey]:
    """Yield the waiters in an old state of the queue, if the holder already held the lock then."""
    if queue and queue[0].hold == holder.hold:
        # The lock's name is the key without its last path segment.
        name = holder.key.rpartition(b"/")[0]
        # Keys in subdirectories of that name belong to other, nested locks.
        yield from (key for key in queue[1:] if key.key.rpartition(b"/")[0] == name)
