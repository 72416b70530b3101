"""
Look up leases with one of the Python clients, and print the measurements as JSON.

Each repeat runs in a new process, so CPU and memory are attributed to that client alone.
"""

import asyncio
import json
import math
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import grpc.aio

from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import build_stub, rpc
from lockdoctor.runtime.clock import SystemClock

CONCURRENCY = 64
"""Concurrent lookups of the plain grpc.aio client."""


class Stopwatch:
    """Measures elapsed and CPU time since its creation."""

    def __init__(self) -> None:
        """Start."""
        self._started_at = time.monotonic()
        self._cpu_s = time.process_time()

    def result(self, found: int) -> dict[str, float]:
        """Return the lease count and the times. CPU is user plus system time of all threads."""
        return {
            "found": found,
            "seconds": time.monotonic() - self._started_at,
            "cpu_s": time.process_time() - self._cpu_s,
        }


async def lockdoctor(address: str, leases: list[LeaseId]) -> dict[str, float]:
    """Look up the leases as a scan does, without a rate limit."""
    settings = ConnectionSettings(endpoints=(address,))
    cluster = await connect(settings, SystemClock(), math.inf)
    try:
        async for _ in cluster.read_leases(leases[:1], with_keys=False):
            pass  # connects
        stopwatch = Stopwatch()
        answers = [answer async for answer in cluster.read_leases(leases, with_keys=False)]
        found = sum(isinstance(answer, LeaseSample) for answer in answers)
        return stopwatch.result(found)
    finally:
        await cluster.close()


async def grpc_aio(address: str, leases: list[LeaseId]) -> dict[str, float]:
    """Look up the leases by calling the gRPC stub concurrently."""
    async with grpc.aio.insecure_channel(address) as channel:
        look_up = build_stub("Lease", channel).LeaseTimeToLive
        await look_up(rpc.LeaseTimeToLiveRequest(ID=leases[0]))  # connects
        stopwatch = Stopwatch()
        ids = iter(leases)

        async def work() -> list[Any]:
            return [await look_up(rpc.LeaseTimeToLiveRequest(ID=lease_id)) for lease_id in ids]

        batches = await asyncio.gather(*(work() for _ in range(CONCURRENCY)))
        return stopwatch.result(sum(answer.grantedTTL > 0 for batch in batches for answer in batch))


CLIENTS: dict[str, Callable[[str, list[LeaseId]], Awaitable[dict[str, float]]]] = {
    "lockdoctor": lockdoctor,
    "grpc_aio": grpc_aio,
}


async def main(name: str, address: str, leases: str) -> None:
    """Run the named client on a file that lists one decimal lease ID per line."""
    text = await asyncio.to_thread(Path(leases).read_text, encoding="ascii")
    ids = [LeaseId(int(line)) for line in text.split()]
    sys.stdout.write(json.dumps(await CLIENTS[name](address, ids)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
