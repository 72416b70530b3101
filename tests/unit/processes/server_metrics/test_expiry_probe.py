"""The probe names the reason why checks cannot read the leader's count of expired leases."""

import asyncio
from itertools import cycle

import pytest

from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.processes.server_metrics.expiry_probe import MetricsFault, probe_expiry_count

LEADER = b'\netcd_server_id{server_id="a1"} 1\netcd_server_is_leader 1\n'
FOLLOWER = b'\netcd_server_id{server_id="b2"} 1\netcd_server_is_leader 0\n'
PROXY = b"\netcd_grpc_proxy_cache_hits_total 0\netcd_server_is_leader 0\n"


async def serve(bodies):
    answers = cycle(bodies)

    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        body = next(answers)
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n" + body if body else b"HTTP/1.0 404 No\r\n\r\n")
        writer.close()

    return await asyncio.start_server(respond, "127.0.0.1", 0)


@pytest.mark.parametrize(
    ("addresses", "fault"),
    [
        ([[FOLLOWER], [None], [LEADER]], None),
        ([[FOLLOWER], [None]], MetricsFault.FOLLOWER),
        ([[LEADER, LEADER, FOLLOWER]], MetricsFault.BALANCED),
        ([[PROXY]], MetricsFault.NO_MEMBER),
        ([[None]], MetricsFault.NO_METRICS),
    ],
)
def test_only_an_address_that_always_reaches_the_leader_is_of_use(addresses, fault):
    async def probe():
        servers = [await serve(bodies) for bodies in addresses]
        endpoints = tuple(f"127.0.0.1:{s.sockets[0].getsockname()[1]}" for s in servers)
        try:
            return await probe_expiry_count((), ConnectionSettings(endpoints=endpoints))
        finally:
            for server in servers:
                server.close()

    assert asyncio.run(probe()) is fault
