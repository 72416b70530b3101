"""Read the sibling keys that reveal what kind of key a named key is."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.configured_kinds import Neighbor
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.errors import AccessDeniedError


async def read_neighbors(
    cluster: Cluster, keys: Iterable[LockKey], registry: RecipeRegistry
) -> frozenset[Neighbor]:
    """
    Return the sibling keys that exist and reveal what kind of key one of `keys` is.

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
