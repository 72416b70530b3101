"""Network behavior of the connection: proxy variables and keepalive pings."""

import asyncio
import os
import sys
from collections.abc import Sequence
from pathlib import Path

import grpc
import grpc.aio
import pytest

from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.member import Member, keepalive_options
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import rpc
from tests.support.etcd.certificates import Authority, self_signed
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.eventually import run
from tests.support.paths import ROOT

PROXIES = ("http_proxy", "https_proxy", "grpc_proxy", "all_proxy")


async def _scan(directory: Path, environ: dict[str, str], *options: str) -> tuple[int | None, str]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "lockdoctor", "scan", "--prefix", "/no/", "--no-metrics"),
        *("--window", "0", *options),
        cwd=directory,
        env=os.environ | environ | {"PYTHONPATH": str(ROOT)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    out, _ = await process.communicate()
    return process.returncode, out.decode()


@pytest.mark.etcd
@pytest.mark.parametrize("uses_tls", [False, True])
def test_proxy_environment_variables_are_ignored(
    etcd_binary: Path, tmp_path: Path, *, uses_tls: bool
) -> None:
    caught: list[bytes] = []

    async def trap(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        caught.append(await reader.read(1000))
        writer.close()

    async def scenario(server: EtcdServer, options: Sequence[str]) -> tuple[int | None, str]:
        async with await asyncio.start_server(trap, "127.0.0.1", 0) as proxy:
            host, port = proxy.sockets[0].getsockname()
            names = (*PROXIES, *map(str.upper, PROXIES))
            environ = dict.fromkeys(names, f"http://{host}:{port}") | {"no_proxy": ""}
            return await _scan(tmp_path, environ, "--endpoints", server.endpoint, *options)

    authority = Authority(tmp_path, "authority")
    pair = authority.sign("server")
    tls = ServerTls(cert=pair.cert, key=pair.key) if uses_tls else None
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        options = ["--cacert", str(authority.cert)] if uses_tls else []
        status, output = run(scenario(server, options))

    assert status == 0, output
    assert caught == []


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("skips", [False, True])
def test_keepalive_pings_detect_a_frozen_member(
    etcd_binary: Path, tmp_path: Path, *, skips: bool
) -> None:
    """Detection happens no later than the first ping after 10s of silence."""

    async def scenario(server: EtcdServer) -> tuple[grpc.StatusCode, float]:
        loop = asyncio.get_running_loop()
        endpoint = parse_endpoint(server.endpoint, bare_uses_tls=False)
        settings = ConnectionSettings(
            insecure_skip_tls_verify=skips, keepalive_time_s=0.5, keepalive_timeout_s=1.0
        )
        member = Member(endpoint, settings)
        try:
            await member.kv.Range(rpc.RangeRequest(key=b"a"), timeout=10)
            server.freeze()
            frozen_at = loop.time()
            with pytest.raises(grpc.aio.AioRpcError) as failed:
                await member.kv.Range(rpc.RangeRequest(key=b"a"), timeout=40)
            return failed.value.code(), loop.time() - frozen_at
        finally:
            server.thaw()
            await member.close()

    pair = self_signed(tmp_path, "server")
    tls = ServerTls(cert=pair.cert, key=pair.key) if skips else None
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        code, took_s = run(scenario(server))

    assert code is grpc.StatusCode.UNAVAILABLE
    assert took_s < 30  # the call itself would wait for 40


def test_keepalive_settings_match_etcdctl() -> None:
    """Zero disables pings, and the ping timeout has a default."""
    assert keepalive_options(ConnectionSettings(keepalive_time_s=0.0)) == []
    options = dict(keepalive_options(ConnectionSettings(keepalive_time_s=30.0)))
    assert options["grpc.keepalive_time_ms"] == 30_000
    assert options["grpc.keepalive_timeout_ms"] == 6_000
