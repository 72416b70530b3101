"""Count the keys near a prefix, to tell the user if they may have scanned the wrong one."""

import contextlib

from msgspec.structs import replace

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.report.notes import EmptyPrefix, KeysOutside, SimilarPrefix, suggest_prefixes
from lockdoctor.errors import AccessDeniedError

MAX_KEYS_TO_COMPLETE = 10_000
"""
The oldest key under a suggested prefix is looked up only if there are at most this many keys.

etcd has to load all keys under a prefix to find the oldest.
"""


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
            if note := await _try_suggestion(prefix, similar, cluster):
                return note
    return EmptyPrefix(prefix)


async def _try_suggestion(prefix: bytes, similar: bytes, cluster: Cluster) -> SimilarPrefix | None:
    """Return a note if the similar prefix has keys, other than keys under `prefix` itself."""
    note = SimilarPrefix(prefix=prefix, similar=similar, keys=await cluster.count_keys(similar))
    if not note.keys:
        return None
    is_whole_name, includes_prefix = similar.endswith(b"/"), prefix.startswith(similar)
    if note.keys > MAX_KEYS_TO_COMPLETE or (is_whole_name and not includes_prefix):
        return note
    revision = (await cluster.read_revision(similar)).revision
    oldest = await cluster.oldest_keys(similar, revision)
    # Suppose the user gave /locks/, which was empty, and `similar` is /locks. The count for /locks
    # also includes any lock that was acquired under /locks/ in the meantime. So a count cannot
    # prove a typo. Only a key outside /locks/ can.
    if oldest is None or not oldest.keys:
        return None if includes_prefix else note
    key = oldest.keys[0].key
    if key.startswith(prefix):
        return None
    if is_whole_name:
        return note
    # Extend a suggestion that ends in the middle of a name: /app/ instead of /ap.
    rest, slash, _ = key.removeprefix(similar).partition(b"/")
    completed = similar + rest + slash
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
