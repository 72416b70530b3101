"""Errors for servers that are not etcd: kine, another gRPC server, a web server."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from lockdoctor.commands.selfcheck.probes import inspect_cluster
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.errors import ClusterError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import rpc
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected
from tests.support.eventually import run
from tests.support.paths import ROOT

WRONG_PORT = "check the port"

KINE = {
    "Maintenance/Status": rpc.StatusResponse(version="3.6.11", dbSize=4096),
    "KV/Range": rpc.RangeResponse(header={"revision": 7}),
    "Cluster/MemberList": rpc.MemberListResponse(members=[{"name": "kine"}]),
    "Maintenance/Alarm": "alarm is not supported",
    "Lease/LeaseLeases": "lease leases is not supported",
    "Lease/LeaseTimeToLive": "lease time to live is not supported",
    "Lease/LeaseRevoke": "lease revoke is not supported",
}
"""
The responses of kine, which has no Auth service. A string is an error with status UNKNOWN.

Source: pkg/server of k3s-io/kine, August 2026.
"""

OLD_KINE = {**KINE, "Maintenance/Status": None}
"""Before its September 2021 release, kine had no Maintenance service."""


class CannedResponses(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """Serves fixed responses to the given etcd methods."""

    def __init__(self, answers: Mapping[str, Any]) -> None:
        """Set the responses, keyed by "Service/Method"."""
        self._answers = {f"/etcdserverpb.{name}": answer for name, answer in answers.items()}

    def service(self, details: Any) -> Any:
        """Return the method's handler, or None for UNIMPLEMENTED."""
        answer = self._answers.get(details.method)
        if answer is None:
            return None

        async def call(request: bytes, context: Any) -> bytes:
            del request
            if isinstance(answer, str):
                await context.abort(grpc.StatusCode.UNKNOWN, answer)
            serialized: bytes = answer.SerializeToString()
            return serialized

        return grpc.unary_unary_rpc_method_handler(call)


@asynccontextmanager
async def answering(answers: Mapping[str, Any]) -> AsyncIterator[str]:
    """Serve the responses on a free port and yield the address."""
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((CannedResponses(answers),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


async def connect_error(address: str) -> str:
    try:
        async with connected(address, command_timeout_s=2) as cluster:
            await cluster.keys(b"/")
            await cluster.leases()
    except ClusterError as error:
        return str(error)
    pytest.fail("it was taken for etcd")


@pytest.mark.parametrize("kine", [KINE, OLD_KINE])
def test_kine_is_reported_as_having_no_lease_api(kine: Mapping[str, Any]) -> None:

    async def scenario() -> str:
        async with answering(kine) as address:
            return await connect_error(address)

    message = run(scenario())
    assert "this is not etcd" in message
    assert "it answers 'lease leases is not supported' to LeaseLeases" in message
    assert "it has no lease API" in message
    assert WRONG_PORT not in message


def test_selfcheck_reports_that_kine_has_no_lease_api() -> None:

    async def scenario() -> str | None:
        async with answering(KINE) as address:
            settings = ConnectionSettings(endpoints=(address,), command_timeout_s=2)
            facts = await inspect_cluster(settings, SystemClock(), [b"/"], StopRequest())
            return facts.members[0].error

    assert "it has no lease API" in (run(scenario()) or "")


def test_unrelated_grpc_server_is_reported_as_not_etcd() -> None:

    async def scenario() -> str:
        async with answering({}) as address:
            return await connect_error(address)

    message = run(scenario())
    assert "this is not etcd (it answers 'Method not found!' to LeaseLeases)" in message
    assert "it has no lease API" in message


def test_http1_server_is_reported_as_the_wrong_port() -> None:

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(100)
        writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async def scenario() -> str:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        async with server:
            host, port = server.sockets[0].getsockname()
            return await connect_error(f"{host}:{port}")

    assert f"the server speaks HTTP, but is not etcd: {WRONG_PORT}" in run(scenario())


def test_scan_of_kine_exits_3_with_a_one_line_error(tmp_path: Path) -> None:

    async def scenario() -> tuple[int | None, bytes, bytes]:
        async with answering(KINE) as address:
            options = ["--prefix", "/", "--endpoints", address, "--command-timeout", "2s"]
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "lockdoctor", "scan", *options),
                cwd=tmp_path,
                env=os.environ | {"PYTHONPATH": str(ROOT)},
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.PIPE,
            )
            out, err = await process.communicate()
            return process.returncode, out, err

    status, out, err = run(scenario())
    assert (status, out, err.count(b"\n")) == (3, b"", 1)
    assert b"it has no lease API" in err


def test_unsupported_lease_call_after_connecting_is_reported_as_not_etcd() -> None:
    etcd_like_kine = {
        **KINE,
        "Maintenance/Status": rpc.StatusResponse(header={"cluster_id": 5}, leader=1),
        "KV/Range": rpc.RangeResponse(header={"cluster_id": 5, "revision": 7}),
    }

    async def scenario() -> str:
        async with answering(etcd_like_kine) as address:
            return await connect_error(address)

    message = run(scenario())
    assert "is not etcd: it answers 'lease leases is not supported' when asked to list" in message
