"""The lookup tables of a source analysis: items by a key, and the results of a method."""

from collections.abc import Callable, Iterable
from functools import cache, cached_property, partial
from typing import Concatenate, cast


def group_by[T, K](items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Return the items that have each key, in their order."""
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups


def cached_method[S, **P, R](
    method: Callable[Concatenate[S, P], R],
) -> cached_property[Callable[P, R]]:
    """Cache a method's results in its object. `functools.cache` would keep every object alive."""
    return cached_property(lambda self: cast("Callable[P, R]", cache(partial(method, self))))
