"""Connection, authentication and usage errors: one line on stderr, and the exit status."""

import http.server
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from tests.support.commands.scan import Scanned, finish_scan, scan, start_scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

PREFIX = b"/my-lock/"


def test_closed_port_error_names_the_endpoint() -> None:
    endpoint = f"{LOOPBACK}:{reserve_port()}"

    _assert_scan_fails(scan(endpoint, PREFIX), mentioning=endpoint)


def test_web_server_is_not_mistaken_for_etcd() -> None:
    with http.server.HTTPServer((LOOPBACK, 0), http.server.BaseHTTPRequestHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            endpoint = f"{LOOPBACK}:{server.server_port}"
            _assert_scan_fails(finish_scan(start_scan(endpoint, PREFIX)), mentioning=endpoint)
        finally:
            server.shutdown()


@pytest.mark.etcd
def test_https_to_plaintext_etcd_says_it_does_not_use_tls(etcd: EtcdServer) -> None:
    _assert_scan_fails(scan(f"https://{etcd.address}", PREFIX), mentioning="does not use TLS")


@pytest.mark.etcd
def test_prefix_without_keys_exits_0(etcd: EtcdServer, prefix: bytes) -> None:
    result = scan(etcd.endpoint, prefix)

    assert (result.status, result.document["locks"], result.findings) == (0, [], [])


@pytest.mark.etcd
def test_missing_leading_slash_exits_3_and_suggests_the_prefix(
    etcd: EtcdServer, prefix: bytes
) -> None:

    async def write() -> None:
        async with writing(etcd.address) as writer:
            await writer.put(prefix + b"orders", b"", 0)

    run(write())
    result = scan(etcd.endpoint, prefix.lstrip(b"/"))

    assert prefix.startswith(b"/")
    assert (result.status, result.document["locks"]) == (3, [])
    (note,) = result.document["notes"]
    assert f"Did you mean {prefix.decode()} (1 key)?" in note


def test_empty_prefix_is_usage_error_that_suggests_all_keys() -> None:
    result = finish_scan(start_scan(LOOPBACK, b""))

    assert result.status == 2
    assert "--all-keys" in _error_line(result)


def test_invalid_flag_value_is_usage_error() -> None:
    result = finish_scan(start_scan(LOOPBACK, PREFIX, "--max-hold=soon"))

    assert result.status == 2
    assert "soon" in _error_line(result)


@pytest.fixture(scope="module")
def auth_etcd(
    etcd_binary: Path, etcdctl: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """An etcd with authentication, where the user ops may read only /allowed/."""
    with EtcdServer(tmp_path_factory.mktemp("guarded"), binary=etcd_binary) as server:
        for args in (
            "user add root:root",
            "user grant-role root root",
            "role add reader",
            "role grant-permission reader --prefix=true read /allowed/",
            "user add ops:secret",
            "user grant-role ops reader",
            "auth enable",
        ):
            command = [str(etcdctl), "--endpoints", server.endpoint, *args.split()]
            subprocess.run(command, check=True, capture_output=True, timeout=30)
        yield server


@pytest.mark.etcd
def test_wrong_password_is_reported_but_not_printed(auth_etcd: EtcdServer) -> None:
    result = scan(auth_etcd.endpoint, b"/allowed/", "--user=ops", "--password=wr0ng")

    _assert_scan_fails(result, mentioning="password")
    assert "wr0ng" not in result.stderr


@pytest.mark.etcd
def test_missing_credentials_suggest_user_flag(auth_etcd: EtcdServer) -> None:
    _assert_scan_fails(scan(auth_etcd.endpoint, b"/allowed/"), mentioning="--user")


@pytest.mark.etcd
def test_permission_denied_names_the_prefix(auth_etcd: EtcdServer) -> None:
    result = scan(auth_etcd.endpoint, PREFIX, "--user=ops", "--password=secret")

    _assert_scan_fails(result, mentioning=PREFIX.decode())


@pytest.mark.etcd
def test_read_only_role_on_the_prefix_can_scan(auth_etcd: EtcdServer) -> None:
    result = scan(auth_etcd.endpoint, b"/allowed/", "--user=ops", "--password=secret")

    assert (result.status, result.findings) == (0, [])


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with certificates for a CA, a server, a client and an unrelated CA."""
    directory = tmp_path_factory.mktemp("certificates")
    authority = Authority(directory, "authority")
    authority.sign("server")
    authority.sign("client")
    Authority(directory, "stranger")
    return directory


@pytest.fixture(scope="module")
def mtls_etcd(
    etcd_binary: Path, certificates: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """An etcd that requires TLS and a client certificate."""
    tls = ServerTls(
        cert=certificates / "server.pem",
        key=certificates / "server.key",
        client_ca=certificates / "authority.pem",
    )
    directory = tmp_path_factory.mktemp("mutual")
    with EtcdServer(directory, binary=etcd_binary, tls=tls) as server:
        yield server


@pytest.mark.etcd
def test_mutual_tls_with_valid_certificates_succeeds(
    mtls_etcd: EtcdServer, certificates: Path
) -> None:
    flags = (
        f"--cacert={certificates / 'authority.pem'}",
        f"--cert={certificates / 'client.pem'}",
        f"--key={certificates / 'client.key'}",
    )

    assert scan(mtls_etcd.endpoint, PREFIX, *flags).status == 0


@pytest.mark.etcd
def test_unknown_ca_suggests_cacert_flag(mtls_etcd: EtcdServer, certificates: Path) -> None:
    result = scan(mtls_etcd.endpoint, PREFIX, f"--cacert={certificates / 'stranger.pem'}")

    _assert_scan_fails(result, mentioning="--cacert")


@pytest.mark.etcd
def test_missing_client_certificate_suggests_cert_flag(
    mtls_etcd: EtcdServer, certificates: Path
) -> None:
    """In this situation, etcdctl only times out."""
    result = scan(mtls_etcd.endpoint, PREFIX, f"--cacert={certificates / 'authority.pem'}")

    _assert_scan_fails(result, mentioning="--cert")


@pytest.mark.etcd
def test_plaintext_to_tls_etcd_suggests_the_https_endpoint(mtls_etcd: EtcdServer) -> None:
    _assert_scan_fails(scan(mtls_etcd.address, PREFIX), mentioning=mtls_etcd.endpoint)


def _assert_scan_fails(result: Scanned, *, mentioning: str) -> None:
    """Assert that the scan exits with status 3 and a one-line error that contains this text."""
    assert (result.status, result.stdout) == (3, "")
    assert mentioning in _error_line(result)


def _error_line(result: Scanned) -> str:
    (line,) = result.stderr.splitlines()
    return line
