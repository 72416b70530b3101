"""The bounded HTTP client: deadlines, size limits, redacted passwords and error messages."""

import base64
import contextlib
import socket
import ssl
import struct
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.errors import ConfigError, ProcessReadError
from lockdoctor.runtime.http_client import Address, http_get, parse_address
from tests.support.effort import examples
from tests.support.eventually import run
from tests.support.processes.http_server import (
    Reply,
    ScriptedServer,
    http,
    raw,
    serving,
    serving_paths,
)
from tests.support.processes.mutations import mutated

SECRET = "s3cret"


def fetch(text: str, *, timeout_s: float = 5.0, max_bytes: int = 1 << 20) -> bytes:
    """Return the body at a URL."""
    address = parse_address(text, "--pprof")
    until = time.monotonic() + timeout_s
    return run(http_get(address, None, until=until, max_bytes=max_bytes))


def test_body_is_read_with_content_length_or_chunked() -> None:
    chunked = raw(
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"
    )
    with serving(page=http(b"hello"), chunks=chunked) as server:
        assert fetch(server.url) == b"hello"
        assert fetch(f"{server.url}/chunks") == b"abcde"


def test_credentials_are_sent_as_basic_auth_and_never_shown() -> None:
    address = parse_address(f"http://bob:{SECRET}%21@orders-7f:6060/a?token={SECRET}", "--pprof")

    assert address.display_url == "http://orders-7f:6060/a"
    assert SECRET not in repr(address)
    assert address.url == f"http://orders-7f:6060/a?token={SECRET}"
    with serving(page=http(b"")) as server:
        fetch(f"http://bob:{SECRET}%21@127.0.0.1:{server.port}")
        sent = base64.b64encode(f"bob:{SECRET}!".encode()).decode()
        assert f"Authorization: Basic {sent}" in server.headers[0]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("orders-7f:6060", "http://orders-7f:6060"),
        ("https://[::1]:6060/", "https://[::1]:6060/"),
        ("HTTP://Orders", "http://orders"),
    ],
)
def test_address_is_normalized_and_defaults_to_http(text: str, shown: str) -> None:
    assert parse_address(text, "--pprof").display_url == shown


@pytest.mark.parametrize(
    "text",
    [
        "",
        "file:///etc/passwd",
        "ftp://x/",
        "http://",
        "http://x:port",
        "http://[::1",
        "http://a b/",
        f"gopher://bob:{SECRET}@x",
        f"http://bob:{SECRET}@x:y",
        f"http://bob:{SECRET}@x\r\nHost: y",
    ],
)
def test_invalid_url_is_rejected_without_echoing_its_password(text: str) -> None:
    with pytest.raises(ConfigError, match=r"--pprof .*is not a URL") as refused:
        parse_address(text, "--pprof")
    assert SECRET not in str(refused.value)


@pytest.mark.parametrize(
    "text",
    [
        f"http://bob:1/{SECRET}@x:6060/",
        f"http://bob:1?{SECRET}@x:6060/",
        f"http://bob:1#{SECRET}@x:6060/",
        f"bob:1/{SECRET}@x",
    ],
)
def test_password_with_unescaped_url_characters_is_rejected(text: str) -> None:
    """Otherwise part of the password would be requested and shown as the path."""
    with pytest.raises(
        ConfigError, match="--pprof contains a password with special characters"
    ) as refused:
        parse_address(text, "--pprof")
    assert SECRET not in str(refused.value)


def silence(server: ScriptedServer, _: socket.socket) -> None:
    """Never respond."""
    server.is_over.wait()


def drip(server: ScriptedServer, connection: socket.socket) -> None:
    """Send an endless body, one byte at a time."""
    connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    send_repeatedly(server, connection, b"x")


def drip_a_header(server: ScriptedServer, connection: socket.socket) -> None:
    """Send an endless header, one byte at a time."""
    connection.sendall(b"HTTP/1.1 200 OK\r\nServer: ")
    send_repeatedly(server, connection, b"x")


def drip_chunks(server: ScriptedServer, connection: socket.socket) -> None:
    """Send a chunk size with endless leading zeros."""
    connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    send_repeatedly(server, connection, b"0")


def say_go_on(server: ScriptedServer, connection: socket.socket) -> None:
    """Send endless 100 Continue responses; Python 3.14.8 reads up to 100 of them."""
    send_repeatedly(server, connection, b"HTTP/1.1 100 Continue\r\n\r\n")


def send_repeatedly(server: ScriptedServer, connection: socket.socket, piece: bytes) -> None:
    """Send the piece repeatedly until the client disconnects."""
    try:
        while not server.is_over.wait(0.02):
            connection.sendall(piece)
    finally:
        server.left.set()


@pytest.mark.parametrize("slow", [silence, drip, drip_a_header, drip_chunks, say_go_on])
def test_silent_or_dripping_server_times_out(
    slow: Callable[[ScriptedServer, socket.socket], None],
) -> None:
    servers: list[ScriptedServer] = []
    with serving(page=lambda connection: slow(servers[0], connection)) as server:
        servers.append(server)
        with pytest.raises(ProcessReadError, match="timed out"):
            fetch(server.url, timeout_s=1.0, max_bytes=1 << 40)
        if slow is not silence:
            assert server.left.wait(10), "the connection is read on after the time-out"


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
CONTINUE = b"HTTP/1.1 100 Continue\r\nX: " + b"x" * 60_000 + b"\r\n\r\n"


def reset(connection: socket.socket) -> None:
    """Start a response, then reset the connection."""
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nx")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@pytest.mark.parametrize(
    ("reply", "why"),
    [
        (http(b"x" * 2_000_000), "larger than 1 MiB"),
        (raw(b"HTTP/1.1 200 OK\r\n\r\n" + b"x" * 2_000_000), "larger than 1 MiB"),
        (raw(CONTINUE * 50), "larger than 1 MiB"),
        (raw(CHUNKED + b"200000\r\n" + b"x" * 2_000_000), "larger than 1 MiB"),
        (raw(CHUNKED + b"-5\r\n" + b"x" * 50), "truncated|is not HTTP"),
        (raw(CHUNKED + b"z\r\n"), "truncated|is not HTTP"),
        (raw(b"<html>HTTP/0.9 has no headers</html>"), "is not HTTP"),
        (raw(b"HTTP/1.1 99999999999 OK\r\n\r\n"), "is not HTTP"),
        (raw(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n"), "truncated"),
        (reset, "Connection reset by peer|cut off"),
        (http(b"", "302 Found", Location="file:///etc/passwd"), "redirects .* not followed"),
        (
            http(b"", "307 Temporary Redirect", Location="http://127.0.0.1:1/"),
            "redirects .* not followed",
        ),
        (http(b"who?", "401 Unauthorized"), "check the user and password"),
        (http(b"", "404 Not Found"), "not found"),
        (http(b"", "500 Internal Server Error"), "returned HTTP 500"),
        (raw(b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\nshort"), "truncated"),
        (raw(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n9\r\nx"), "truncated"),
        (raw(b"SSH-2.0-OpenSSH_9.2\r\n"), "is not HTTP"),
        (raw(b""), "is not HTTP"),
        (raw(b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 1_000 + b"\r\n"), "is not HTTP"),
        (raw(b"HTTP/1.1 200 OK\r\nA: " + b"b" * 100_000), "is not HTTP"),
    ],
)
def test_bad_response_gives_a_short_error_without_the_password(reply: Reply, why: str) -> None:
    with serving(page=reply) as server:
        with pytest.raises(ProcessReadError, match=why) as failed:
            fetch(f"http://bob:{SECRET}@127.0.0.1:{server.port}")
        assert SECRET not in str(failed.value)
        assert len(server.asked) == 1


def test_closed_port_is_reported_as_connection_refused() -> None:
    with serving() as server:
        pass
    with pytest.raises(ProcessReadError, match="connection refused"):
        fetch(server.url)


def test_https_to_a_plaintext_server_is_a_tls_error() -> None:
    with serving(page=http(b"hello")) as server:
        address = Address(server.url.replace("http", "https"), "shown")
        context = ssl.create_default_context()
        with pytest.raises(ProcessReadError, match="TLS failed"):
            run(http_get(address, context, until=time.monotonic() + 5.0, max_bytes=100))


@given(
    st.one_of(
        mutated(
            [
                b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Type: text/plain\r\n\r\nhello",
                CHUNKED + b"3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nTrailer: x\r\n\r\n",
                b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\n\r\n",
                b"HTTP/1.0 401 No\r\nWWW-Authenticate: Basic realm=x\r\n\r\n",
            ]
        ),
        st.binary(max_size=100),
    )
)
@examples(60)
def test_arbitrary_response_raises_only_process_read_error(answer: bytes) -> None:
    with serving(page=raw(answer)) as server, contextlib.suppress(ProcessReadError):
        fetch(server.url)


def test_malformed_tls_record_is_a_tls_error() -> None:
    with serving(page=raw(b"\x16\x03\x03\xff\xff" + b"x" * 100_000)) as server:
        address = parse_address(server.url.replace("http", "https"), "--pprof")
        context = ssl.create_default_context()
        with pytest.raises(ProcessReadError, match="TLS failed"):
            run(http_get(address, context, until=time.monotonic() + 5.0, max_bytes=100))


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_proxy_environment_variables_are_ignored(
    scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(page=http(b"from the proxy")) as trap, serving(page=http(b"direct")) as server:
        for name in ("http_proxy", "https_proxy", "all_proxy"):
            monkeypatch.setenv(name, trap.url)
            monkeypatch.setenv(name.upper(), trap.url)
        monkeypatch.setenv("no_proxy", "")
        url = f"{scheme}://bob:{SECRET}@127.0.0.1:{server.port}"
        if scheme == "http":
            assert fetch(url) == b"direct"
            assert "Authorization: Basic" in server.headers[0]
        else:
            with pytest.raises(ProcessReadError, match="TLS failed"):
                fetch(url)
        assert (len(server.asked), trap.asked) == (1, [])


@pytest.mark.parametrize("code", ["301 Moved", "302 Found", "303 See Other", "307 T", "308 P"])
def test_redirects_are_not_followed(code: str) -> None:
    with serving(page=http(b"elsewhere")) as other:
        reply = http(b"", code, Location=f"http://bob:{SECRET}@127.0.0.1:{other.port}/")
        with serving(page=reply) as server:
            with pytest.raises(ProcessReadError, match="redirects") as failed:
                fetch(f"http://bob:{SECRET}@127.0.0.1:{server.port}")
            assert SECRET not in str(failed.value)
        assert other.asked == []


def test_non_ascii_credentials_and_path_are_encoded_and_bad_host_is_reported() -> None:
    with serving_paths({"/%C3%BC%FF": http(b"found")}) as server:
        assert fetch(f"http://b\u00f6b:\udcff@127.0.0.1:{server.port}/\u00fc\udcff") == b"found"
        sent = base64.b64encode("böb:".encode() + b"\xff").decode()
        assert f"Authorization: Basic {sent}" in server.headers[0]
    with pytest.raises(ProcessReadError, match="the name cannot be resolved"):
        fetch(f"http://{'a' * 64}.b/")


def test_file_url_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(SECRET)
    with pytest.raises(ConfigError):
        parse_address((tmp_path / "secret").as_uri(), "--metrics")
