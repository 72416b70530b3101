"""Commands against an etcd with a NOSPACE or CORRUPT alarm."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import grpc.aio
import pytest

from lockdoctor.etcd.protos import build_stub, rpc
from lockdoctor.etcd.versions import Version, can_delete_when_full, parse_version
from tests.support.commands.revoke import Operator
from tests.support.commands.scan import run_in_process
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

PREFIX = "/my-lock/"
QUOTA_BYTES = 2_000_000


@pytest.fixture(scope="module")
def full(etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    """An etcd with two locks that is over its quota. Just under the quota, deletes still work."""
    flags: list[str] = []
    with EtcdServer(tmp_path_factory.mktemp("full"), binary=etcd_binary, flags=flags) as server:
        run(_acquire_locks(server, b"orders", b"stock"))
        run(_write_more_than_the_quota(server))
        flags.append(f"--quota-backend-bytes={QUOTA_BYTES}")
        server.restart()
        run(_fill(server))
        yield server


@pytest.fixture(scope="module")
def damaged(etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    """An etcd with two locks and a CORRUPT alarm."""
    with EtcdServer(tmp_path_factory.mktemp("damaged"), binary=etcd_binary) as server:
        run(_acquire_locks(server, b"orders", b"stock"))
        run(_raise_corrupt(server))
        yield server


async def _acquire_locks(server: EtcdServer, *names: bytes) -> None:
    async with writing(server.address) as writer:
        for name in names:
            lease = await writer.grant(600)
            await writer.put(PREFIX.encode() + name + b"/%x" % lease, lease_id=lease)


async def _write_more_than_the_quota(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        for number in range(3):
            await writer.put(b"/large/%d" % number, b"x" * (QUOTA_BYTES // 2))


async def _fill(server: EtcdServer) -> None:
    """Write until etcd refuses, because it notices its database size with a delay."""
    async with writing(server.address) as writer:
        for number in range(1000):
            if not await _try_put(writer, b"/full/%d" % number):
                return
    pytest.fail("it takes far more than its quota")


async def _try_put(writer: Writer, key: bytes) -> bool:
    try:
        await writer.put(key, b"x" * 300_000)
    except grpc.aio.AioRpcError as error:
        if "database space exceeded" in str(error.details()):
            return False
        raise
    return True


async def _raise_corrupt(server: EtcdServer) -> None:
    async with grpc.aio.insecure_channel(server.address) as channel:
        request = rpc.AlarmRequest(action=rpc.AlarmRequest.ACTIVATE, alarm=2, memberID=0xABC)
        await build_stub("Maintenance", channel).Alarm(request)


async def _holder(server: EtcdServer, name: str) -> str | None:
    async with connected(server.endpoint) as cluster:
        keys = (await cluster.keys(f"{PREFIX}{name}/".encode())).keys
        return keys[0].key.decode() if keys else None


async def _version(server: EtcdServer) -> Version:
    async with connected(server.endpoint) as cluster:
        version = parse_version((await cluster.status()).version)
        assert version is not None
        return version


def lockdoctor(server: EtcdServer, directory: Path, *args: str) -> tuple[int, str]:
    command, *others = args
    flags = ("--endpoints", server.endpoint, f"--history={directory / 'h'}")
    result = run_in_process((command, *flags, *others))
    return result["status"], result["stdout"]


@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_every_read_only_command_reports_an_alarm(
    full: EtcdServer, damaged: EtcdServer, alarm: str, tmp_path: Path
) -> None:
    server = full if alarm == "NOSPACE" else damaged
    prefix_flag, textfile = f"--prefix={PREFIX}", tmp_path / "lockdoctor.prom"

    status, out = lockdoctor(server, tmp_path, "scan", prefix_flag, "--window=0")
    assert (status, f"CRITICAL  etcd alarm {alarm} (" in out) == (1, True), out
    assert "2 locks, " in out

    status, out = lockdoctor(server, tmp_path, "check", prefix_flag, f"--textfile={textfile}")
    assert status == 2
    assert out.startswith(f"LOCKDOCTOR CRITICAL - etcd alarm {alarm} (member ")
    gauges = textfile.read_text()
    for name in ("NOSPACE", "CORRUPT"):
        assert re.search(rf'etcd_alarm{{alarm="{name}",.*}} {float(name == alarm)}', gauges)

    status, out = lockdoctor(server, tmp_path, "show", f"{PREFIX}stock", "--window=0")
    assert (status, f"CRITICAL  etcd alarm {alarm} (" in out) == (1, True), out

    status, out = lockdoctor(server, tmp_path, "selfcheck", prefix_flag)
    assert (status, f"etcd alarm {alarm} (" in out) == (1, True), out

    _, out = lockdoctor(server, tmp_path, "scan", prefix_flag, "--window=0", "--format=json")
    (reported,) = json.loads(out)["cluster"]["alarms"]
    assert reported["alarm"] == alarm
    assert int(reported["member"], 16)


def test_quarantine_is_refused_under_nospace_alarm(full: EtcdServer, tmp_path: Path) -> None:
    """A quarantine needs a new lease and a put, which a full etcd refuses."""
    key = run(_holder(full, "orders"))
    assert key is not None
    result = Operator(tmp_path, full.endpoint).revoke(*_revoke_args(key, "quarantine"))

    assert (result.status, result.refused) == (1, ["alarm-forbids"])
    assert result.planned == []
    assert result.document["plan"]["alarms"][0]["alarm"] == "NOSPACE"
    assert run(_holder(full, "orders")) == key


@pytest.mark.parametrize(("how", "name"), [("release", "orders"), ("revoke", "stock")])
def test_release_and_revoke_under_nospace_alarm(
    full: EtcdServer, how: str, name: str, tmp_path: Path
) -> None:
    """An old etcd refuses deletes when it is full, but still revokes leases."""
    key = run(_holder(full, name))
    assert key is not None
    result = Operator(tmp_path, full.endpoint).revoke(*_revoke_args(key, how))
    (target,) = result.targets
    might_refuse = not can_delete_when_full(run(_version(full)))

    assert result.document["plan"]["might_refuse_deletes"] is might_refuse
    if how == "release" and might_refuse:
        assert (result.status, target["result"]) == (1, "failed")
        assert "database space exceeded" in target["failure"]
        assert "--how revoke still works" in target["text"]
        assert run(_holder(full, name)) == key
    else:
        assert (result.status, target["result"]) == (0, "done")
        assert run(_holder(full, name)) is None


@pytest.mark.parametrize("how", ["release", "revoke", "quarantine"])
def test_remediation_is_refused_under_corrupt_alarm(
    damaged: EtcdServer, how: str, tmp_path: Path
) -> None:
    """With a CORRUPT alarm, etcd refuses every write."""
    key = run(_holder(damaged, "orders"))
    assert key is not None
    result = Operator(tmp_path, damaged.endpoint).revoke(*_revoke_args(key, how))

    assert (result.status, result.refused) == (1, ["alarm-forbids"])
    assert run(_holder(damaged, "orders")) == key


def test_saved_plan_fails_if_corrupt_alarm_is_raised_after_planning(
    etcd_binary: Path, tmp_path: Path
) -> None:
    """The refusal from etcd is definite, so the result is "failed" and not "unknown"."""
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        run(_acquire_locks(server, b"orders"))
        key = run(_holder(server, "orders"))
        assert key is not None
        operator, plan = Operator(tmp_path, server.endpoint), str(tmp_path / "plan")
        args = [arg for arg in _revoke_args(key, "revoke") if arg != "--yes"]
        assert operator.revoke(*args, f"--plan={plan}").status == 0
        run(_raise_corrupt(server))
        result = operator.revoke(f"--from-plan={plan}", "--yes")

        (target,) = result.targets
        assert (result.status, target["result"]) == (1, "failed")
        assert "corrupt cluster" in target["failure"]
        assert run(_holder(server, "orders")) == key


def _revoke_args(key: str, how: str) -> list[str]:
    return [
        *("--lock-key", key, f"--prefix={PREFIX}", "--window=0", "--force", "--yes"),
        *("--how", how),
    ]
