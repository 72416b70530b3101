"""Member selection, failover, and the errors shown when no member is usable."""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc
import pytest

from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.errors import ClusterError, ClusterUnreachableError, WrongClusterError
from lockdoctor.etcd.connection.connection import Connection
from lockdoctor.etcd.connection.diagnose import ONLY_HTTP
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.identify import UnreachableMember, identity_call, no_member_error
from lockdoctor.etcd.connection.member import Member
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer, EtcdServers
from tests.support.eventually import run

pytestmark = pytest.mark.etcd


@pytest.fixture
def three_members(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServers]:
    """A three-member cluster."""
    with EtcdServers(tmp_path, binary=etcd_binary) as servers:
        yield servers


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port that accepts connections and never responds."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(16)
        yield listener.getsockname()[1]


@pytest.fixture
def web_port() -> Iterator[int]:
    """The port of a web server that is not etcd."""
    yield from serve_web(b"hello")


@pytest.fixture
def gateway_port() -> Iterator[int]:
    """A port that responds like etcd's HTTP-only listener."""
    yield from serve_web(b'{"etcdserver":"3.6.16","etcdcluster":"3.6.0"}')


def serve_web(greeting: bytes) -> Iterator[int]:
    """Serve a fixed body over HTTP/1.1 and yield the port."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), QuietHandler)
    server.greeting = greeting  # type: ignore[attr-defined]
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server.server_port
    server.shutdown()
    thread.join()
    server.server_close()


class QuietHandler(BaseHTTPRequestHandler):
    """Responds to every GET with the server's greeting."""

    def do_GET(self) -> None:
        """Send the greeting."""
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.server.greeting)  # type: ignore[attr-defined]

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002  # the base's name
        """Suppress the access log."""


async def connect_error(*endpoints: str, dial_timeout_s: float = 1.0) -> str:
    """Expect the connection to fail, and return the error message."""
    with pytest.raises(ClusterUnreachableError) as caught:
        async with connected(*endpoints, dial_timeout_s=dial_timeout_s):
            pass
    assert "\n" not in str(caught.value)
    return str(caught.value)


def leader_of(servers: EtcdServers) -> EtcdServer:
    async def ask() -> str:
        async with connected(*servers.endpoints) as cluster:
            return (await cluster.status()).endpoint

    endpoint = run(ask())
    return next(member for member in servers.members if member.endpoint == endpoint)


def test_closed_first_endpoint_is_skipped(etcd: EtcdServer) -> None:

    async def scenario() -> None:
        async with connected(f"127.0.0.1:{reserve_port()}", etcd.address) as cluster:
            assert (await cluster.status()).endpoint == etcd.address

    run(scenario())


def test_silent_first_endpoint_is_skipped_after_the_dial_timeout(
    etcd: EtcdServer, silent_port: int
) -> None:
    """Neither the command timeout nor gRPC's own 20s connect timeout applies."""

    async def scenario() -> None:
        silent = f"127.0.0.1:{silent_port}"
        async with connected(silent, etcd.address, dial_timeout_s=0.5) as cluster:
            assert (await cluster.status()).endpoint == etcd.address
            (note,) = cluster.notes
            assert f"No answer from {silent}." in note

    run(scenario(), within_s=8)


def test_endpoint_works_with_or_without_a_scheme(etcd: EtcdServer) -> None:

    async def scenario() -> None:
        for endpoint in (f"localhost:{etcd.client_port}", etcd.address, etcd.endpoint):
            async with connected(endpoint) as cluster:
                assert (await cluster.status()).endpoint == endpoint

    run(scenario())


def test_connection_refused_is_reported_for_each_endpoint() -> None:
    first, second = (f"127.0.0.1:{reserve_port()}" for _ in range(2))

    message = run(connect_error(first, second))

    assert f"{first}: connection refused" in message
    assert f"{second}: connection refused" in message


def test_silent_server_is_reported_as_a_timeout(silent_port: int) -> None:
    assert "no answer within 0.5s" in run(
        connect_error(f"127.0.0.1:{silent_port}", dial_timeout_s=0.5)
    )


def test_unresolvable_hostname_is_reported() -> None:
    message = run(connect_error("no-such-host.invalid:2379", dial_timeout_s=10))

    assert "the name no-such-host.invalid cannot be resolved" in message


def test_web_server_is_reported_as_not_etcd(web_port: int) -> None:
    message = run(connect_error(f"127.0.0.1:{web_port}"))

    assert "the server speaks HTTP, but is not etcd: check the port" in message


def test_http_only_etcd_port_is_reported(gateway_port: int) -> None:
    message = run(connect_error(f"127.0.0.1:{gateway_port}"))

    assert f": {ONLY_HTTP}. " in message


def test_ssh_server_is_reported_as_the_wrong_port() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(16)

        def greet() -> None:
            with contextlib.suppress(OSError):
                while True:
                    peer, _ = listener.accept()
                    with peer:
                        peer.sendall(b"SSH-2.0-OpenSSH_9\r\n")

        thread = threading.Thread(target=greet)
        thread.start()
        message = run(connect_error(f"127.0.0.1:{listener.getsockname()[1]}"))
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()

    assert "check the port" in message


def test_leader_is_preferred_in_any_endpoint_order(three_members: EtcdServers) -> None:

    async def scenario() -> None:
        for endpoints in (three_members.endpoints, three_members.endpoints[::-1]):
            async with connected(*endpoints) as cluster:
                status = await cluster.status()
                assert status.leader_id == status.member_id

    run(scenario())


def test_reads_fail_over_when_the_leader_is_killed(
    three_members: EtcdServers, prefix: bytes
) -> None:
    leader = leader_of(three_members)
    others = [member for member in three_members.members if member is not leader]

    async def scenario() -> None:
        async with (
            connected(*three_members.endpoints) as cluster,
            writing(others[0].address) as writer,
        ):
            lease_id = await writer.grant(60)
            await writer.put(prefix, lease_id=lease_id)
            before = await cluster.status()
            leader.kill()

            (sample,) = [r async for r in cluster.read_leases([lease_id], with_keys=True)]

            assert isinstance(sample, LeaseSample)
            assert sample.attached_keys == (prefix,)
            assert len((await cluster.keys(prefix)).keys) == 1
            after = await cluster.status()
            assert after.endpoint in {member.endpoint for member in others}
            assert after.raft_term > before.raft_term

    run(scenario())


def test_reads_fail_over_when_the_leader_freezes(three_members: EtcdServers, prefix: bytes) -> None:
    """A member that stays connected but silent costs half the command timeout."""
    leader = leader_of(three_members)

    async def scenario() -> None:
        async with connected(
            *three_members.endpoints, dial_timeout_s=0.5, command_timeout_s=12.0
        ) as cluster:
            leader.freeze()

            assert (await cluster.keys(prefix)).keys == ()
            assert (await cluster.status()).endpoint != leader.endpoint

    run(scenario())


def test_leaderless_member_is_not_used_until_quorum_returns(three_members: EtcdServers) -> None:
    alive, *frozen = three_members.members
    for member in frozen:
        member.freeze()

    async def lost_leader() -> str:
        """Retry until the member notices that it has no leader, which takes an election timeout."""
        while True:
            with contextlib.suppress(pytest.fail.Exception):
                return await connect_error(*three_members.endpoints, dial_timeout_s=0.5)

    async def scenario() -> None:
        message = await lost_leader()
        assert f"{alive.endpoint}: it has no leader" in message
        assert f"{frozen[0].endpoint}: no answer within 0.5s" in message

        for member in frozen:
            member.thaw()
        while True:
            with contextlib.suppress(ClusterUnreachableError):
                async with connected(*three_members.endpoints) as cluster:
                    assert await cluster.leases()
                    return

    run(scenario())


def test_endpoints_of_two_clusters_are_rejected(
    etcd: EtcdServer, etcd_binary: Path, tmp_path: Path
) -> None:

    async def scenario(other: EtcdServer) -> None:
        with pytest.raises(WrongClusterError, match="belongs to etcd cluster"):
            async with connected(etcd.endpoint, other.endpoint):
                pass

    with EtcdServer(tmp_path, binary=etcd_binary, name="other") as other:
        run(scenario(other))


def test_read_waits_for_the_only_member_to_restart(etcd_binary: Path, tmp_path: Path) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=30) as cluster:
            server.kill()
            server.start(wait=False)

            assert (await cluster.status()).raft_term > 2

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server))


def test_dead_cluster_fails_all_lease_lookups_at_once(etcd_binary: Path, tmp_path: Path) -> None:
    """A thousand lookups must not each wait for their own timeout."""

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=1.0) as cluster:
            server.kill()
            with pytest.raises(ClusterUnreachableError, match="connection refused"):
                async for _ in cluster.read_leases(map(LeaseId, range(1, 1000)), with_keys=False):
                    pass

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server), within_s=20)


def test_frozen_cluster_fails_all_lease_lookups_at_once(etcd_binary: Path, tmp_path: Path) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=1.0, dial_timeout_s=0.5) as cluster:
            server.freeze()
            with pytest.raises(ClusterError, match="no answer within"):
                async for _ in cluster.read_leases(map(LeaseId, range(1, 1000)), with_keys=False):
                    pass

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(scenario(server), within_s=20)


def test_settings_repr_hides_the_password() -> None:
    """Settings may end up in a log."""
    assert "secret" not in repr(ConnectionSettings(user="root", password="secret"))


def test_closed_loop_errors_are_suppressed_and_others_logged(
    etcd: EtcdServer, caplog: pytest.LogCaptureFixture
) -> None:
    """A gRPC call from an earlier event loop can finish after that loop has closed."""

    async def scenario() -> None:
        async with connected(etcd.endpoint):
            for message in ("Event loop is closed", "something else"):
                context = {"message": message, "exception": RuntimeError(message)}
                asyncio.get_running_loop().call_exception_handler(context)

    run(scenario())
    assert "something else" in caplog.text
    assert "Event loop is closed" not in caplog.text


def test_failover_that_outlives_a_canceled_call_logs_no_traceback(
    silent_port: int, caplog: pytest.LogCaptureFixture
) -> None:
    settings = ConnectionSettings(endpoints=(f"127.0.0.1:{silent_port}",), dial_timeout_s=0.1)

    async def scenario() -> None:
        connection = Connection(settings, SystemClock())
        attempt = connection.new_attempt("read")._replace(deadline=0.0)
        canceled, other = (asyncio.ensure_future(connection._fail_over(attempt)) for _ in range(2))
        await asyncio.sleep(0)  # both start to wait
        canceled.cancel()
        with pytest.raises(ClusterUnreachableError):
            await other
        await connection.close()

    run(scenario())

    assert [record for record in caplog.records if record.name == "asyncio"] == []


def test_member_that_starts_between_a_refusal_and_the_probe_is_not_blamed_on_the_port(
    etcd_binary: Path, tmp_path: Path
) -> None:
    async def scenario(server: EtcdServer) -> str:
        settings = ConnectionSettings(endpoints=(server.endpoint,), dial_timeout_s=5)
        member = Member(parse_endpoint(server.endpoint, bare_uses_tls=False), settings)
        server.kill()
        with pytest.raises(grpc.aio.AioRpcError) as refusal:
            await identity_call(member)(None, timeout=5, metadata=())
        server.start()
        error = await no_member_error([UnreachableMember(member, refusal.value)], None, settings)
        await member.close()
        return str(error)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        message = run(scenario(server))

    assert "may have restarted" in message
    assert "check the port" not in message
