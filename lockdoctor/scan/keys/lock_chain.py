"""Follow a lock's holder to the locks that it waits for, which might form a deadlock."""

import contextlib
from collections.abc import Iterable

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import QueueId, queue_of_key
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.errors import AccessDeniedError

MAX_LOCKS = 20
"""The maximum number of locks to follow from one holder to the next."""


async def follow_lock_chain(
    cluster: Cluster,
    queues: Iterable[QueueId],
    registry: RecipeRegistry,
    *,
    is_script: bool = False,
) -> frozenset[QueueId]:
    """
    Return the given queues, plus all queues in which their holders have a key, transitively.

    A holder that waits for another lock may be part of a deadlock, so that lock is scanned too.
    Only queues with waiters are followed, and the search stops at about MAX_LOCKS queues.

    Args:
        is_script: Stop at a key that may not be read, such as a holder's registration. A script
            may delete a lease's keys only in scanned queues, so to see more would delete more.
    """
    reached, pending = set(queues), list(queues)
    followed: set[LeaseId] = set()
    # If a read is denied, return the queues that were reached until then.
    with contextlib.suppress(AccessDeniedError):
        while pending and len(reached) < MAX_LOCKS:
            keys = await read_queue(cluster, pending[-1], registry)
            pending.pop()
            # The oldest key is the holder, and any further key is a waiter.
            if len(keys) > 1 and keys[0].has_lease and keys[0].lease_id not in followed:
                followed.add(keys[0].lease_id)
                own = await _read_lease_keys(cluster, keys[0].lease_id, skips_denied=not is_script)
                new_queues = {queue_of_key(key, registry) for key in own} - reached
                reached |= new_queues
                pending += new_queues
        return frozenset(reached)
    # A scan fails on a queue that it may not read. A script must, but a person can be told instead.
    return frozenset(reached if is_script else reached.difference(pending).union(queues))


async def read_queue(cluster: Cluster, queue: QueueId, registry: RecipeRegistry) -> list[LockKey]:
    """Read the keys of a queue, the oldest first."""
    prefix = registry.definition_of(queue.recipe).queue_prefix(queue.name)
    keys = (await cluster.keys(prefix)).keys
    members = (key for key in keys if queue_of_key(key, registry) == queue)
    return sorted(members, key=lambda key: key.create_revision)


async def _read_lease_keys(
    cluster: Cluster, lease_id: LeaseId, *, skips_denied: bool
) -> list[LockKey]:
    """Read up to MAX_LOCKS of a lease's keys."""
    keys: list[LockKey] = []
    skipped = [AccessDeniedError] if skips_denied else []
    async for sample in cluster.read_leases([lease_id], with_keys=True):
        if isinstance(sample, LeaseSample):
            # The attached keys are None if this etcd user may not list them.
            for name in (sample.attached_keys or ())[:MAX_LOCKS]:
                with contextlib.suppress(*skipped):
                    keys += await read_single_key(cluster, name)
    return keys


async def read_single_key(cluster: Cluster, name: bytes) -> list[LockKey]:
    """Read one key. The list is empty if the key does not exist."""
    return [key for key in (await cluster.keys(name)).keys if key.key == name]
