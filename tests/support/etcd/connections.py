"""Context managers for connections to test servers, and readers for their metrics."""

import re
import urllib.request
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio

from lockdoctor.core.locks.leases import MAX_LOOKUPS_PER_S
from lockdoctor.etcd.client import EtcdCluster, connect
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer


@asynccontextmanager
async def connected(
    *endpoints: str, max_rate: float = MAX_LOOKUPS_PER_S, **settings: Any
) -> AsyncIterator[EtcdCluster]:
    """Connect to a cluster, and close the connection afterward."""
    cluster = await connect(
        ConnectionSettings(endpoints=endpoints, **settings), SystemClock(), max_rate
    )
    try:
        yield cluster
    finally:
        await cluster.close()


@asynccontextmanager
async def opened(connection: Connection) -> AsyncIterator[Connection]:
    """Open a connection."""
    try:
        await connection.open()
        yield connection
    finally:
        await connection.close()


@asynccontextmanager
async def writing(address: str, token: str | None = None) -> AsyncIterator[Writer]:
    """Yield a Writer for a plaintext server."""
    async with grpc.aio.insecure_channel(address) as channel:
        yield Writer(channel, (("token", token),) if token else ())


def watchers(etcd: EtcdServer) -> float:
    """Return the server's current number of watchers."""
    return _metric(etcd, rb"etcd_debugging_mvcc_watcher_total")


def lookups(etcd: EtcdServer) -> float:
    """Return the number of LeaseTimeToLive calls that the server has started."""
    return _metric(etcd, rb"grpc_server_started_total.*LeaseTimeToLive.*")


def ranges(etcd: EtcdServer) -> float:
    """Return the number of Range calls that the server has started."""
    return _metric(etcd, rb'grpc_server_started_total.*"Range".*')


def denied_ranges(etcd: EtcdServer) -> float:
    """Return the number of Range calls that the server has refused for lack of a permission."""
    return _metric(etcd, rb'grpc_server_handled_total.*"PermissionDenied".*"Range".*')


def _metric(etcd: EtcdServer, name: bytes) -> float:
    with urllib.request.urlopen(f"{etcd.endpoint}/metrics", timeout=10) as answer:  # noqa: S310  # our own server
        line = re.search(rb"^%s (\S+)$" % name, answer.read(), re.MULTILINE)
    return float(line[1]) if line else 0.0
