"""
Load generators that put keys, look up leases or send keepalives, and print results as JSON.

Each runs in its own process, so they do not compete for one interpreter.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable
from itertools import cycle
from pathlib import Path

import grpc.aio

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import build_stub, rpc
from lockdoctor.runtime.clock import SystemClock

WRITERS = 8
PAUSE_S = 0.005
"""Pause between one writer's puts, to model a normal service instead of saturating etcd."""

KEYS = 100


async def puts(address: str, seconds: str) -> dict[str, list[float]]:
    """Put small values from several writers, and return each put's latency in milliseconds."""
    took_ms: list[float] = []
    async with grpc.aio.insecure_channel(address) as channel:
        put = build_stub("KV", channel).Put
        await put(rpc.PutRequest(key=b"/load/0"))  # connects
        until = time.monotonic() + float(seconds)

        async def write(writer: int) -> None:
            number = 0
            while (began_at := time.monotonic()) < until:
                number += 1
                key = b"/load/%d/%d" % (writer, number % KEYS)
                await put(rpc.PutRequest(key=key, value=b"v" * 100))
                took_ms.append((time.monotonic() - began_at) * 1000)
                await asyncio.sleep(PAUSE_S)

        await asyncio.gather(*map(write, range(WRITERS)))
    return {"took_ms": took_ms}


async def look_ups(address: str, leases: str, seconds: str, max_rate: str) -> dict[str, float]:
    """Repeatedly look up the leases listed in a file, as a scan does."""
    text = await asyncio.to_thread(Path(leases).read_text, encoding="ascii")
    ids = [LeaseId(int(line)) for line in text.split()]
    cluster = await connect(
        ConnectionSettings(endpoints=(address,)), SystemClock(), float(max_rate)
    )
    answered = 0
    began_at = time.monotonic()
    until = began_at + float(seconds)
    try:
        while time.monotonic() < until:
            async for _ in cluster.read_leases(ids, with_keys=False):
                answered += 1
                if time.monotonic() >= until:
                    break
    finally:
        await cluster.close()
    return {"rate": answered / (time.monotonic() - began_at)}


async def renew(address: str, ttl_s: str) -> None:
    """Keep every lease alive until killed, renewing slightly more often than every TTL/3."""
    async with grpc.aio.insecure_channel(address) as channel:
        client = build_stub("Lease", channel)
        leases = (await client.LeaseLeases(rpc.LeaseLeasesRequest())).leases
        stream = client.LeaseKeepAlive()
        for lease in cycle(leases):
            await stream.write(rpc.LeaseKeepAliveRequest(ID=lease.ID))
            await stream.read()
            await asyncio.sleep(float(ttl_s) / 4 / len(leases))


ACTIONS: dict[str, Callable[..., Awaitable[object]]] = {
    "puts": puts,
    "look-ups": look_ups,
    "renew": renew,
}


async def main(action: str, *args: str) -> None:
    """Run the named action and print its result."""
    sys.stdout.write(json.dumps(await ACTIONS[action](*args)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
