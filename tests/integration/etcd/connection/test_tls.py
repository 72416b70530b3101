"""TLS connections with generated certificates, and the error for each misconfiguration."""

import asyncio
import gc
import os
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound
from lockdoctor.errors import ClusterUnreachableError, ConfigError
from lockdoctor.etcd.connection.diagnose import ONLY_HTTP, diagnose_endpoint
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.connection.tls import TlsSettings
from lockdoctor.etcd.connection.tls_relay import TlsRelay
from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.options.sources import ProcessFlags
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.processes.sources import create_process_sources
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.certificates import Authority, Pair, self_signed
from tests.support.etcd.connections import connected
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.eventually import run

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory that holds the certificates."""
    return tmp_path_factory.mktemp("tls")


@pytest.fixture(scope="module")
def authority(directory: Path) -> Authority:
    """The trusted CA."""
    return Authority(directory, "authority")


@pytest.fixture(scope="module")
def stranger(directory: Path) -> Authority:
    """An untrusted CA."""
    return Authority(directory, "stranger")


@pytest.fixture(scope="module")
def client(authority: Authority) -> Pair:
    """A client certificate signed by the trusted CA."""
    return authority.sign("client")


@pytest.fixture(scope="module")
def tls_server(etcd_binary: Path, authority: Authority, directory: Path) -> Iterator[EtcdServer]:
    """A TLS server that does not require client certificates."""
    pair = authority.sign("server")
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(directory / "tls", binary=etcd_binary, tls=tls) as server:
        yield server


@pytest.fixture(scope="module")
def mutual_server(etcd_binary: Path, authority: Authority, directory: Path) -> Iterator[EtcdServer]:
    """A TLS server that requires a client certificate."""
    pair = authority.sign("mutual")
    tls = ServerTls(cert=pair.cert, key=pair.key, client_ca=authority.cert)
    with EtcdServer(directory / "mutual", binary=etcd_binary, tls=tls) as server:
        yield server


async def connects(endpoint: str, **settings: Any) -> None:
    async with connected(endpoint, **settings) as cluster:
        assert (await cluster.keys(b"/unused/")).keys == ()
        ids = map(LeaseId, range(1, 300))
        samples = [answer async for answer in cluster.read_leases(ids, with_keys=True)]
        assert sum(isinstance(answer, LeaseNotFound) for answer in samples) == 299
        assert cluster.notes == []


async def connect_error(endpoint: str, **settings: Any) -> str:
    # The diagnosis takes several handshakes, which a busy machine may not finish in the default 2s.
    settings.setdefault("dial_timeout_s", 20.0)
    with pytest.raises(ClusterUnreachableError) as caught:
        await connects(endpoint, **settings)
    assert "\n" not in str(caught.value)
    return str(caught.value)


def test_trusted_server_connects_with_or_without_a_scheme(
    tls_server: EtcdServer, authority: Authority
) -> None:
    run(connects(tls_server.endpoint, cacert=authority.cert))
    run(connects(tls_server.address, cacert=str(authority.cert)))


def test_time_to_load_certificates_is_not_blamed_on_the_server(
    tls_server: EtcdServer, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_context = TlsSettings.create_context
    dial_timeout_s = 2.0

    def create_slowly(settings: TlsSettings) -> ssl.SSLContext:
        time.sleep(dial_timeout_s)
        return create_context(settings)

    monkeypatch.setattr(TlsSettings, "create_context", create_slowly)

    run(connects(tls_server.endpoint, cacert=authority.cert, dial_timeout_s=dial_timeout_s))


@pytest.mark.parametrize("is_safe", [True, False])
def test_http_only_port_is_reported(
    etcd_binary: Path, authority: Authority, tmp_path: Path, *, is_safe: bool
) -> None:
    """With TLS the port accepts HTTP/2 and returns 404; without TLS it closes the connection."""
    flag = "--listen-client-http-urls"
    if flag not in subprocess.check_output([etcd_binary, "--help"], text=True):
        pytest.skip("this release serves HTTP and gRPC on one port")
    pair = authority.sign("http")
    address = f"127.0.0.1:{reserve_port()}"
    with EtcdServer(
        tmp_path,
        binary=etcd_binary,
        tls=ServerTls(cert=pair.cert, key=pair.key) if is_safe else None,
        flags=[flag, f"{'https' if is_safe else 'http'}://{address}"],
    ) as server:
        endpoint = server.endpoint.replace(server.address, address)
        message = run(connect_error(endpoint, cacert=authority.cert if is_safe else None))

    assert f": {ONLY_HTTP}. " in message


def test_wrong_ca_is_reported_as_an_untrusted_certificate(
    tls_server: EtcdServer, stranger: Authority
) -> None:
    message = run(connect_error(tls_server.endpoint, cacert=stranger.cert))

    assert "its certificate is not trusted" in message
    assert f"{stranger.cert} is not the CA that signed it, check --cacert" in message


def test_private_ca_without_cacert_is_reported_as_untrusted(tls_server: EtcdServer) -> None:
    message = run(connect_error(tls_server.endpoint))

    assert "its certificate is not trusted" in message
    assert "pass the CA that signed it as --cacert" in message


@pytest.fixture(scope="module")
def elsewhere_server(
    etcd_binary: Path, authority: Authority, directory: Path
) -> Iterator[EtcdServer]:
    """A server whose certificate does not cover 127.0.0.1."""
    pair = authority.sign("elsewhere", address="10.1.2.3", hosts=["localhost", "etcd-1.example"])
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(directory / "elsewhere", binary=etcd_binary, tls=tls) as server:
        yield server


@pytest.fixture(scope="module")
def expired_server(
    etcd_binary: Path, authority: Authority, directory: Path
) -> Iterator[EtcdServer]:
    """A server whose certificate has expired."""
    pair = authority.sign("expired", days=(-3, -1))
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(directory / "expired", binary=etcd_binary, tls=tls) as server:
        yield server


@pytest.fixture(scope="module")
def lone_server(etcd_binary: Path, directory: Path) -> Iterator[EtcdServer]:
    """A server with a self-signed certificate that has no subject alternative name."""
    pair = self_signed(directory, "lone")
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(directory / "lone", binary=etcd_binary, tls=tls) as server:
        yield server


def test_hostname_mismatch_lists_the_certificate_names(
    elsewhere_server: EtcdServer, authority: Authority, client: Pair
) -> None:
    message = run(connect_error(elsewhere_server.endpoint, cacert=authority.cert))

    assert "not for 127.0.0.1" in message
    assert "a name from the certificate: localhost, etcd-1.example, 10.1.2.3." in message
    by_name = f"https://localhost:{elsewhere_server.client_port}"
    run(connects(by_name, cacert=authority.cert, cert=client.cert, key=client.key))


def test_time_to_load_certificates_does_not_hide_the_diagnosis(
    elsewhere_server: EtcdServer, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_context = TlsSettings.create_context
    tls, timeout_s = TlsSettings(cacert=authority.cert), 20.0

    def create_slowly(settings: TlsSettings) -> ssl.SSLContext:
        loop = asyncio.get_running_loop()
        now = loop.time
        monkeypatch.setattr(loop, "time", lambda: now() + timeout_s)
        return create_context(settings)

    monkeypatch.setattr(TlsSettings, "create_context", create_slowly)
    endpoint = parse_endpoint(elsewhere_server.endpoint, bare_uses_tls=True)

    message = asyncio.run(diagnose_endpoint(endpoint, tls, timeout_s, "fine"))

    assert "use a name from the certificate: localhost" in message


def test_certificate_without_a_san_is_reported(lone_server: EtcdServer) -> None:
    pair = Path(lone_server.directory).parent / "lone.pem"
    message = run(connect_error(lone_server.endpoint, cacert=pair))

    assert "its certificate is not for 127.0.0.1: it has no subject alternative name" in message


def test_self_signed_certificate_is_suggested_as_cacert(
    lone_server: EtcdServer, authority: Authority
) -> None:
    message = run(connect_error(lone_server.endpoint, cacert=authority.cert))

    assert "pass the certificate itself as --cacert" in message


def test_expired_certificate_is_reported_without_blaming_cacert(
    expired_server: EtcdServer, authority: Authority
) -> None:
    message = run(connect_error(expired_server.endpoint, cacert=authority.cert))

    assert "has expired: renew it, or fix this host's clock" in message
    assert "--cacert" not in message


def test_not_yet_valid_certificate_suggests_checking_clocks(
    etcd_binary: Path, authority: Authority, tmp_path: Path
) -> None:
    pair = authority.sign("future", days=(1, 3))
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(tmp_path, binary=etcd_binary, tls=tls) as server:
        message = run(connect_error(server.endpoint, cacert=authority.cert))

    assert "its certificate is not valid yet: compare the clocks of both hosts" in message


def test_server_name_overrides_the_hostname_to_verify(
    elsewhere_server: EtcdServer, authority: Authority
) -> None:
    run(connects(elsewhere_server.endpoint, cacert=authority.cert, server_name="etcd-1.example"))
    message = run(
        connect_error(elsewhere_server.endpoint, cacert=authority.cert, server_name="other.example")
    )

    assert "its certificate is not for other.example, which --insecure-discovery=false" in message


@pytest.mark.parametrize("kind", ["elsewhere_server", "expired_server", "lone_server"])
def test_skip_verify_accepts_any_certificate(
    kind: str, request: pytest.FixtureRequest, stranger: Authority
) -> None:
    server: EtcdServer = request.getfixturevalue(kind)

    run(connects(server.endpoint, insecure_skip_tls_verify=True))
    run(connects(server.address, insecure_skip_tls_verify=True))
    run(connects(server.endpoint, insecure_skip_tls_verify=True, cacert=stranger.cert))


@pytest.mark.parametrize("scheme", ["", "https://"])
def test_skip_verify_never_falls_back_to_plaintext(etcd: EtcdServer, scheme: str) -> None:
    message = run(connect_error(f"{scheme}{etcd.address}", insecure_skip_tls_verify=True))

    assert f"it does not use TLS: use http://{etcd.address}" in message
    run(connects(etcd.endpoint, insecure_skip_tls_verify=True))


def test_skip_verify_still_sends_the_client_certificate(
    mutual_server: EtcdServer, client: Pair
) -> None:
    ours: dict[str, Any] = {"cert": client.cert, "key": client.key}
    run(connects(mutual_server.endpoint, insecure_skip_tls_verify=True, **ours))

    message = run(connect_error(mutual_server.endpoint, insecure_skip_tls_verify=True))
    assert "it requires a client certificate: pass --cert and --key" in message


def test_skip_verify_reconnects_after_a_restart(
    etcd_binary: Path, stranger: Authority, tmp_path: Path
) -> None:

    async def scenario(server: EtcdServer) -> None:
        async with connected(
            server.endpoint, insecure_skip_tls_verify=True, command_timeout_s=60
        ) as cluster:
            assert (await cluster.keys(b"/")).keys == ()
            await asyncio.to_thread(server.restart)
            assert (await cluster.keys(b"/")).keys == ()

    pair = stranger.sign("restarting")
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(tmp_path, binary=etcd_binary, tls=tls) as server:
        run(scenario(server))


def test_skip_verify_relay_socket_is_private_and_removed(lone_server: EtcdServer) -> None:
    endpoint = parse_endpoint(lone_server.endpoint, bare_uses_tls=True)

    async def scenario() -> Path:
        relay = TlsRelay(endpoint, TlsSettings(insecure_skip_tls_verify=True))
        directory = Path(relay.target.removeprefix("unix:")).parent
        assert os.stat(directory).st_mode & 0o077 == 0  # noqa: PTH116  # not while others wait
        await relay.close()
        return directory

    assert not run(scenario()).exists()


@pytest.mark.parametrize("turns", range(6))
def test_relay_closed_during_an_incoming_connection_leaks_no_socket(turns: int) -> None:

    async def scenario() -> None:
        relay = TlsRelay(
            parse_endpoint("127.0.0.1:1", bare_uses_tls=True),
            TlsSettings(insecure_skip_tls_verify=True),
        )
        await asyncio.sleep(0)
        with socket.socket(socket.AF_UNIX) as caller:
            caller.connect(relay.target.removeprefix("unix:"))
            for _ in range(turns):
                await asyncio.sleep(0)
            await relay.close()

    run(scenario())
    gc.collect()  # raises a ResourceWarning for an unclosed socket


def test_unusable_tmpdir_for_the_relay_is_a_config_error(
    lone_server: EtcdServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = tmp_path / ("long" * 30)
    directory.mkdir()
    for place in (directory, Path("/dev/null")):
        monkeypatch.setattr("tempfile.tempdir", str(place))
        with pytest.raises(ConfigError, match="Set TMPDIR to another directory"):
            run(connects(lone_server.endpoint, insecure_skip_tls_verify=True))


def test_secure_transport_uses_tls_unless_the_scheme_is_http(tls_server: EtcdServer) -> None:
    message = run(connect_error(tls_server.address, insecure_transport=False))
    assert "its certificate is not trusted" in message

    message = run(connect_error(f"http://{tls_server.address}", insecure_transport=False))
    assert "it expects TLS" in message


def test_plaintext_to_a_tls_server_suggests_https(tls_server: EtcdServer) -> None:
    message = run(connect_error(f"http://{tls_server.address}"))

    assert f"it expects TLS: use {tls_server.endpoint}" in message


def test_tls_to_a_plaintext_server_suggests_http(etcd: EtcdServer, authority: Authority) -> None:
    message = run(connect_error(f"https://{etcd.address}", cacert=authority.cert))

    assert f"it does not use TLS: use {etcd.endpoint}" in message


def test_mutual_tls_connects_with_a_client_certificate(
    mutual_server: EtcdServer, authority: Authority, client: Pair
) -> None:
    run(connects(mutual_server.endpoint, cacert=authority.cert, cert=client.cert, key=client.key))


def test_missing_client_certificate_is_reported(
    mutual_server: EtcdServer, authority: Authority
) -> None:
    """In this case etcdctl reports only a timeout."""
    message = run(connect_error(mutual_server.endpoint, cacert=authority.cert))

    assert "it requires a client certificate: pass --cert and --key" in message


def test_client_certificate_from_another_ca_is_reported_as_rejected(
    mutual_server: EtcdServer, authority: Authority, stranger: Authority
) -> None:
    pair = stranger.sign("foreign-client")
    message = run(
        connect_error(mutual_server.endpoint, cacert=authority.cert, cert=pair.cert, key=pair.key)
    )

    assert "rejected the client certificate" in message


@pytest.mark.parametrize(
    ("days", "cause"), [((-3, -1), "expired on"), ((1, 3), "is not valid until")]
)
def test_client_certificate_outside_its_dates_is_named_as_the_cause(
    mutual_server: EtcdServer, authority: Authority, days: tuple[int, int], cause: str
) -> None:
    pair = authority.sign("untimely-client", days=days)
    message = run(
        connect_error(mutual_server.endpoint, cacert=authority.cert, cert=pair.cert, key=pair.key)
    )

    assert f"the client certificate {pair.cert} {cause} 20" in message


def test_unusable_tls_files_are_config_errors(
    tmp_path: Path, authority: Authority, client: Pair
) -> None:
    other = authority.sign("other-client")
    garbage = tmp_path / "rubbish.pem"
    garbage.write_text("rubbish")
    cases = {
        "Cannot read the certificate": TlsSettings(cacert=tmp_path / "missing.pem"),
        "contains no PEM certificates": TlsSettings(cacert=garbage),
        "are not a PEM certificate and its": TlsSettings(cert=client.cert, key=other.key),
        "needs its key": TlsSettings(cert=client.cert),
    }
    for expected, files in cases.items():
        with pytest.raises(ConfigError, match=expected):
            files.create_context()


def test_missing_cacert_fails_before_connecting(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="Cannot read the certificate"):
        run(connects("https://127.0.0.1:1", cacert=tmp_path / "missing.pem"))


def test_metrics_are_fetched_with_the_connection_tls_settings(
    mutual_server: EtcdServer, authority: Authority, client: Pair
) -> None:
    settings = ConnectionSettings(
        endpoints=(mutual_server.endpoint,),
        cacert=authority.cert,
        cert=client.cert,
        key=client.key,
    )
    (trusted,) = create_process_sources(ProcessFlags(), settings, SystemClock(), has_window=True)
    (counters,) = run(trusted.poll(is_last=False)).counters
    assert (counters.member, counters.is_leader) == (f"{mutual_server.endpoint}/metrics", True)

    stranger = ConnectionSettings(endpoints=(mutual_server.endpoint,), cacert=authority.cert)
    (unknown,) = create_process_sources(ProcessFlags(), stranger, SystemClock(), has_window=True)
    assert run(unknown.poll(is_last=False)) == ProcessData()
