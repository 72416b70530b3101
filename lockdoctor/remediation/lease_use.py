"""Read what a scan does not: which holds a lease has ever had, and whether it is in a cycle now."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockId, LockKey
from lockdoctor.core.rules.wait_graph import FIFO_RECIPES, WaitGraph
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.context import RemediationContext, read_queue
from lockdoctor.scan.keys.lock_chain import follow_lock_chain


class HoldCounter:
    """Counts the holds that each lease has ever had. It replays etcd's history at most once."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._has_replayed = False
        self._counts: Counter[LeaseId] | None = None

    async def count_holds(self, lease_id: LeaseId) -> int | None:
        """Return how many keys were ever on a lease, counting each creation; None if unknown."""
        if not self._has_replayed:
            self._has_replayed = True
            if (uses := await self._cluster.replay_history()) is not None:
                self._counts = Counter(lease for lease, _ in uses)
        return None if self._counts is None else self._counts[lease_id]


async def find_waits_in_cycle(
    context: RemediationContext, lease_id: LeaseId, keys: Collection[LockKey]
) -> frozenset[bytes]:
    """
    Return those of a lease's keys that wait in a cycle of the current keys, however young it is.

    The scan cannot say: it reports a cycle only after 30s, and with --force it does not wait.
    """
    queues = {queue_of_key(key, context.recipes) for key in keys}
    mutexes = [queue for queue in queues if queue.recipe in FIFO_RECIPES]
    locks: dict[LockId, Lock] = {}
    for queue in await follow_lock_chain(context.cluster, mutexes, context.recipes):
        if queue.recipe in FIFO_RECIPES:
            with contextlib.suppress(AccessDeniedError):
                _, found = await read_queue(context, LockId(queue.name, queue.recipe))
                locks |= {lock.id: lock for lock in found if lock.name == queue.name}
    cycles = (cycle.sessions for cycle in WaitGraph(locks.values()).find_cycles())
    sessions = next((sessions for sessions in cycles if lease_id in sessions), frozenset())
    awaited = (lock for lock in locks.values() if lock.holder and lock.holder.lease_id in sessions)
    return frozenset(
        key.key for lock in awaited for key in lock.waiters if key.lease_id == lease_id
    )
