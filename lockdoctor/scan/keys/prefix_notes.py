"""Count the keys near a prefix, to tell the user if they may have scanned the wrong one."""

from __future__ import annotations

import contextlib

from msgspec.structs import replace

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.report.notes import EmptyPrefix, KeysOutside, SimilarPrefix, suggest_prefixes
from lockdoctor.errors import AccessDeniedError

MAX_KEYS_TO_COMPLETE = 10_000
"""To find the oldest key under a prefix, etcd loads all of them."""


async def check_empty_prefix(
    prefix: bytes, cluster: Cluster, stored: bytes | None
) -> EmptyPrefix | SimilarPrefix:
    """
    Return a note on an empty prefix, which suggests a similar prefix if one has keys.

    Args:
        stored: A similar prefix under which an earlier run saw keys. Its locks may be free now.
    """
    if stored is not None:
        with contextlib.suppress(AccessDeniedError):
            keys = await cluster.count_keys(stored)
            return SimilarPrefix(prefix=prefix, similar=stored, keys=keys)
    for similar in suggest_prefixes(prefix):
        with contextlib.suppress(AccessDeniedError):
            key_count = await cluster.count_keys(similar)
            if key_count and prefix.startswith(similar):
                # Keys created under the prefix since it was read are no sign of a typo.
                key_count -= await cluster.count_keys(prefix)
            if key_count > 0:
                note = SimilarPrefix(prefix=prefix, similar=similar, keys=key_count)
                return await _complete_last_segment(note, cluster)
    return EmptyPrefix(prefix)


async def _complete_last_segment(note: SimilarPrefix, cluster: Cluster) -> SimilarPrefix:
    """Extend a suggestion that ends in the middle of a name: /app/ instead of /ap."""
    if note.similar.endswith(b"/") or note.keys > MAX_KEYS_TO_COMPLETE:
        return note
    revision = (await cluster.read_revision(note.similar)).revision
    oldest = await cluster.oldest_keys(note.similar, revision)
    if oldest is None or not oldest.keys:
        return note
    rest, slash, _ = oldest.keys[0].key.removeprefix(note.similar).partition(b"/")
    completed = note.similar + rest + slash
    if completed == note.prefix:  # a key was created under it in the meantime
        return note
    return replace(note, similar=completed, keys=await cluster.count_keys(completed))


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
