"""Keys in pages at one revision."""

from __future__ import annotations

from typing import Any

import pytest

from lockdoctor.errors import ClusterError
from lockdoctor.etcd.connection.connection import Connection, KeyRange, Method, Response
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import LATEST
from lockdoctor.etcd.range_reader import (
    BYTES_PER_PAGE,
    MAX_KEYS_PER_PAGE,
    bare_limit,
    next_page,
    read_keys,
    shows_bare_leases,
)
from lockdoctor.locks.policy import Policy
from lockdoctor.locks.recipes.plain_keys import MAX_PLAIN
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, opened, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run


class CompactedConnection(Connection):
    """A connection on which somebody compacts between the pages, a few times."""

    def __init__(self, server: EtcdServer, writer: Writer, key: bytes, *, times: int) -> None:
        """Compact so many times."""
        super().__init__(ConnectionSettings(endpoints=(server.endpoint,)), SystemClock())
        self.pages: list[int] = []
        self._left = times
        self._writer = writer
        self._key = key

    async def call(
        self, method: Method, request: Any, what: str, keys: KeyRange | None = None
    ) -> Response:
        """Read a page, and let the other one compact after the first of a series."""
        answer = await super().call(method, request, what, keys)
        if what.startswith("read the keys"):
            self.pages.append(len(answer.message.kvs))
        if getattr(request, "revision", None) == LATEST and self._left:
            self._left -= 1
            await self._writer.put(self._key)
            await self._writer.compact()
        return answer


@pytest.mark.slow
@pytest.mark.etcd
@pytest.mark.parametrize("times", [0, 2])
def test_thousands_of_keys_at_one_revision(etcd: EtcdServer, prefix: bytes, times: int) -> None:
    """All of them, once, in order, in growing pages; a compaction in between costs a new start."""

    async def story() -> None:
        async with writing(etcd.address) as writer:
            names = [prefix + b"%04d" % number for number in range(3000)]
            for name in names:
                await writer.put(name, b"value")
            connection = CompactedConnection(etcd, writer, prefix + b"0000", times=times)
            async with opened(connection):
                found = await read_keys(connection, prefix)

        assert [key.key for key in found.keys] == names
        assert found.keys[0].version == 1 + times
        assert all(key.mod_revision <= found.revision for key in found.keys)
        assert connection.pages[:2] == [64, 512] if not times else [64, 64]
        assert len(connection.pages) <= 4 + times

    run(story())


@pytest.mark.etcd
def test_endless_compaction_is_given_up(etcd: EtcdServer, prefix: bytes) -> None:
    """After some new starts it is said what is wrong."""

    async def story() -> None:
        async with writing(etcd.address) as writer:
            for number in range(100):
                await writer.put(prefix + b"%d" % number)
            connection = CompactedConnection(etcd, writer, prefix + b"0", times=1000)
            async with opened(connection):
                with pytest.raises(ClusterError, match="compacted repeatedly"):
                    await read_keys(connection, prefix)

    run(story())


@pytest.mark.etcd
def test_large_values_come_in_small_pages(etcd: EtcdServer, prefix: bytes) -> None:
    """Two hundred values of 100 kB are not asked for at once."""

    async def story() -> None:
        async with writing(etcd.address) as writer:
            for number in range(200):
                await writer.put(prefix + b"%03d" % number, b"v" * 100_000)
            connection = CompactedConnection(etcd, writer, prefix, times=0)
            async with opened(connection):
                found = await read_keys(connection, prefix)

        assert {key.value_size for key in found.keys} == {100_000}
        assert {len(key.value) for key in found.keys} == {4096}
        assert max(connection.pages[1:]) * 100_000 <= BYTES_PER_PAGE

    run(story())


def test_pages_grow_to_a_mebibyte_and_no_further() -> None:
    """Small keys by a factor, large ones one by one, never more than the most."""
    assert next_page(64, 100.0) == 512
    assert next_page(4096, 30.0) == MAX_KEYS_PER_PAGE
    assert next_page(4096, 1024.0) == 1024
    assert next_page(64, 10.0 * BYTES_PER_PAGE) == 1


def test_pages_without_values_are_small_where_values_may_be_large() -> None:
    """A server loads the values of such a page, too: at most 64 MiB on average."""
    assert bare_limit(keys=300_000, bytes_in_use=120_000_000) > MAX_KEYS_PER_PAGE
    assert bare_limit(keys=2_000, bytes_in_use=2_000 << 20) == 64
    assert bare_limit(keys=1, bytes_in_use=1 << 40) == 1


@pytest.mark.etcd
def test_values_of_plain_keys_are_not_read(etcd: EtcdServer, prefix: bytes) -> None:
    """But those of the locks among them are, and keys that can be locks without a lease."""

    async def story() -> None:
        async with writing(etcd.address) as writer:
            for first in range(0, 3000, 100):
                names = [prefix + b"app/%04d" % number for number in range(first, first + 100)]
                await writer.put_all(names, 0, b"v" * 300)
            lease_id = await writer.grant(60)
            leader = prefix + b"app/2000/%x" % lease_id
            await writer.put(leader, b"me", lease_id)
            await writer.put(prefix + b"app/2500/leader", b"you")
            connection = CompactedConnection(etcd, writer, prefix, times=0)
            async with opened(connection), connected(etcd.endpoint) as cluster:
                members = {(await cluster.status()).member_id: 1_000_000}
                found = await read_keys(connection, prefix, Policy().may_matter, members)
                whole = await read_keys(connection, prefix, Policy().may_matter)

        assert {key.key: key.value for key in found.keys[MAX_PLAIN:]} == {
            leader: b"me",
            prefix + b"app/2500/leader": b"you",
        }
        assert found.keys == whole.keys
        assert sum(found.plain.values()) == sum(whole.plain.values()) == 3000 - MAX_PLAIN

    run(story())


def test_only_some_releases_show_leases_without_values() -> None:
    """From 3.7 on, a key that is read without its value seems to have no lease."""
    assert [shows_bare_leases(each) for each in ("3.4.23", "3.6.14", "3.7.1", "4.0.0", "")] == [
        *(True, True),
        *(False, False, False),
    ]
