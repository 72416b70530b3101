"""
Find waiters that gave up behind the current holder before the run began.

etcd keeps old revisions until it is compacted. Suppose that a key was queued behind the holder at
an old revision. If the key is gone now, and the same holder still has the lock, the key never
acquired it. Only a sample of revisions is read, so the number of waiters found is a lower bound.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from random import Random
from typing import NamedTuple

from lockdoctor.core.locks.locks import Kind, LockKey
from lockdoctor.core.model.prior_runs import RevisionTime

MAX_LOCKS = 8
"""
The maximum number of locks that one run searches per group.

The three groups are the blocking locks, the cached locks, and all others.
"""

REVISIONS_PER_ATTEMPT = 2
"""A waiter that gave up used two revisions: one to write its key, and one to delete it."""

RECENT_S = 600.0
"""
A waiter counts as having given up recently for this long, or until the next run if that is later.

Suppose that `check` runs every minute, and a leaked lock's callers try it every five. Without this
period, the finding would be CRITICAL in only one check out of five.
"""

type EarlierWaiters = Mapping[LockKey, int]
"""The waiters that gave up behind one holder, each with the last revision at which it was seen."""


def find_recent_revision(revision_times: Sequence[RevisionTime], now: float) -> int:
    """Return the first revision that counts as recent; 0 if no revision has a known time."""
    oldest = min((timed.revision for timed in revision_times), default=0)
    old = (timed.revision for timed in revision_times if timed.answered_at <= now - RECENT_S)
    return max(old, default=oldest)


class SearchTurn(NamedTuple):
    """The holders that one run checks for waiters that gave up, by reading old revisions."""

    chosen: Sequence[LockKey] = ()
    candidates: Sequence[LockKey] = ()
    """The holders of all locks that may have had a waiter, including those that were not chosen."""


def count_postponed(turns: Sequence[SearchTurn]) -> int:
    """Count the locks that are left for later runs. A lock can be a candidate in two groups."""
    candidates = {key.key for turn in turns for key in turn.candidates}
    return len(candidates.difference(key.key for turn in turns for key in turn.chosen))


def choose_holders(
    holders: Iterable[tuple[LockKey, Kind]], present: Iterable[LockKey], revision: int, turn: int
) -> SearchTurn:
    """
    Choose up to MAX_LOCKS holders that may have had a waiter that gave up.

    Locks come first. Leaders only fill the remaining slots, because a waiter that gave up does not
    change a leader's verdict.

    Args:
        present: The keys that exist now. The revisions that wrote them are accounted for, so they
            cannot belong to a waiter that gave up.
        revision: The cluster's current revision.
        turn: The number of this run. Successive runs rotate through the holders.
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
    # Sort by age, so that new holds go to the end and do not shift the older ones in the rotation.
    holders = sorted(holders, key=attrgetter("create_revision"))
    start = turn * number % len(holders) if holders else 0
    return (holders[start:] + holders[:start])[:number]


def choose_revisions(
    create_revision: int, recent_revision: int, now_revision: int, max_reads: int
) -> list[int]:
    """
    Choose at most `max_reads` revisions between the holder's creation and now, the newest first.

    Args:
        recent_revision: Half of the reads are at or after this revision. Otherwise, if a hold has
            lasted for weeks, hardly any read would fall in the last few minutes.
    """
    all_revisions = range(create_revision + 1, now_revision)
    if len(all_revisions) <= max_reads:
        return list(reversed(all_revisions))
    # Pick revisions at random. Puts and deletes alternate, so evenly spaced reads could miss every
    # put.
    choose = Random(now_revision).sample  # noqa: S311 - not a secret
    latest = range(max(recent_revision, all_revisions.start), now_revision)
    chosen = {*choose(latest, min(len(latest), max_reads // 2))}
    chosen.update(choose(all_revisions, max_reads - len(chosen)))
    return sorted(chosen, reverse=True)


def find_waiters_behind(holder: LockKey, queue: Sequence[LockKey]) -> Iterator[LockKey]:
    """Yield the waiters in a queue read at an old revision, if `holder` already held the lock."""
    if queue and queue[0].hold == holder.hold:
        # The lock's name is the key without its last path segment.
        name = holder.key.rpartition(b"/")[0]
        # Keys in subdirectories of that name belong to other, nested locks.
        yield from (key for key in queue[1:] if key.key.rpartition(b"/")[0] == name)
