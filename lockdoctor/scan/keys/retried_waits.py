"""
Confirm that sessions which an earlier run saw queued in a cycle still wait for each other.

One read cannot show that: it may fall between two attempts, or catch the key of a TryLock.
"""

from __future__ import annotations

from collections.abc import Sequence

from lockdoctor.core.evidence.queue import MIN_STOOD_S
from lockdoctor.core.inference.earlier_waiters import find_waiters_behind
from lockdoctor.core.inference.retries import MIN_WAIT_S
from lockdoctor.core.interfaces import Clock, Cluster
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.rules.wait_graph import WaitEdge, list_waits_in_cycles
from lockdoctor.scan.keys.lock_chain import MAX_LOCKS
from lockdoctor.scan.keys.prefix_reader import PrefixReader

MAX_CONFIRM_S = 3.0
"""How long a run looks for the next attempts. It must fit into the timeout of a `check`."""


async def confirm_retried_waits(
    cluster: Cluster, clock: Clock, readers: Sequence[PrefixReader], prior_runs: PriorRuns
) -> frozenset[tuple[Hold, LeaseId]]:
    """Return each hold of such a cycle with the session whose key stayed behind it long enough."""
    waits = _list_unconfirmed_waits(readers, prior_runs, clock.now() - MIN_STOOD_S)[:MAX_LOCKS]
    wanted = {(wait.lock.keys[0], wait.waiter) for wait in waits}
    pending, give_up_at = set(wanted), clock.now() + MAX_CONFIRM_S
    seen: set[LockKey] = set()
    while pending:
        for holder in {holder for holder, _ in pending}:
            keys = (await cluster.keys(holder.key.rpartition(b"/")[0] + b"/")).keys
            queue = sorted(keys, key=lambda key: key.create_revision)
            waiters = set(find_waiters_behind(holder, queue))
            pending -= {(holder, key.lease_id) for key in waiters & seen}
            seen |= waiters
        if not pending or clock.now() >= give_up_at:
            break
        await clock.sleep(MIN_WAIT_S)
    return frozenset((holder.hold, session) for holder, session in wanted - pending)


def _list_unconfirmed_waits(
    readers: Sequence[PrefixReader], prior_runs: PriorRuns, seen_by: float
) -> list[WaitEdge]:
    """Return the waits that runs saw in a cycle by a time, unless the same key is still queued."""
    if not prior_runs.queued_since:
        return []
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
    waits = (wait for cycle in list_waits_in_cycles(seen) for wait in cycle)
    return [wait for wait in waits if (wait.lock.id, wait.waiter) not in unchanged]
