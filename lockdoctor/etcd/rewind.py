"""
Read keys at a past revision through etcd's gRPC proxy without filling its cache.

The proxy keeps the last 2,048 Range responses, whatever their size, and never invalidates one that
names a revision (etcd's server/proxy/grpcproxy/cache/store.go). Pages of 1 MiB at a fixed revision
would grow it toward 2 GiB. So a page is read at LATEST, which is not cached, and then rewound: only
the keys that changed since are read at the past revision, in small responses.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from lockdoctor.etcd.protos import rpc

MAX_CACHED_BYTES = 8 << 10
"""The target size of a response that the proxy will cache. A full cache then takes 16 MiB."""


class Rewinder:
    """Turns pages that were read at a later revision into the keys at one past revision."""

    def __init__(self, read: Callable[[Any], Awaitable[Any]], revision: int) -> None:
        """Rewind to `revision`, using `read` to send a RangeRequest and get its RangeResponse."""
        self._read = read
        self._revision = revision
        self._limit = 1
        """How many keys fit into a response of MAX_CACHED_BYTES."""

    async def rewind(self, page: Any, start: bytes, end: bytes) -> Sequence[Any]:
        """Return the keys in [start, end) at the past revision, from a newer page of them."""
        if page.header.revision == self._revision:
            return list(page.kvs)
        self._fit_limit(page)
        survivors = [key for key in page.kvs if key.create_revision <= self._revision]
        return await self._restore(survivors, start, end, await self._count(start, end))

    async def _restore(
        self, survivors: list[Any], start: bytes, end: bytes, count: int
    ) -> list[Any]:
        """
        Bisect a range to find the keys that were rewritten or deleted, and read their old state.

        Args:
            survivors: The keys in the range that existed then and still do, in their current state.
            count: The number of keys in the range at the past revision.
        """
        has_deletions = len(survivors) < count
        if not has_deletions and all(key.mod_revision <= self._revision for key in survivors):
            return survivors
        if len(survivors) <= self._limit:
            return await self._read_past(start, end)
        half = len(survivors) // 2
        middle = survivors[half].key
        lower_count = await self._count(start, middle) if has_deletions else half
        lower, upper = await asyncio.gather(
            self._restore(survivors[:half], start, middle, lower_count),
            self._restore(survivors[half:], middle, end, count - lower_count),
        )
        return lower + upper

    async def _count(self, start: bytes, end: bytes) -> int:
        request = rpc.RangeRequest(
            key=start, range_end=end, revision=self._revision, count_only=True
        )
        return int((await self._read(request)).count)

    async def _read_past(self, start: bytes, end: bytes) -> list[Any]:
        """Read a range at the past revision, in pages small enough for the proxy to cache."""
        keys: list[Any] = []
        while True:
            page = await self._read(
                rpc.RangeRequest(
                    key=start, range_end=end, revision=self._revision, limit=self._limit
                )
            )
            keys += page.kvs
            self._fit_limit(page)
            if not page.more:
                return keys
            start = keys[-1].key + b"\0"

    def _fit_limit(self, page: Any) -> None:
        """Set the page size from the mean size of the keys in a response."""
        self._limit = max(1, MAX_CACHED_BYTES * len(page.kvs) // page.ByteSize())
