"""Bulk-load leases, locks and keys into etcd."""

import asyncio
import contextlib
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from lockdoctor.core.locks.leases import LeaseId
from tests.support.etcd.connections import writing

CONCURRENCY = 256
"""Number of concurrent writes. etcd commits concurrent writes in batches."""

LEASE_TTL_S = 3600
"""A TTL long enough for the leases to survive repeated lookups."""

LOCK_TTL_S = 600
"""The longest TTL that lockdoctor does not report as a finding."""

PUTS_PER_TXN = 100
"""Puts per transaction. etcd allows 128."""


def grant_leases(address: str, count: int) -> list[LeaseId]:
    """Grant leases that are never renewed."""

    async def grant() -> list[LeaseId]:
        async with writing(address) as writer:
            return await _run_concurrently(lambda _: writer.grant(LEASE_TTL_S), range(count))

    return asyncio.run(grant())


def take_locks(address: str, prefix: bytes, count: int, ttl_s: int = LOCK_TTL_S) -> list[LeaseId]:
    """Acquire locks with the key layout of Go's concurrency.Mutex, each on its own lease."""

    async def take() -> list[LeaseId]:
        async with writing(address) as writer:

            async def lock(number: int) -> LeaseId:
                lease_id = await writer.grant(ttl_s)
                await writer.put(b"%s%06d/%x" % (prefix, number, lease_id), b"", lease_id)
                return lease_id

            return await _run_concurrently(lock, range(count))

    return asyncio.run(take())


def leak_locks(address: str, prefix: bytes, count: int, lease_id: LeaseId) -> None:
    """Acquire locks with the key layout of Go's concurrency.Mutex, all on one lease."""

    async def take() -> None:
        keys = [b"%s%06d/%x" % (prefix, number, lease_id) for number in range(count)]
        async with writing(address) as writer:
            # Thousands of concurrent puts on one lease can stall etcd 3.4 until the lease expires.
            for first in range(0, count, PUTS_PER_TXN):
                await writer.put_all(keys[first : first + PUTS_PER_TXN], lease_id)

    asyncio.run(take())


def register(address: str, prefix: bytes, count: int, ttl_s: int) -> None:
    """Write registrations in no known layout, each on its own lease."""

    async def write() -> None:
        async with writing(address) as writer:

            async def put(number: int) -> None:
                await writer.put(
                    b"%sweb/node-%d" % (prefix, number), b"up", await writer.grant(ttl_s)
                )

            await _run_concurrently(put, range(count))

    asyncio.run(write())


def put_tokens(address: str, prefix: bytes, count: int, min_ttl_s: int) -> None:
    """Write keys in no known layout, each on a lease with a TTL that no other has."""

    async def write() -> None:
        async with writing(address) as writer:

            async def put(number: int) -> None:
                lease_id = await writer.grant(min_ttl_s + number)
                await writer.put(b"%s%06d" % (prefix, number), b"token", lease_id)

            await _run_concurrently(put, range(count))

    asyncio.run(write())


@contextlib.contextmanager
def replacing_key(address: str, key: bytes) -> Iterator[None]:
    """Replace a leased key once a second, until the block ends."""
    stopped = threading.Event()

    async def replace() -> None:
        async with writing(address) as writer:
            while not stopped.is_set():
                lease_id = await writer.grant(LOCK_TTL_S)
                await writer.put(key, b"token", lease_id)
                await asyncio.sleep(1)
                await writer.revoke(lease_id)

    with ThreadPoolExecutor(1) as pool:
        replacer = pool.submit(asyncio.run, replace())
        try:
            yield
        finally:
            stopped.set()
        replacer.result()


def take_turns(address: str, prefix: bytes, holds: int) -> None:
    """Have 100 clients each acquire and release their own lock, `holds` times in total."""

    async def work() -> None:
        async with writing(address) as writer:

            async def client(number: int) -> None:
                lease_id = await writer.grant(LOCK_TTL_S)
                key = b"%sturn-%d/%x" % (prefix, number, lease_id)
                for _ in range(holds // 100):
                    await writer.put(key, b"", lease_id)
                    await writer.delete(key)
                await writer.revoke(lease_id)

            await _run_concurrently(client, range(100))

    asyncio.run(work())


def put_data(address: str, prefix: bytes, count: int, size: int) -> None:
    """Write `count` plain keys with values of `size` bytes, 100 per transaction."""

    async def put() -> None:
        async with writing(address) as writer:

            async def put_some(first: int) -> None:
                names = range(first, min(first + PUTS_PER_TXN, count))
                keys = (b"%s%03d/%07d" % (prefix, number % 1000, number) for number in names)
                await writer.put_all(keys, 0, b"v" * size)

            await _run_concurrently(put_some, range(0, count, PUTS_PER_TXN))

    asyncio.run(put())


def write_elsewhere(address: str, times: int) -> None:
    """Advance the cluster's revision by writing to an unrelated key."""

    async def write() -> None:
        async with writing(address) as writer:
            await _run_concurrently(lambda _: writer.put(b"/elsewhere"), range(times))

    asyncio.run(write())


def join_queue(address: str, name: bytes, count: int) -> None:
    """Queue `count` sessions on one lock: one holder, and the rest waiters."""

    async def join() -> None:
        async with writing(address) as writer:

            async def contend(_: int) -> None:
                lease_id = await writer.grant(LOCK_TTL_S)
                await writer.put(b"%s/%x" % (name, lease_id), b"", lease_id)

            await _run_concurrently(contend, range(count))

    asyncio.run(join())


async def _run_concurrently[Item, Result](
    act: Callable[[Item], Awaitable[Result]], items: Iterable[Item]
) -> list[Result]:
    """Run `act` on each item with bounded concurrency. Results are unordered."""
    remaining = iter(items)

    async def work() -> list[Result]:
        return [await act(item) for item in remaining]

    batches = await asyncio.gather(*(work() for _ in range(CONCURRENCY)))
    return [result for batch in batches for result in batch]
