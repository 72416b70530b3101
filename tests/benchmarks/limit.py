"""
The lower bound on a snapshot's cost: read the keys, list the leases, and look each up once.

It uses lockdoctor's client at the same rate, but parses no flags and does no analysis.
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
        counts: Counter[object] = Counter()
        async for sample in cluster.read_leases(locks, with_keys=True):
            if isinstance(sample, LeaseSample):
                counts[
                    sample.granted_ttl_s, sample.raft_term, len(sample.attached_keys or ()) > 1
                ] += 1
    sys.stdout.writelines(f"{number} {kind}\n" for kind, number in counts.items())


if __name__ == "__main__":
    gc.disable()
    asyncio.run(main(sys.argv[1], sys.argv[2].encode()))
    sys.stdout.flush()
    os._exit(0)
