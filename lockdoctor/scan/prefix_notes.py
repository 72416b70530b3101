"""Count the keys near a prefix, to tell the user if they may have scanned the wrong one."""

from __future__ import annotations

import contextlib

from lockdoctor.analysis.notes import EmptyPrefix, KeysOutside, SimilarPrefix, suggest_prefixes
from lockdoctor.errors import AccessDeniedError
from lockdoctor.interfaces import Cluster


async def check_empty_prefix(prefix: bytes, cluster: Cluster) -> EmptyPrefix | SimilarPrefix:
    """Return a note on an empty prefix, which suggests a similar prefix if one has keys."""
    for similar in suggest_prefixes(prefix):
        with contextlib.suppress(AccessDeniedError):
            key_count = await cluster.count_keys(similar)
            if key_count and prefix.startswith(similar):
                # Keys created under the prefix since it was read are no sign of a typo.
                key_count -= await cluster.count_keys(prefix)
            if key_count > 0:
                return SimilarPrefix(prefix=prefix, similar=similar, keys=key_count)
    return EmptyPrefix(prefix)


async def count_keys_outside(cluster: Cluster) -> KeysOutside | None:
    """
    Return a note on the keys that do not start with /; None if there are none.

    The note has no count if this etcd user may not read those keys.
    """
    try:
        key_count = await cluster.count_keys(b"/", outside=True)
    except AccessDeniedError:
        return KeysOutside(None)
    return KeysOutside(key_count) if key_count else None
