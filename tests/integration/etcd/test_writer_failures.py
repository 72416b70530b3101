"""Writes that get no response are reported as unclear and are never retried."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import ClusterUnreachableError
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.errors import WriteOutcomeUnknownError
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.grpc_proxy import grpc_proxy
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

KEY = b"/frozen"

WRITE = b"KV/Txn"
WRITES = {"delete": WRITE, "move": WRITE, "grant": b"Lease/LeaseGrant"}
"""The gRPC method path of each write."""


@pytest.fixture
def dedicated_etcd(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """A dedicated server that the test may freeze or kill."""
    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        yield server


async def _hold(server: EtcdServer, cluster: EtcdCluster) -> tuple[EtcdWriter, LockKey]:
    key_writer = EtcdWriter(cluster.connection, SystemClock())
    async with writing(server.address) as writer:
        await writer.put(KEY)
    lock_key = await key_writer.key(KEY)
    assert lock_key is not None
    return key_writer, lock_key


def test_write_to_a_frozen_server_has_an_unclear_outcome(dedicated_etcd: EtcdServer) -> None:

    async def scenario(relay: Relay) -> None:
        async with connected(relay.address, command_timeout_s=1.0) as cluster:
            key_writer, hold = await _hold(dedicated_etcd, cluster)
            relay.on_request = lambda request: dedicated_etcd.freeze() if WRITE in request else None
            written = await key_writer.delete([hold])
            dedicated_etcd.thaw()

            assert written.outcome is WriteOutcome.UNCLEAR
            assert "delete '/frozen'" in written.error_message
            assert await key_writer.key(KEY) in {None, hold}

    with Relay(dedicated_etcd.address) as relay:
        run(scenario(relay))


@pytest.mark.parametrize("write", WRITES)
def test_write_to_a_dying_server_has_an_unclear_outcome(
    dedicated_etcd: EtcdServer, write: str
) -> None:

    async def scenario(relay: Relay, write: str) -> None:
        async with connected(relay.address, command_timeout_s=1.0) as cluster:
            key_writer, hold = await _hold(dedicated_etcd, cluster)
            relay.on_request = lambda request: (
                dedicated_etcd.kill() if WRITES[write] in request else None
            )
            match write:
                case "delete":
                    assert (await key_writer.delete([hold])).outcome is WriteOutcome.UNCLEAR
                case "move":
                    assert (await key_writer.move([hold], NO_LEASE)).outcome is WriteOutcome.UNCLEAR
                case _:
                    with pytest.raises(WriteOutcomeUnknownError, match="grant a lease"):
                        await key_writer.grant(60)

    with Relay(dedicated_etcd.address) as relay:
        run(scenario(relay, write))


def test_errors_through_the_grpc_proxy_are_classified_by_their_text(
    dedicated_etcd: EtcdServer, tmp_path: Path
) -> None:
    """The proxy preserves only the error text, not the status code."""

    async def scenario(address: str) -> None:
        async with writing(dedicated_etcd.address) as writer:
            hold_lease = await writer.grant(60)
            await writer.put(KEY, lease_id=hold_lease)
            await writer.allow("root", "root", None)
            await writer.allow("reader", "reads", KEY)
            await writer.demand_users()
        async with connected(address, user="reader", password="reads") as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            hold = await key_writer.key(KEY)
            assert hold is not None
            for written in (
                await key_writer.delete([hold]),
                await key_writer.move([hold], NO_LEASE),
                await key_writer.revoke(hold_lease),
            ):
                assert written.outcome is WriteOutcome.ERROR
                assert "is not allowed" in written.error_message
            assert (await key_writer.revoke(LeaseId(77))).outcome is WriteOutcome.NO_LEASE
            assert await key_writer.key(KEY) == hold

    with grpc_proxy(dedicated_etcd, tmp_path) as address:
        run(scenario(address))


def test_write_fails_outright_when_the_preceding_read_fails(dedicated_etcd: EtcdServer) -> None:
    """Nothing was sent, so the outcome is not unclear."""

    async def scenario() -> None:
        async with connected(dedicated_etcd.endpoint, command_timeout_s=1.0) as cluster:
            key_writer, hold = await _hold(dedicated_etcd, cluster)
            dedicated_etcd.kill()
            with pytest.raises(ClusterUnreachableError):
                await key_writer.delete([hold])

    run(scenario())
