"""
Check that the sessions in an earlier run's wait cycle are still waiting for each other.

These clients call Lock with a timeout and retry. A single read is not enough: it may fall between
two attempts, or catch the key of a TryLock. A single attempt is not enough either, because a
healthy job may occasionally try another job's lock for a second.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice

from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S
from lockdoctor.core.inference.earlier_waiters import choose_revisions, find_waiters_behind
from lockdoctor.core.inference.retries import MAX_PAUSE_S, MIN_WAIT_S
from lockdoctor.core.interfaces import Clock, Cluster, StopRequest
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.rules.wait_graph import WaitEdge, list_waits_in_cycles
from lockdoctor.errors import ClusterError
from lockdoctor.scan.keys.lock_chain import MAX_LOCKS
from lockdoctor.scan.keys.prefix_reader import PrefixReader
from lockdoctor.scan.past.earlier_waiters import MAX_KEYS_PER_READ
from lockdoctor.scan.past.previous_holds import are_old_reads_slow

MIN_CONFIRM_S = 3.0
"""
The minimum time to poll for a lock attempt.

A `check` must have time both for this polling and for the reads that then confirm the attempt.
"""

MIN_QUEUED_READS, COUNTED_READS = 4, 6
"""A session counts as waiting if it is queued in 4 of the last 6 reads, MIN_WAIT_S apart."""

MAX_OLD_READS, MAX_OLD_READS_S = 16, 1.0
"""The maximum number of old revisions to read per session, and the time limit for all reads."""

_Wait = tuple[LockKey, LeaseId]
"""A holder's key, and the lease of a session that is queued behind it."""


async def confirm_retried_waits(
    cluster: Cluster,
    clock: Clock,
    readers: Sequence[PrefixReader],
    prior_runs: PriorRuns,
    *,
    stop: StopRequest,
    window_left_s: float,
) -> frozenset[tuple[Hold, LeaseId]]:
    """
    Poll the queues of each cycle, and return the (hold, waiting session) pairs that are confirmed.

    A pair is confirmed if the session is queued behind the hold in most of the recent reads.

    Args:
        window_left_s: How long the run can afford to wait out a pause between two attempts.
    """
    seen_by = clock.now() - MIN_WAIT_AGE_S
    wanted = dict(islice(_find_unconfirmed_waits(readers, prior_runs, seen_by), MAX_LOCKS))
    pending, began_at = set(wanted), clock.now()
    seen: set[LockKey] = set()
    stayed: set[_Wait] = set()
    queued_reads: dict[_Wait, list[bool]] = defaultdict(list)
    while pending:
        queued: set[_Wait] = set()
        for holder in {holder for holder, _ in pending}:
            keys = (await cluster.keys(holder.key.rpartition(b"/")[0] + b"/")).keys
            queue = sorted(keys, key=lambda key: key.create_revision)
            waiters = set(find_waiters_behind(holder, queue))
            queued |= {(holder, key.lease_id) for key in waiters}
            stayed |= {(holder, key.lease_id) for key in waiters & seen}
            seen |= waiters
        for wait in pending:
            queued_reads[wait].append(wait in queued)
        pending -= {
            wait for wait in stayed if sum(queued_reads[wait][-COUNTED_READS:]) >= MIN_QUEUED_READS
        }
        pause_s = 0.0 if stop.should_end_sampling else min(window_left_s, MAX_PAUSE_S)
        # Once an attempt has been seen, allow extra time for the reads that must confirm it.
        extra_s = MIN_QUEUED_READS * MIN_WAIT_S if seen else 0.0
        if not pending or clock.now() >= began_at + max(MIN_CONFIRM_S, pause_s) + extra_s:
            break
        await clock.sleep(MIN_WAIT_S)
    # `check` has no time to wait out a long pause between attempts, so a reported deadlock would
    # flap. To prevent that, keep the deadlock open if old revisions show any attempt since the
    # previous check.
    dated = [at.revision for at in prior_runs.latest_revision_times if at.answered_at <= seen_by]
    if dated and window_left_s <= 0 and (reported := [wait for wait in pending if wanted[wait]]):
        revisions = range(max(dated), readers[0].first.revision)
        pending -= await _read_past_attempts(cluster, clock, reported, revisions)
    return frozenset((holder.hold, session) for holder, session in wanted.keys() - pending)


async def _read_past_attempts(
    cluster: Cluster, clock: Clock, waits: Sequence[_Wait], revisions: range
) -> set[_Wait]:
    """Return the waits whose session joined the queue again within these revisions."""
    found, give_up_at = set[_Wait](), clock.now() + MAX_OLD_READS_S
    with contextlib.suppress(ClusterError):
        for holder, session in waits:
            prefix = holder.key.rpartition(b"/")[0] + b"/"
            if await are_old_reads_slow(cluster, prefix, revisions.stop):
                continue
            for revision in choose_revisions(revisions.start, 0, revisions.stop, MAX_OLD_READS):
                if clock.now() >= give_up_at:
                    return found
                old = await cluster.oldest_keys(prefix, revision, MAX_KEYS_PER_READ)
                keys = find_waiters_behind(holder, old.keys if old else ())
                if session in (key.lease_id for key in keys if key.create_revision > revisions[0]):
                    found.add((holder, session))
                    break
    return found


def _find_unconfirmed_waits(
    readers: Sequence[PrefixReader], prior_runs: PriorRuns, seen_by: float
) -> Iterator[tuple[_Wait, bool]]:
    """
    Yield the waits that earlier runs saw in a cycle before `seen_by`, and that need confirming.

    A wait needs no confirming if the very same key is still queued. Each wait is paired with
    whether the previous run reported its cycle as a deadlock.
    """
    if not prior_runs.queued_since:
        return
    locks = [lock for reader in readers for lock in reader.locks if lock.holder]
    seen = (
        WaitEdge(session, lock, lock.keys[0].lease_id)
        for lock in locks
        for session, since_at in prior_runs.queued_since.get(lock.keys[0].hold, {}).items()
        if since_at <= seen_by
    )
    unchanged = {
        (lock.id, key.lease_id)
        for lock in locks
        for key in lock.waiters
        if key.hold in prior_runs.holds and prior_runs.holds[key.hold].first_answered_at <= seen_by
    }
    deadlocked = {found.hold for found in prior_runs.findings if found.kind is VerdictKind.DEADLOCK}
    for cycle in list_waits_in_cycles(seen):
        was_reported = any(wait.lock.keys[0].hold in deadlocked for wait in cycle)
        for wait in cycle:
            if (wait.lock.id, wait.waiter) not in unchanged:
                yield (wait.lock.keys[0], wait.waiter), was_reported
