"""Read the sibling keys that reveal what a named key is, and whether it may be waiting."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.configured_kinds import Neighbor
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.hand_made import cuts_possible_queue, find_keys_behind
from lockdoctor.core.locks.locks import Hold, Lock, LockKey, Seniority
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.go_etcd_lock import READERS_PREFIX, WRITERS_PREFIX, match_readers
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.errors import AccessDeniedError


async def read_neighbors(
    cluster: Cluster, keys: Iterable[LockKey], registry: RecipeRegistry
) -> frozenset[Neighbor]:
    """
    Return the existing sibling keys that help to identify the recipe of any of `keys`.

    Some recipes recognize a key only by the keys next to it, which a scan of that one key would
    miss. This sends one request per possible sibling. Keys that the user may not read are skipped.
    """
    candidates = {neighbor for key in keys for neighbor in _list_possible_neighbors(key, registry)}
    return frozenset(
        [
            neighbor
            for neighbor in sorted(candidates)
            if await _neighbor_exists(cluster, neighbor, registry)
        ]
    )


def _list_possible_neighbors(key: LockKey, registry: RecipeRegistry) -> Iterator[Neighbor]:
    """Yield the siblings that would identify a key, if they existed."""
    for recipe in registry.neighbor_recipes_for(key, registry.match_key(key)[0]):
        # `beside` names the recipes whose keys, in the same directory, confirm this recipe.
        if recipe.beside and recipe.lock_name(key) is not None:
            directory = recipe.directory_of(key.key) or b""
            yield from (Neighbor(name, directory) for name in recipe.beside.names)


async def _neighbor_exists(cluster: Cluster, neighbor: Neighbor, registry: RecipeRegistry) -> bool:
    """Return whether a key of the neighbor's recipe exists in its directory."""
    recipe = registry.by_name(neighbor.recipe)
    with contextlib.suppress(AccessDeniedError):
        prefix = recipe.match.prefix_in(neighbor.directory)
        # The filter leaves out keys without a lease that no recipe could match.
        keys = (await cluster.keys(prefix, registry.may_match_unleased)).keys
        matches = (key for key in keys if recipe.lock_name(key) is not None)
        return any(recipe.directory_of(key.key) == neighbor.directory for key in matches)
    return False


async def read_awaited_readers(cluster: Cluster, locks: Iterable[Lock]) -> dict[Hold, bytes]:
    """Return the reader that each go-etcd-lock writer waits for; empty if access is denied."""
    if writers := [lock.keys[0] for lock in locks if lock.name.startswith(WRITERS_PREFIX)]:
        with contextlib.suppress(AccessDeniedError):
            return match_readers(writers, (await cluster.keys(READERS_PREFIX)).keys)
    return {}


async def read_later_keys(
    cluster: Cluster, scanned: Mapping[bytes, Iterable[Lock]], policy: Policy
) -> frozenset[bytes]:
    """
    Return the keys that may be waiters in a queue that a prefix covers only in part.

    Seen in isolation, any key of a hand-made queue looks like the oldest, and thus like the holder.
    So this reads the whole directory, unless the etcd user may not read it.
    """
    directories = {
        prefix[: prefix.rfind(b"/") + 1]
        for prefix, locks in scanned.items()
        for lock in locks
        if lock.seniority is not Seniority.NONE and cuts_possible_queue(prefix, lock.name)
    }
    later: set[bytes] = set()
    for directory in sorted(directories):
        with contextlib.suppress(AccessDeniedError):
            keys = (await cluster.keys(directory, policy.may_matter)).keys
            locks = group_into_locks(keys, directory, policy)
            later.update(lock.name for lock in locks if lock.seniority is Seniority.LATER)
            # Once its siblings are visible, a key may turn out to be a waiter in a mutex's queue.
            later.update(key.key for lock in locks for key in lock.waiters)
            # The config may declare only one host's prefix as locks, so that the other hosts' keys
            # are of unknown kind. One of those keys may be older, and may be the real holder.
            by_prefix = (lock for lock in locks if policy.specific_kind_of(lock.name) is None)
            later |= find_keys_behind(locks, by_prefix)
    return frozenset(later)
