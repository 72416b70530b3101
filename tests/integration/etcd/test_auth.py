"""Authentication, token expiry, and roles with limited permissions."""

import asyncio
import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from lockdoctor.etcd.protos import rpc
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.guarded_member import ROOT_ONLY_METHODS, guarded_member
from tests.support.etcd.mock_member import MockMember, serving
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

TOKEN_TTL_S = 1
ROOT: dict[str, Any] = {"user": "root", "password": "root-secret"}
READER: dict[str, Any] = {"user": "reader", "password": "reader-secret"}
ALLOWED_PREFIX = b"/may/"


@pytest.fixture(scope="module")
def auth_server(
    etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """A server with auth enabled, whose tokens expire after one idle second."""
    folder = tmp_path_factory.mktemp("guarded")
    flags = ["--auth-token-ttl", str(TOKEN_TTL_S)]
    with EtcdServer(folder, binary=etcd_binary, flags=flags) as server:
        run(_enable_auth(server))
        yield server


@pytest.fixture(scope="module")
def shared_lease(auth_server: EtcdServer) -> LeaseId:
    """A lease with one key that the reader may read and one that it may not."""
    return run(_put_both(auth_server))


async def _enable_auth(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        await writer.allow(ROOT["user"], ROOT["password"], None)
        await writer.allow(READER["user"], READER["password"], ALLOWED_PREFIX)
        await writer.demand_users()


async def _token(server: EtcdServer) -> str:
    async with writing(server.address) as writer:
        request = rpc.AuthenticateRequest(name=ROOT["user"], password=ROOT["password"])
        return str((await writer.auth.Authenticate(request)).token)


async def _put_both(server: EtcdServer) -> LeaseId:
    async with writing(server.address, await _token(server)) as writer:
        lease_id = await writer.grant(600)
        await writer.put(ALLOWED_PREFIX + b"see", lease_id=lease_id)
        await writer.put(b"/may-not/see", lease_id=lease_id)
        return lease_id


def test_root_reads_all_keys_and_leases(auth_server: EtcdServer, shared_lease: LeaseId) -> None:

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **ROOT) as cluster:
            assert len((await cluster.keys(b"")).keys) == 2
            assert shared_lease in (await cluster.leases()).lease_ids
            (sample,) = [r async for r in cluster.read_leases([shared_lease], with_keys=True)]
            assert isinstance(sample, LeaseSample)
            assert sample.attached_keys == (b"/may-not/see", ALLOWED_PREFIX + b"see")

    run(scenario())


@pytest.mark.parametrize("who", [{"user": "root", "password": "no"}, {"user": "nobody"}])
def test_wrong_password_or_unknown_user_is_denied(
    auth_server: EtcdServer, who: dict[str, Any]
) -> None:
    """The server gives the same error for both. The message must not contain the password."""

    async def scenario() -> None:
        with pytest.raises(AccessDeniedError, match="--user and --password") as caught:
            async with connected(auth_server.endpoint, **who):
                pass
        assert "'no'" not in str(caught.value)

    run(scenario())


def test_missing_user_is_reported_when_auth_is_enabled(auth_server: EtcdServer) -> None:

    async def scenario() -> None:
        with pytest.raises(AccessDeniedError, match="requires authentication"):
            async with connected(auth_server.endpoint) as cluster:
                await cluster.keys(ALLOWED_PREFIX)

    run(scenario())


def test_credentials_are_ignored_when_auth_is_disabled(etcd: EtcdServer, prefix: bytes) -> None:
    """As with etcdctl, one set of credentials may be used for several clusters."""

    async def scenario() -> None:
        async with connected(etcd.endpoint, **ROOT) as cluster:
            assert (await cluster.keys(prefix)).keys == ()

    run(scenario())


def test_expired_token_is_refreshed_for_reads(
    auth_server: EtcdServer, shared_lease: LeaseId
) -> None:

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **ROOT) as cluster:
            await asyncio.sleep(TOKEN_TTL_S + 2)  # the server's clock cannot be faked
            assert len((await cluster.keys(ALLOWED_PREFIX)).keys) == 1
            await asyncio.sleep(TOKEN_TTL_S + 2)
            ids = [shared_lease] * 50
            samples = [r async for r in cluster.read_leases(ids, with_keys=True)]
            assert sum(isinstance(sample, LeaseSample) for sample in samples) == 50
            assert cluster.notes == []

    run(scenario())


def test_expired_token_is_refreshed_for_a_watch(
    auth_server: EtcdServer, shared_lease: LeaseId
) -> None:
    """On a watch, etcd reports an expired token as "permission denied"."""

    async def scenario() -> None:
        assert shared_lease
        async with connected(auth_server.endpoint, **READER) as cluster:
            await asyncio.sleep(TOKEN_TTL_S + 2)  # the server's clock cannot be faked
            events = cluster.watch(ALLOWED_PREFIX, 1)
            assert isinstance(await events.__anext__(), KeyPut)
            await events.aclose()  # type: ignore[attr-defined]  # it is a generator

    run(scenario())


def test_prefix_role_can_read_its_keys_and_leases(
    auth_server: EtcdServer, shared_lease: LeaseId
) -> None:
    """Access to the lease list and to a lease's other keys depends on the etcd version."""

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **READER) as cluster:
            (key,) = (await cluster.keys(ALLOWED_PREFIX)).keys
            assert key.lease_id == shared_lease
            (sample,) = [r async for r in cluster.read_leases([shared_lease], with_keys=True)]
            assert isinstance(sample, LeaseSample)
            assert sample.attached_keys is None or len(sample.attached_keys) == 2
            try:
                assert shared_lease in (await cluster.leases()).lease_ids
            except AccessDeniedError as error:
                assert "list the leases" in str(error)  # noqa: PT017  # denied or not, by version

    run(scenario())


class MemberWithoutLeaseList(MockMember):
    """Denies the list of leases, as newer releases do if the role cannot read every leased key."""

    async def reply(self, method: str, request: bytes, context: Any) -> Any:
        """Answer every other call."""
        if method == "LeaseLeases":
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
        return await super().reply(method, request, context)


def test_denied_lease_list_suggests_no_grant() -> None:
    async def scenario() -> None:
        async with serving(MemberWithoutLeaseList()) as address, connected(address) as cluster:
            await cluster.leases()

    with pytest.raises(AccessDeniedError, match="list the leases") as denied:
        run(scenario())

    assert "grant" not in str(denied.value)


def test_denied_read_names_the_user_prefix_and_grant_command(auth_server: EtcdServer) -> None:

    def error_pattern(prefix: str) -> str:
        command = f"`etcdctl role grant-permission ROLE read --prefix -- {prefix}`"
        return f"^etcd user 'reader' may not read '{prefix}'. Run: {command}$"

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **READER) as cluster:
            with pytest.raises(AccessDeniedError, match=error_pattern("/may-not/")):
                await cluster.keys(b"/may-not/")
            with pytest.raises(AccessDeniedError, match=error_pattern("/ma")):
                await cluster.watch(b"/ma", 1).__anext__()
            with pytest.raises(AccessDeniedError, match="ROLE read -- /ma`"):
                await EtcdWriter(cluster.connection, SystemClock()).key(b"/ma")

    run(scenario())


def test_denied_status_falls_back_to_response_headers(
    auth_server: EtcdServer, shared_lease: LeaseId
) -> None:
    """A denied Status call is not repeated. Root still gets the full status."""

    async def scenario() -> None:
        async with guarded_member(auth_server.address) as (endpoint, member):
            dead = f"{LOOPBACK}:{reserve_port()}"
            async with connected(dead, endpoint, **READER) as cluster:
                for _ in range(3):
                    status = await cluster.status()
                assert (status.leader_id, status.version, status.alarms) == (None, "", None)
                assert status.cluster_id != 0 != status.member_id
                assert status.raft_term >= 2
                assert status.revision == (await cluster.keys(ALLOWED_PREFIX)).revision
                (sample,) = [r async for r in cluster.read_leases([shared_lease], with_keys=True)]
                assert isinstance(sample, LeaseSample)
                assert cluster.notes == [
                    f"No answer from {dead}. Check that etcd member and its network.",
                    "This etcd user is not allowed to read: leader, etcd version, alarms.",
                ]
                assert len(member.denied) == 2  # without a user, then with one
            async with connected(endpoint, **ROOT) as cluster:
                status = await cluster.status()
                assert status.leader_id == status.member_id
                assert status.member_id in await cluster.members()
                assert cluster.notes == []

    run(scenario())


def test_known_leader_is_preferred_over_a_member_that_denies_status(
    auth_server: EtcdServer,
) -> None:

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **READER) as cluster:
            is_shown = (await cluster.status()).leader_id is not None  # it depends on the release
        async with (
            guarded_member(auth_server.address) as (endpoint, _),
            connected(endpoint, auth_server.endpoint, **READER) as cluster,
        ):
            assert (await cluster.status()).endpoint == (
                auth_server.endpoint if is_shown else endpoint
            )

    run(scenario())


@pytest.mark.parametrize("status_needs_login", [False, True])
def test_login_that_always_times_out_names_the_dial_timeout(
    auth_server: EtcdServer, *, status_needs_login: bool
) -> None:
    async def scenario() -> None:
        root_only = ROOT_ONLY_METHODS if status_needs_login else frozenset()
        async with guarded_member(auth_server.address, root_only) as (endpoint, member):
            member.slow_logins = 100
            with pytest.raises(ClusterError, match=r"login .* timed out .*--dial-timeout"):
                async with connected(endpoint, dial_timeout_s=0.7, **READER) as cluster:
                    await cluster.keys(ALLOWED_PREFIX)

    run(scenario())


@pytest.mark.usefixtures("shared_lease")
def test_login_that_times_out_once_is_repeated(auth_server: EtcdServer) -> None:
    async def scenario() -> None:
        async with guarded_member(auth_server.address, frozenset()) as (endpoint, member):
            async with connected(endpoint, **READER) as cluster:
                cluster.connection._auth.token, member.slow_logins = None, 1
                assert (await cluster.keys(ALLOWED_PREFIX)).keys
            assert member.slow_logins == 0

    run(scenario())


def test_read_only_user_cannot_write_a_key(auth_server: EtcdServer, shared_lease: LeaseId) -> None:

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **READER) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            hold = await key_writer.key(ALLOWED_PREFIX + b"see")
            assert hold is not None
            for write in (key_writer.delete([hold]), key_writer.move([hold], LeaseId(0))):
                with pytest.raises(AccessDeniedError, match="use --user"):
                    await write
            with pytest.raises(AccessDeniedError, match="revoke lease"):
                await key_writer.revoke(shared_lease)
            assert not await key_writer.may_delete(hold.key)
        async with connected(auth_server.endpoint, **ROOT) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            revision = (await cluster.status()).revision
            assert await key_writer.may_delete(hold.key)
            assert await key_writer.key(hold.key) == hold
            assert (await cluster.status()).revision == revision

    run(scenario())


def test_read_only_user_can_grant_a_lease_and_revoke_a_keyless_one(auth_server: EtcdServer) -> None:
    """SECURITY.md warns of this."""

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **ROOT) as cluster:
            foreign = await EtcdWriter(cluster.connection, SystemClock()).grant(60)
        async with connected(auth_server.endpoint, **READER) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            for lease_id in (foreign, await key_writer.grant(60)):
                assert (await key_writer.revoke(lease_id)).outcome is WriteOutcome.DONE

    run(scenario())


def test_expired_token_is_refreshed_for_a_write(auth_server: EtcdServer) -> None:

    async def scenario() -> None:
        async with connected(auth_server.endpoint, **ROOT) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            lease_id = await key_writer.grant(60)
            await asyncio.sleep(TOKEN_TTL_S + 2)  # the server's clock cannot be faked
            assert (await key_writer.revoke(lease_id)).outcome is WriteOutcome.DONE

    run(scenario())


def test_token_is_refreshed_after_a_restart(etcd_binary: Path, tmp_path: Path) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(server.endpoint, command_timeout_s=60, **ROOT) as cluster:
            server.restart()
            assert (await cluster.keys(ALLOWED_PREFIX)).keys == ()
            answers = [r async for r in cluster.read_leases([LeaseId(7)], with_keys=True)]
            assert not isinstance(answers[0], FailedSample)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(_enable_auth(server))
        run(scenario(server))


def _restore(server: EtcdServer, snapshot: Path) -> None:
    """Restore a copy of the server's database. Before etcd 3.6, etcdctl can do that too."""
    tools = (shutil.which(name, path=Path(server.binary).parent) for name in ("etcdutl", "etcdctl"))
    tool = next(filter(None, tools), None) or pytest.skip("no etcdutl beside etcd")
    server.stop()
    data = server.directory / "data"
    shutil.rmtree(data)
    flags = [f"--data-dir={data}", f"--name={server.name}", "--skip-hash-check"]
    flags += [f"--initial-cluster={server.name}={server.peer_url}"]
    flags += [f"--initial-advertise-peer-urls={server.peer_url}"]
    subprocess.run([tool, "snapshot", "restore", snapshot, *flags], check=True, capture_output=True)
    server.start()


@pytest.mark.parametrize("has_same_password", [True, False])
def test_token_from_before_a_snapshot_restore_is_replaced(
    etcd_binary: Path, tmp_path: Path, *, has_same_password: bool
) -> None:
    """The token has a raft index that the restored etcd has not reached, so etcd waits."""

    async def scenario(server: EtcdServer, snapshot: Path) -> None:
        password = READER["password"] if has_same_password else "newer"
        async with writing(server.address, await _token(server)) as writer:
            request = rpc.AuthUserChangePasswordRequest(name="reader", password=password)
            await writer.auth.UserChangePassword(request, metadata=writer._metadata)
        async with connected(
            server.endpoint, user="reader", password=password, command_timeout_s=3
        ) as cluster:
            _restore(server, snapshot)
            if has_same_password:
                with contextlib.suppress(ClusterError):  # it waits for the whole timeout
                    await cluster.keys(ALLOWED_PREFIX)
                assert (await cluster.keys(ALLOWED_PREFIX)).keys == ()
            else:
                with pytest.raises(AccessDeniedError, match="--user and --password"):
                    await cluster.keys(ALLOWED_PREFIX)

    with EtcdServer(tmp_path, binary=etcd_binary) as server:
        run(_enable_auth(server))
        server.stop()
        snapshot = shutil.copy(server.directory / "data/member/snap/db", tmp_path / "snapshot")
        server.start()
        run(scenario(server, snapshot))


@pytest.mark.usefixtures("shared_lease")
def test_hung_server_is_a_timeout_and_not_a_failed_login(auth_server: EtcdServer) -> None:
    async def scenario() -> None:
        async with connected(auth_server.endpoint, command_timeout_s=1, **READER) as cluster:
            auth_server.freeze()
            try:
                with pytest.raises(ClusterError) as caught:
                    await cluster.keys(ALLOWED_PREFIX)
            finally:
                auth_server.thaw()
            assert not isinstance(caught.value, AccessDeniedError)

    run(scenario())
