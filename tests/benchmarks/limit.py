"""
The lower bound on a scan's cost: read the keys, list the leases, and sample each of them.

    python -m tests.benchmarks.limit ADDRESS PREFIX SAMPLES

A snapshot takes one sample of each lease, and a default scan three. This takes them back to back.
It uses lockdoctor's client at the same rate, but parses no flags and does no analysis.
"""

import asyncio
import gc
import os
import sys
from collections import Counter

from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.policy import Policy
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.clock import SystemClock


async def main(address: str, prefix: bytes, samples: int) -> None:
    """Print the number of samples for each TTL."""
    settings = ConnectionSettings(endpoints=(address,))
    async with await connect(settings, SystemClock(), 5000.0) as cluster:
        await cluster.status()
        keys = (await cluster.keys(prefix, Policy().may_matter)).keys
        await cluster.leases()
        locks = {key.lease_id: key for key in keys if key.key.endswith(b"/%x" % key.lease_id)}
        counts: Counter[object] = Counter()
        for number in range(samples):
            async for sample in cluster.read_leases(locks, with_keys=not number):
                if isinstance(sample, LeaseSample):
                    is_shared = len(sample.attached_keys or ()) > 1
                    counts[sample.granted_ttl_s, sample.raft_term, is_shared] += 1
    sys.stdout.writelines(f"{number} {kind}\n" for kind, number in counts.items())


if __name__ == "__main__":
    gc.disable()
    asyncio.run(main(sys.argv[1], sys.argv[2].encode(), int(sys.argv[3])))
    sys.stdout.flush()
    os._exit(0)
