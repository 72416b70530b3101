"""The scan of `serve` reports new leaks after its credentials or etcd's addresses change."""

import asyncio
import os
import shutil
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

from lockdoctor.commands.serve import monitors
from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.bootstrap import load_setup, make_config_reader
from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.etcd.protos import rpc
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.certificates import Authority
from tests.support.etcd.connections import writing
from tests.support.etcd.dns_server import dns_server
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.etcd.writer import Writer
from tests.support.eventually import eventually, run

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.foresees_failures]

WITHIN_S = 60.0
KEEPALIVE_INTERVAL_S = 0.5
PREFIX, LOCK = b"/locks/", b"/locks/new/"


class Served:
    """What `serve` knows about its only cluster."""

    def __init__(self, board: Board) -> None:
        self._board = board

    @property
    def state(self) -> LiveState:
        """The latest state."""
        (state,) = self._board.live_states.values()
        return state

    async def wait_for_report(self) -> None:
        """Wait for the first report."""
        await eventually(lambda: self._board.is_ready, within_s=WITHIN_S)

    async def wait_for_error(self, text: str) -> None:
        """Wait until the scan fails with this text."""
        await eventually(lambda: text in (self.state.health.error or ""), within_s=WITHIN_S)

    async def expect_new_leak(self, writer: Writer) -> None:
        """Acquire a lock, and wait until it is a finding."""
        lease_id = await writer.grant(ttl_s=10)
        await writer.put(b"%s%x" % (LOCK, lease_id), b"", lease_id)

        def is_reported() -> bool:
            groups = self.state.report.lock_groups if self.state.report else ()
            return any(group.verdict.is_finding for group in groups)

        async def keep_alive_until_reported() -> None:
            while not is_reported():
                await writer.keep_alive(lease_id)
                await asyncio.sleep(KEEPALIVE_INTERVAL_S)

        await asyncio.wait_for(keep_alive_until_reported(), WITHIN_S)


@asynccontextmanager
async def serving(directory: Path, **connection: Any) -> AsyncIterator[Served]:
    """Run the scan of `serve`, without its HTTP server."""
    config = directory / "lockdoctor.toml"
    config.write_text(f'[[prefix]]\nprefix = "{PREFIX.decode()}"\nmax_hold = "1s"\n')
    flags = ServeFlags(config=config, no_history=True, command_timeout_s=2.0, **connection)
    clock = SystemClock()
    setup = load_setup(flags, make_config_reader(flags), clock, may_ask=False)
    board = Board(Exporter(max_series=1), clock.now())
    scans = monitors.Monitors(board, clock)
    await scans.apply_sources(setup.sources)
    try:
        yield Served(board)
    finally:
        await scans.stop_all()


@pytest.fixture
def server(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """A server that the test starts."""
    server = EtcdServer(tmp_path / "etcd", binary=etcd_binary)
    yield server
    server.kill()


def issue_certificates(directory: Path) -> ServerTls:
    """Write a new CA, and one certificate for both sides, over the previous files."""
    authority = Authority(directory, "ca")
    pair = authority.sign("both")
    return ServerTls(cert=pair.cert, key=pair.key, client_ca=authority.cert)


async def log_in_as_root(server: EtcdServer) -> str:
    """Enable authentication, with a reader whose password is "old", and return root's token."""
    async with writing(server.address) as writer:
        await writer.allow("root", "root", None)
        await writer.allow("reader", "old", PREFIX)
        await writer.demand_users()
        login = await writer.auth.Authenticate(
            rpc.AuthenticateRequest(name="root", password="root")
        )
    return str(login.token)


@pytest.mark.parametrize("case", ["verified", "unverified", "half-written"])
def test_leak_is_reported_after_new_certificates(
    server: EtcdServer, tmp_path: Path, case: str, caplog: pytest.LogCaptureFixture
) -> None:
    server.tls = tls = issue_certificates(tmp_path)
    server.start()
    # Not etcd's own file: it reads that again after it reports itself healthy, and dies on half.
    client_cert = Path(shutil.copy(tls.cert, tmp_path / "client.pem"))
    files = {"cacert": str(tls.client_ca), "key": str(tls.key), "cert": str(client_cert)}

    async def scenario() -> None:
        async with serving(
            tmp_path,
            endpoints=server.endpoint,
            insecure_skip_tls_verify=case == "unverified",
            **files,
        ) as served:
            await served.wait_for_report()
            server.kill()
            shutil.copy(issue_certificates(tmp_path).cert, client_cert)
            roots, key, cert = map(Path.read_bytes, map(Path, files.values()))
            server.start()
            if case == "half-written":
                await asyncio.to_thread(client_cert.write_bytes, cert[: len(cert) // 2])
                await served.wait_for_error("not a PEM certificate")
                await asyncio.to_thread(client_cert.write_bytes, cert)
            credentials = grpc.ssl_channel_credentials(roots, key, cert)
            async with grpc.aio.secure_channel(server.address, credentials) as channel:
                await served.expect_new_leak(Writer(channel))

    run(scenario())
    assert "check the port" not in caplog.text
    assert "Traceback" not in caplog.text


@pytest.mark.parametrize("first_password", ["old", "wrong"])
def test_leak_is_reported_after_a_new_password(
    server: EtcdServer, tmp_path: Path, first_password: str
) -> None:
    server.start()
    file = tmp_path / "password"
    file.write_text(first_password)

    async def scenario() -> None:
        token = await log_in_as_root(server)
        async with (
            serving(
                tmp_path, endpoints=server.address, user="reader", password_file=str(file)
            ) as served,
            writing(server.address, token) as writer,
        ):
            if first_password == "old":
                await served.wait_for_report()
            change = rpc.AuthUserChangePasswordRequest(name="reader", password="new")
            await writer.auth.UserChangePassword(change, metadata=[("token", token)])
            await served.wait_for_error("rejected the user name or password")
            file.write_text("new")
            await served.expect_new_leak(writer)

    run(scenario())


@pytest.mark.parametrize("source", ["pipe", "deleted file"])
def test_token_that_cannot_be_reread_still_works_after_an_outage(
    server: EtcdServer, tmp_path: Path, source: str
) -> None:
    server.start()
    token, file = run(log_in_as_root(server)), tmp_path / "token"
    if source == "pipe":
        os.mkfifo(file)
        threading.Thread(target=file.write_text, args=(token,), daemon=True).start()
    else:
        file.write_text(token)

    async def scenario() -> None:
        async with serving(tmp_path, endpoints=server.address, auth_token_file=str(file)) as served:
            await served.wait_for_report()
            if source == "deleted file":
                file.unlink()
            server.freeze()
            await served.wait_for_error(server.address)
            server.thaw()
            async with writing(server.address, token) as writer:
                await served.expect_new_leak(writer)

    run(scenario())


def test_leak_is_reported_after_an_endpoint_moves_away_from_a_hung_host(
    server: EtcdServer, tmp_path: Path
) -> None:
    server.start()
    is_over = threading.Event()

    def hang(_: bytes) -> None:
        is_over.wait()

    async def scenario() -> None:
        async with serving(tmp_path, endpoints=name.address) as served:
            await served.wait_for_report()
            # As with DNS, only new connections reach the new address.
            name.upstream, old_host.on_request = server.address, hang
            await served.wait_for_error(name.address)
            async with writing(server.address) as writer:
                await served.expect_new_leak(writer)

    with Relay(server.address) as old_host, Relay(old_host.address) as name:
        try:
            run(scenario())
        finally:
            is_over.set()


def test_note_names_only_the_endpoints_that_are_still_down(
    etcd: EtcdServer, tmp_path: Path
) -> None:
    dead = f"127.0.0.1:{reserve_port()}"

    async def scenario() -> None:
        async with serving(tmp_path, endpoints=f"{dead},{member.address},{etcd.address}") as served:

            def is_named(address: str) -> bool:
                assert served.state.report
                return any(address in str(note) for note in served.state.report.notes)

            await served.wait_for_report()
            assert is_named(member.address)
            member.swap(etcd.address)
            await eventually(lambda: not is_named(member.address), within_s=WITHIN_S)
            assert is_named(dead)
            assert served.state.health.restarts == 0

    with Relay(dead) as member:
        run(scenario())


def test_leak_is_reported_after_srv_records_change(server: EtcdServer, tmp_path: Path) -> None:
    server.start()
    service = "_etcd-client._tcp.cluster.example"
    records = {service: [f"0 0 {server.client_port} 127.0.0.1."]}

    async def scenario() -> None:
        async with serving(tmp_path, discovery_srv="cluster.example") as served:
            await served.wait_for_report()
            server.kill()
            server.client_port = reserve_port()
            server.start()
            records[service] = [f"0 0 {server.client_port} 127.0.0.1."]
            async with writing(server.address) as writer:
                await served.expect_new_leak(writer)

    with dns_server(records):
        run(scenario())
