"""Reading keys in pages at a single revision."""

from typing import Any

import pytest

from lockdoctor.core.locks.plain_keys import MAX_PLAIN_KEYS
from lockdoctor.core.locks.policy import Policy
from lockdoctor.errors import ClusterError
from lockdoctor.etcd.connection.connection import Connection, KeyRange, Response
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import LATEST
from lockdoctor.etcd.range_reader import (
    BYTES_PER_PAGE,
    MAX_KEYS_PER_PAGE,
    keys_only_includes_leases,
    keys_only_page_limit,
    next_page_limit,
    read_keys,
)
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, opened, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run


class CompactingConnection(Connection):
    """A connection that compacts etcd between pages."""

    def __init__(self, server: EtcdServer, writer: Writer, key: bytes, *, times: int) -> None:
        """Compact on the first `times` reads."""
        super().__init__(ConnectionSettings(endpoints=(server.endpoint,)), SystemClock())
        self.pages: list[int] = []
        self._left = times
        self._writer = writer
        self._key = key

    async def read_range(self, request: Any, what: str, keys: KeyRange) -> Response:
        """Read a page, then compact if it was the first page of a read."""
        answer = await super().read_range(request, what, keys)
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
def test_paged_read_returns_every_key_and_restarts_after_compaction(
    etcd: EtcdServer, prefix: bytes, times: int
) -> None:

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            names = [prefix + b"%04d" % number for number in range(3000)]
            for name in names:
                await writer.put(name, b"value")
            connection = CompactingConnection(etcd, writer, prefix + b"0000", times=times)
            async with opened(connection):
                snapshot = await read_keys(connection, prefix)

        assert [key.key for key in snapshot.keys] == names
        assert snapshot.keys[0].version == 1 + times
        assert all(key.mod_revision <= snapshot.revision for key in snapshot.keys)
        assert connection.pages[:2] == [64, 512] if not times else [64, 64]
        assert len(connection.pages) <= 4 + times

    run(scenario())


@pytest.mark.etcd
def test_repeated_compaction_fails_the_read(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            for number in range(100):
                await writer.put(prefix + b"%d" % number)
            connection = CompactingConnection(etcd, writer, prefix + b"0", times=1000)
            async with opened(connection):
                with pytest.raises(ClusterError, match="compacted repeatedly"):
                    await read_keys(connection, prefix)

    run(scenario())


@pytest.mark.etcd
def test_large_values_are_read_in_small_pages(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            for number in range(200):
                await writer.put(prefix + b"%03d" % number, b"v" * 100_000)
            connection = CompactingConnection(etcd, writer, prefix, times=0)
            async with opened(connection):
                snapshot = await read_keys(connection, prefix)

        assert {key.value_size for key in snapshot.keys} == {100_000}
        assert {len(key.value) for key in snapshot.keys} == {4096}
        assert max(connection.pages[1:]) * 100_000 <= BYTES_PER_PAGE

    run(scenario())


def test_page_size_grows_up_to_the_key_and_byte_limits() -> None:
    assert next_page_limit(64, 100.0) == 512
    assert next_page_limit(4096, 30.0) == MAX_KEYS_PER_PAGE
    assert next_page_limit(4096, 1024.0) == 1024
    assert next_page_limit(64, 10.0 * BYTES_PER_PAGE) == 1


def test_keys_only_pages_are_small_when_values_may_be_large() -> None:
    """The server loads values even for a keys-only page, so pages average at most 64 MiB."""
    assert keys_only_page_limit(key_count=300_000, bytes_in_use=120_000_000) > MAX_KEYS_PER_PAGE
    assert keys_only_page_limit(key_count=2_000, bytes_in_use=2_000 << 20) == 64
    assert keys_only_page_limit(key_count=1, bytes_in_use=1 << 40) == 1


@pytest.mark.etcd
def test_values_are_read_for_lock_keys_but_not_plain_keys(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            for first in range(0, 3000, 100):
                names = [prefix + b"app/%04d" % number for number in range(first, first + 100)]
                await writer.put_all(names, 0, b"v" * 300)
            lease_id = await writer.grant(60)
            leader = prefix + b"app/2000/%x" % lease_id
            await writer.put(leader, b"me", lease_id)
            await writer.put(prefix + b"app/2500/leader", b"you")
            connection = CompactingConnection(etcd, writer, prefix, times=0)
            async with opened(connection), connected(etcd.endpoint) as cluster:
                members = {(await cluster.status()).member_id: 1_000_000}
                snapshot = await read_keys(connection, prefix, Policy().may_matter, members)
                whole = await read_keys(connection, prefix, Policy().may_matter)

        assert {key.key: key.value for key in snapshot.keys[MAX_PLAIN_KEYS:]} == {
            leader: b"me",
            prefix + b"app/2500/leader": b"you",
        }
        assert snapshot.keys == whole.keys
        assert (
            sum(snapshot.plain_counts.values())
            == sum(whole.plain_counts.values())
            == 3000 - MAX_PLAIN_KEYS
        )

    run(scenario())


def test_keys_only_reads_include_leases_before_3_7() -> None:
    """From etcd 3.7, a keys-only read omits the lease ID."""
    assert [
        keys_only_includes_leases(version) for version in ("3.4.23", "3.6.14", "3.7.1", "4.0.0", "")
    ] == [
        *(True, True),
        *(False, False, False),
    ]
