"""A run is bound to one cluster: any response from another cluster aborts it."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import ClusterError, WrongClusterError
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.cluster_guard import ClusterGuard
from lockdoctor.etcd.protos import kv, rpc
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.grpc_proxy import grpc_proxy
from tests.support.etcd.mock_member import MockMember, serving
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

OURS, THEIRS = 0xCDF818194E3A8C32, 0xBEEF

KEY = b"/wrong/key"


def header(cluster_id: int) -> Any:
    return rpc.ResponseHeader(cluster_id=cluster_id, member_id=1, revision=1, raft_term=2)


def test_first_response_pins_the_cluster_id() -> None:
    identity = ClusterGuard()
    for _ in range(2):
        identity.require_response(rpc.RangeResponse(header=header(OURS)), "a:2379")

    with pytest.raises(WrongClusterError) as raised:
        identity.require_response(rpc.RangeResponse(header=header(THEIRS)), "b:2379")

    assert str(raised.value) == (
        "b:2379 belongs to etcd cluster beef, but this run is for cluster cdf818194e3a8c32."
        " Use endpoints of cluster cdf818194e3a8c32."
    )


def test_cluster_mismatch_is_permanent() -> None:
    identity = ClusterGuard()
    identity.require(OURS, "a:2379")
    messages = set()
    for cluster_id in (THEIRS, OURS, 7):
        with pytest.raises(WrongClusterError) as raised:
            identity.require(cluster_id, "b:2379")
        messages.add(str(raised.value))
    with pytest.raises(WrongClusterError):
        identity.require_no_mismatch()

    assert len(messages) == 1


def test_grpc_proxy_responses_without_a_cluster_id_are_accepted() -> None:
    """The gRPC proxy omits the cluster ID from member lists and watch-created responses."""
    identity = ClusterGuard()
    for nameless in (rpc.MemberListResponse(), rpc.WatchResponse(created=True)):
        identity.require_response(nameless, "proxy:2379")
        assert identity.cluster_id is None
    identity.require(OURS, "proxy:2379")
    for nameless in (rpc.MemberListResponse(), rpc.WatchResponse(created=True)):
        identity.require_response(nameless, "proxy:2379")


@pytest.mark.parametrize(
    "answer",
    [
        rpc.RangeResponse(),
        rpc.LeaseTimeToLiveResponse(ID=7, TTL=-1),
        rpc.LeaseLeasesResponse(),
        rpc.WatchResponse(events=[kv.Event()]),
        rpc.MemberListResponse(header=header(THEIRS)),
    ],
)
def test_response_with_a_missing_or_foreign_cluster_id_is_rejected(answer: Any) -> None:
    """Real responses that carry keys or leases always include the cluster ID."""
    identity = ClusterGuard()
    identity.require(OURS, "a:2379")

    with pytest.raises(WrongClusterError):
        identity.require_response(answer, "a:2379")


@pytest.fixture
def pair(etcd_binary: Path, tmp_path: Path) -> Iterator[tuple[EtcdServer, EtcdServer]]:
    """Two single-member clusters."""
    with (
        EtcdServer(tmp_path / "ours", binary=etcd_binary) as ours,
        EtcdServer(tmp_path / "theirs", binary=etcd_binary, name="other") as theirs,
    ):
        yield ours, theirs


async def _status(cluster: EtcdCluster) -> Any:
    return await cluster.status()


async def _keys(cluster: EtcdCluster) -> Any:
    return await cluster.keys(b"/wrong/")


async def _leases(cluster: EtcdCluster) -> Any:
    return await cluster.leases()


async def _members(cluster: EtcdCluster) -> Any:
    return await cluster.members()


async def _look_up(cluster: EtcdCluster) -> Any:
    ids = map(LeaseId, range(1, 200))
    return [sample async for sample in cluster.read_leases(ids, with_keys=False)]


async def _look_up_with_keys(cluster: EtcdCluster) -> Any:
    return [sample async for sample in cluster.read_leases([LeaseId(1)], with_keys=True)]


async def _watch(cluster: EtcdCluster) -> Any:
    return await cluster.watch(b"/wrong/", 1).__anext__()


async def _write(cluster: EtcdCluster) -> Any:
    return await EtcdWriter(cluster.connection, SystemClock()).grant(60)


READS = [_status, _keys, _leases, _members, _look_up, _look_up_with_keys, _watch, _write]
ClusterCall = Callable[[EtcdCluster], Awaitable[Any]]


@pytest.mark.etcd
@pytest.mark.parametrize("ask", READS)
def test_swapped_cluster_fails_this_call_and_all_later_ones(
    pair: tuple[EtcdServer, EtcdServer], ask: ClusterCall
) -> None:
    ours, theirs = pair

    async def scenario(relay: Relay) -> None:
        async with connected(relay.address) as cluster:
            cluster_id = (await cluster.status()).cluster_id
            await _look_up(cluster)
            relay.swap(theirs.address)
            tasks = asyncio.all_tasks()

            with pytest.raises(WrongClusterError, match=f"this run is for cluster {cluster_id:x}"):
                await ask(cluster)
            # A failover outlives the call that started it, and may still be asking for the status.
            await asyncio.gather(*asyncio.all_tasks() - tasks, return_exceptions=True)

            asked: list[bytes] = []
            relay.swap(ours.address)
            relay.on_request = asked.append
            for again in READS:
                with pytest.raises(WrongClusterError):
                    await again(cluster)
            assert not any(b"etcdserverpb" in request for request in asked)

    with Relay(ours.address) as relay:
        run(scenario(relay))


@pytest.mark.etcd
def test_watch_that_resumes_on_another_cluster_fails(pair: tuple[EtcdServer, EtcdServer]) -> None:
    ours, theirs = pair

    async def scenario(relay: Relay) -> None:
        async with connected(relay.address) as cluster, writing(ours.address) as writer:
            await writer.put(KEY)
            events = cluster.watch(b"/wrong/", 1)
            assert await events.__anext__()
            relay.swap(theirs.address)

            with pytest.raises(WrongClusterError):
                _ = [event async for event in events]

    with Relay(ours.address) as relay:
        run(scenario(relay))


@pytest.mark.etcd
def test_failover_to_another_cluster_fails_without_writing(
    pair: tuple[EtcdServer, EtcdServer],
) -> None:
    """With `--endpoints A,B`, B starts out down, comes up as another cluster, and then A dies."""
    ours, theirs = pair

    async def scenario(later: Relay) -> None:
        async with connected(ours.address, later.address, dial_timeout_s=0.5) as cluster:
            cluster_id = (await cluster.status()).cluster_id
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            before = await _revision(theirs)
            later.upstream = theirs.address
            ours.kill()

            for _ in range(3):
                with pytest.raises(
                    WrongClusterError, match=f"{later.address} belongs to"
                ) as raised:
                    await cluster.keys(b"/wrong/")
                assert f"this run is for cluster {cluster_id:x}" in str(raised.value)
                with pytest.raises(WrongClusterError):
                    await key_writer.grant(60)
                with pytest.raises(WrongClusterError):
                    await key_writer.move([_hold()], LeaseId(0))
            assert await _revision(theirs) == before

    with Relay("127.0.0.1:1") as later:
        run(scenario(later))


@pytest.mark.etcd
def test_connections_of_one_run_share_the_cluster_id(pair: tuple[EtcdServer, EtcdServer]) -> None:
    """A run may plan over one connection and write over the next."""
    ours, theirs = pair

    async def scenario(relay: Relay) -> None:
        identity = ClusterGuard()
        async with connected(relay.address, identity=identity):
            relay.swap(theirs.address)
        with pytest.raises(WrongClusterError):
            async with connected(relay.address, identity=identity):
                pass

    with Relay(ours.address) as relay:
        run(scenario(relay))


@pytest.mark.etcd
def test_reads_watches_and_writes_work_through_the_grpc_proxy(
    etcd: EtcdServer, tmp_path: Path
) -> None:

    async def scenario(address: str) -> None:
        async with connected(address) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            members = await cluster.connection.call(
                lambda member: member.cluster.MemberList, rpc.MemberListRequest(), "list"
            )
            assert members.message.header.cluster_id == 0
            assert (await cluster.status()).cluster_id != 0
            await _keys(cluster)
            await _look_up(cluster)
            async with writing(address) as writer:
                for _ in range(2):  # the second joins the watch of the first in the proxy
                    await writer.put(KEY)
                    assert await _watch(cluster)
            hold = await key_writer.key(KEY)
            assert hold is not None
            assert (await key_writer.delete([hold])).outcome is WriteOutcome.DONE

    with grpc_proxy(etcd, tmp_path) as address:
        run(scenario(address))


async def _revision(server: EtcdServer) -> int:
    async with connected(server.endpoint) as cluster:
        return (await cluster.status()).revision


class SplitClusterMember(MockMember):
    """A mock member that can report different cluster IDs for reads and writes."""

    def __init__(self, *, reads: int = OURS, write: Any = None) -> None:
        """
        Set the responses.

        Args:
            reads: The cluster ID in read responses.
            write: The response to a write.
        """
        super().__init__()
        self.reads = reads
        self.write = write
        self.reads_after: int | None = None
        """The cluster ID in read responses after the first write."""
        self.writes = 0

    async def reply(self, method: str, _request: bytes, _context: Any) -> Any:
        """Respond with the cluster ID that is set for this kind of call."""
        if method in {"Txn", "LeaseGrant", "LeaseRevoke"}:
            self.writes += 1
            self.reads = self.reads if self.reads_after is None else self.reads_after
            return self.write
        answers = {
            "Status": rpc.StatusResponse(
                header=header(self.reads), version="3.5.0", leader=1, raftTerm=2
            ),
            "Range": rpc.RangeResponse(header=header(self.reads)),
            "LeaseTimeToLive": rpc.LeaseTimeToLiveResponse(header=header(self.reads), TTL=-1),
        }
        return answers[method]


@asynccontextmanager
async def _key_writer(member: MockMember) -> AsyncIterator[EtcdWriter]:
    async with serving(member) as address, connected(address) as cluster:
        yield EtcdWriter(cluster.connection, SystemClock())


@pytest.mark.parametrize(
    ("answer", "became"),
    [
        (rpc.TxnResponse(header=header(THEIRS), succeeded=True), "was carried out there"),
        (rpc.TxnResponse(header=header(THEIRS)), "was refused there by its guard"),
    ],
)
def test_write_answered_by_another_cluster_reports_its_outcome(answer: Any, became: str) -> None:
    """The read before a write cannot rule this out, so the error says what the write did there."""

    async def scenario() -> None:
        member = SplitClusterMember(write=answer)
        async with _key_writer(member) as key_writer:
            with pytest.raises(WrongClusterError) as raised:
                await key_writer.delete([_hold()])
            assert f"A write went to that cluster and {became}: delete '{KEY.decode()}'." in str(
                raised.value
            )
            with pytest.raises(WrongClusterError):
                await key_writer.delete([_hold()])
            assert member.writes == 1

    run(scenario())


def test_lookup_answered_by_another_cluster_on_the_same_connection_aborts_the_run() -> None:
    """A load balancer can send each request to a different server."""

    async def scenario() -> None:
        member = SplitClusterMember()
        async with serving(member) as address, connected(address) as cluster:
            await _look_up(cluster)
            member.reads = THEIRS
            with pytest.raises(WrongClusterError):
                await _look_up(cluster)
            member.reads = OURS
            with pytest.raises(WrongClusterError):
                await _keys(cluster)

    run(scenario())


def test_write_is_not_sent_if_the_preceding_read_hits_another_cluster() -> None:

    async def scenario() -> None:
        member = SplitClusterMember()
        async with _key_writer(member) as key_writer:
            member.reads = THEIRS
            with pytest.raises(WrongClusterError):
                await key_writer.delete([_hold()])
            assert member.writes == 0

    run(scenario())


def test_server_without_a_cluster_id_is_read_only() -> None:
    """Without an ID there is no way to confirm that it is still the same cluster."""

    async def scenario() -> None:
        member = SplitClusterMember(reads=0, write=rpc.TxnResponse(succeeded=True))
        async with _key_writer(member) as key_writer:
            assert await key_writer.key(KEY) is None
            with pytest.raises(ClusterError, match="sends no cluster ID"):
                await key_writer.delete([_hold()])
            assert member.writes == 0

    run(scenario())


class LeaseNotFoundMember(SplitClusterMember):
    """Fails every revoke with "lease not found", an error that has no response header."""

    async def reply(self, method: str, request: bytes, context: Any) -> Any:
        """Fail the request if it is a revoke."""
        response = await super().reply(method, request, context)
        if method == "LeaseRevoke":
            await context.abort(grpc.StatusCode.NOT_FOUND, "etcdserver: requested lease not found")
        return response


def test_lease_not_found_from_another_cluster_is_a_mismatch() -> None:
    """Errors carry no cluster ID, so a follow-up read must confirm where this one came from."""

    async def scenario() -> None:
        member = LeaseNotFoundMember()
        async with _key_writer(member) as key_writer:
            assert (await key_writer.revoke(LeaseId(7))).outcome is WriteOutcome.NO_LEASE
            member.reads_after = THEIRS
            with pytest.raises(WrongClusterError):
                await key_writer.revoke(LeaseId(7))
            assert member.writes == 2

    run(scenario())


def _hold() -> LockKey:
    return LockKey(
        key=KEY,
        create_revision=2,
        mod_revision=2,
        version=1,
        lease_id=LeaseId(7),
        value=b"",
        value_size=0,
    )
