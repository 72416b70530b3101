"""Write a key to a real etcd, optionally on a lease that is never renewed."""

import asyncio

from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer


def put(etcd: EtcdServer, key: bytes, ttl_s: int | None = None) -> None:
    """Write a key, on a new lease if a TTL is given. A %x in the key becomes the lease ID."""

    async def write() -> None:
        async with writing(etcd.address) as writer:
            lease_id = 0 if ttl_s is None else await writer.grant(ttl_s)
            await writer.put(key % lease_id if b"%x" in key else key, lease_id=lease_id)

    asyncio.run(write())
