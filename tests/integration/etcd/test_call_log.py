"""`--verbose` logs one line per etcd call and never logs a secret."""

import base64
import logging
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import grpc.aio
import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.connection.call_log import LOG, build_logged_stub
from lockdoctor.etcd.connection.endpoints import Endpoint, parse_endpoint
from lockdoctor.etcd.protos import rpc
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.paths import ROOT

pytestmark = pytest.mark.etcd

PASSWORD, VALUE = "root-secret", b"value-secret"
PREFIX = b"/may/"
LINE = re.compile(
    r"lockdoctor: (?P<method>[A-Z]\w*/\w+(?: x \d+)?|GET /version) at 127\.0\.0\.1:\d+: "
    r"(?P<outcome>[\w, ]+) after \d+\.\d ms"
)


@pytest.fixture(scope="module")
def auth_server(
    etcd_binary: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """A server with auth enabled."""
    with EtcdServer(tmp_path_factory.mktemp("guarded"), binary=etcd_binary) as server:
        run(_enable_auth(server))
        yield server


async def _enable_auth(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        await writer.allow("root", PASSWORD, None)
        await writer.allow("reader", PASSWORD, PREFIX)
        await writer.demand_users()


async def _token(server: EtcdServer) -> str:
    async with writing(server.address) as writer:
        request = rpc.AuthenticateRequest(name="root", password=PASSWORD)
        return str((await writer.auth.Authenticate(request)).token)


async def _hold(server: EtcdServer, token: str) -> LeaseId:
    async with writing(server.address, token) as writer:
        lease_id = await writer.grant(600)
        await writer.put(b"%sorders/%x" % (PREFIX, lease_id), VALUE, lease_id)
        return lease_id


def lockdoctor(directory: Path, *args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "lockdoctor", *args],
        env=os.environ | {"XDG_STATE_HOME": str(directory), "PYTHONPATH": str(ROOT)},
        cwd=directory,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def calls(stderr: str) -> dict[str, str]:
    """Return the last logged outcome of each method."""
    matches = map(LINE.fullmatch, stderr.splitlines())
    return {match["method"]: match["outcome"] for match in matches if match}


def test_verbose_logs_calls_without_secrets(auth_server: EtcdServer, tmp_path: Path) -> None:
    """No password, token, value, user or key may be logged, in any encoding."""
    token = run(_token(auth_server))
    lease_id = run(_hold(auth_server, token))
    file = tmp_path / "token"
    file.write_text(token)
    where = ("--endpoints", auth_server.endpoint)
    as_root = (*where, "--user", "root", "--password", PASSWORD)
    target = [f"{lease_id:x}", "--prefix", PREFIX.decode(), "--window=0", "--yes"]
    target += ["--force", "--kind", "lock"]
    with_token = (
        "scan",
        "--prefix",
        PREFIX.decode(),
        "--window=1s",
        "--auth-token-file",
        str(file),
    )

    scan = lockdoctor(tmp_path, *with_token, *where, "-v")
    revoke = lockdoctor(tmp_path, "--verbose", "revoke", *target, *as_root)
    entry = next(tmp_path.rglob("journal.jsonl")).read_text().split('"entry":"')[1][:12]
    restore = lockdoctor(tmp_path, "journal", "restore", entry, "--yes", *as_root, "-v")
    wrong = lockdoctor(tmp_path, *with_token[:4], *where, "--user", "root:wrong-secret", "-v")

    assert [result.returncode for result in (scan, revoke, restore, wrong)] == [3, 0, 0, 3]
    assert calls(scan.stderr)["KV/Range"] == "OK"
    assert calls(scan.stderr)["Watch/Watch"] == "CANCELLED"
    assert calls(scan.stderr)["Lease/LeaseTimeToLive x 1"] == "1 OK"
    assert calls(revoke.stderr)["Auth/Authenticate"] == "OK"
    assert calls(revoke.stderr)["Lease/LeaseRevoke"] == "OK"
    assert calls(restore.stderr)["KV/Txn"] == "OK"
    assert calls(wrong.stderr)["Auth/Authenticate"] == "INVALID_ARGUMENT"

    secrets = [PASSWORD, "wrong-secret", token, VALUE.decode(), VALUE.hex()]
    secrets += [base64.b64encode(text.encode()).decode().rstrip("=") for text in secrets]
    private = [*secrets, f"{lease_id:x}", "orders", "root"]
    for result in (scan, revoke, restore, wrong):
        lines = [line for line in result.stderr.splitlines() if " ms" in line]
        assert len(lines) >= 2
        assert all(LINE.fullmatch(line) for line in lines)
        assert not [secret for secret in secrets if secret in result.stderr]
        assert not [line for line in lines for secret in private if secret in line]
    assert VALUE.decode() not in scan.stdout + revoke.stdout + restore.stdout


def test_calls_are_not_logged_by_default_or_with_debug(
    auth_server: EtcdServer, tmp_path: Path
) -> None:
    args = ("scan", "--prefix", "/may/", "--window=0", "--endpoints", auth_server.endpoint)
    user = ("--user", "root", "--password", PASSWORD)

    assert calls(lockdoctor(tmp_path, *args, *user).stderr) == {}
    assert calls(lockdoctor(tmp_path, *args, *user, "--debug").stderr) == {}


def test_calls_are_not_wrapped_when_logging_is_off(auth_server: EtcdServer) -> None:

    async def scenario() -> None:
        async with grpc.aio.insecure_channel(auth_server.address) as channel:
            endpoint = parse_endpoint(auth_server.address, bare_uses_tls=False)
            stub = build_logged_stub("KV", channel, endpoint)
            assert isinstance(stub.Range, grpc.aio.UnaryUnaryMultiCallable)

    run(scenario())


def test_lookups_log_one_line_per_batch(
    etcd: EtcdServer, prefix: bytes, caplog: pytest.LogCaptureFixture
) -> None:

    async def scenario() -> None:
        async with writing(etcd.address) as writer:
            lease_id = await writer.grant(600)
            await writer.put(prefix + b"key", VALUE, lease_id)
        async with connected(etcd.endpoint) as cluster:
            caplog.clear()
            ids = [lease_id] * 300
            assert len([r async for r in cluster.read_leases(ids, with_keys=True)]) == 300
        lines = [record.getMessage() for record in caplog.records if record.name == LOG.name]
        (line,) = [line for line in lines if line.startswith("Lease/LeaseTimeToLive")]
        assert re.match(r"Lease/LeaseTimeToLive x 300 at [\d.:]+: 300 OK after ", line)

    with caplog.at_level(logging.INFO, logger=LOG.name):
        run(scenario())


def test_denied_call_logs_only_its_grpc_status(
    auth_server: EtcdServer, caplog: pytest.LogCaptureFixture
) -> None:
    """The server's error text may echo the request."""

    async def scenario() -> None:
        async with connected(auth_server.endpoint, user="reader", password=PASSWORD) as cluster:
            with pytest.raises(AccessDeniedError):
                await cluster.keys(b"/not-for-the-reader/")

    with caplog.at_level(logging.INFO, logger=LOG.name):
        run(scenario())
    assert any(
        re.fullmatch(r"KV/Range at [\d.:]+: PERMISSION_DENIED after [\d.]+ ms", record.getMessage())
        for record in caplog.records
    )
    assert "reader" not in caplog.text


def test_password_in_an_endpoint_url_is_not_logged(
    etcd: EtcdServer, caplog: pytest.LogCaptureFixture
) -> None:

    async def scenario() -> None:
        # The endpoint only labels the log's lines. The channel decides where the call goes.
        endpoint = Endpoint("https://ops:hunter2@10.0.0.1:2379", "10.0.0.1", 2379, uses_tls=True)
        async with grpc.aio.insecure_channel(etcd.address) as channel:
            ask = build_logged_stub("KV", channel, endpoint).Range
            await ask(rpc.RangeRequest(key=b"secret"), metadata=[("secret", "hunter2")])

    with caplog.at_level(logging.INFO, logger=LOG.name):
        run(scenario())
    (record,) = caplog.records
    assert record.getMessage().startswith("KV/Range at 10.0.0.1:2379: OK after ")


def test_verbose_flag_after_double_dash_is_an_argument(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["explain", "--", "-v"]) == 2
    assert capsys.readouterr().err.startswith("lockdoctor: '-v' is not a status, verdict")
