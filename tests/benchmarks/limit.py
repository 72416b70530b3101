"""
The least that a snapshot can cost: the keys, the list of leases, one look-up of each, a few lines.

It reads with lockdoctor's client, at the same rate. It parses no flags, and judges nothing.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
from collections import Counter

from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.locks.leases import LeaseSample
from lockdoctor.locks.policy import Policy
from lockdoctor.runtime.clock import SystemClock


async def main(address: str, prefix: bytes) -> None:
    """Print the number of locks for each TTL."""
    settings = ConnectionSettings(endpoints=(address,))
    async with await connect(settings, SystemClock(), 5000.0) as cluster:
        await cluster.status()
        keys = (await cluster.keys(prefix, Policy().may_matter)).keys
        await cluster.leases()
        locks = {key.lease_id: key for key in keys if key.key.endswith(b"/%x" % key.lease_id)}
        alike: Counter[object] = Counter()
        async for read in cluster.read_leases(locks, with_keys=True):
            if isinstance(read, LeaseSample):
                alike[read.granted_ttl_s, read.raft_term, len(read.attached_keys or ()) > 1] += 1
    sys.stdout.writelines(f"{number} {kind}\n" for kind, number in alike.items())


if __name__ == "__main__":
    gc.disable()
    asyncio.run(main(sys.argv[1], sys.argv[2].encode()))
    sys.stdout.flush()
    os._exit(0)
