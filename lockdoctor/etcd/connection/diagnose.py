"""
Work out why an endpoint does not respond like an etcd member, using a plain socket.

gRPC reports the same "failed to connect" for a closed port, a bad certificate and the wrong
protocol. This module tells them apart.
"""

import asyncio
import contextlib
import re
import socket
import ssl
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from lockdoctor.etcd.connection.call_log import logged_call
from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.errors import one_line
from lockdoctor.etcd.connection.tls import TlsSettings

ONLY_HTTP = "this etcd port serves only HTTP, not gRPC: use an address from --listen-client-urls"
"""With --listen-client-http-urls, etcd serves HTTP and gRPC on different ports."""

HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
EMPTY_SETTINGS_FRAME = b"\0\0\0\x04\0\0\0\0\0"
"""An empty SETTINGS frame, the first frame that each side sends. Byte 3 is the frame type."""

MAX_RESPONSE_BYTES = 4096
ALERT_TIMEOUT_S = 0.25
NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "UNEXPECTED_EOF_WHILE_READING")
CLIENT_CERTIFICATE_ALERTS = (
    *("CERTIFICATE_REQUIRED", "BAD_CERTIFICATE", "UNKNOWN_CA", "HANDSHAKE_FAILURE"),
    *("CERTIFICATE_EXPIRED", "CERTIFICATE_UNKNOWN", "UNSUPPORTED_CERTIFICATE"),
)

NOT_YET_VALID, EXPIRED, SELF_SIGNED, WRONG_HOST, WRONG_ADDRESS = 9, 10, 18, 62, 64
"""OpenSSL's certificate verification error codes. Source: X509_V_ERR_* in x509_vfy.h."""

MAX_NAMES = 8
"""The most names from a certificate to list in a message."""


async def diagnose_endpoint(
    endpoint: Endpoint, tls: TlsSettings, timeout_s: float, fallback: str
) -> str:
    """
    Probe an endpoint, and return a short description of what is wrong with it.

    Args:
        tls: The TLS settings, used if the endpoint uses TLS.
        fallback: What to return if the endpoint looks like a working etcd member.
    """
    if endpoint.uses_tls:
        # Before the timeout starts: a host that is short of CPU needs seconds to load its CAs.
        explaining = _explain_tls(endpoint, tls, tls.create_context(), fallback)
    else:
        explaining = _explain_plaintext(endpoint, fallback)
    try:
        return await asyncio.wait_for(explaining, timeout_s)
    except TimeoutError:
        return f"no answer within {timeout_s:g}s"
    except socket.gaierror:
        return f"the name {one_line(endpoint.host)} cannot be resolved"
    except ConnectionRefusedError:
        return "connection refused"
    except OSError as error:
        return one_line(error.strerror or str(error))


async def _explain_plaintext(endpoint: Endpoint, fallback: str) -> str:
    response = await _probe_without_tls(endpoint)
    if response:
        # etcd's /version response has an "etcdserver" field.
        if b"etcdserver" in response and not await _serves_http2(endpoint):
            return ONLY_HTTP
        return _describe_server(response, fallback)
    if await _speaks_tls(endpoint):
        return f"it expects TLS: use {endpoint.with_scheme('https')}"
    return "the server is not etcd: check the port"


async def _explain_tls(
    endpoint: Endpoint, tls: TlsSettings, context: ssl.SSLContext, fallback: str
) -> str:
    try:
        response = (await probe(endpoint, context, tls.expected_name(endpoint.host))).response
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in {WRONG_HOST, WRONG_ADDRESS}:
            return await _explain_name_mismatch(endpoint, tls, context)
        return _explain_certificate(tls, error)
    except (ssl.SSLError, ConnectionResetError) as error:
        return await _explain_alert(endpoint, tls, getattr(error, "reason", None) or "")
    if response:
        return _describe_server(response, fallback)
    # A busy member can reject the certificate too late for `probe` to see its alert.
    return _explain_client_dates(tls) or fallback


def _explain_client_dates(tls: TlsSettings) -> str | None:
    """Say that the client certificate has expired or is not valid yet; None if it is valid."""
    validity, now = tls.read_client_validity(), time.time()
    if validity is None or validity.begins_at <= now <= validity.expires_at:
        return None
    name = f"the client certificate {one_line(str(tls.cert))}"
    if now < validity.begins_at:
        return f"{name} is not valid until {_format_utc(validity.begins_at)}: check the clocks"
    return f"{name} expired on {_format_utc(validity.expires_at)}: renew it"


def _format_utc(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(at))


def _explain_certificate(tls: TlsSettings, error: ssl.SSLCertVerificationError) -> str:
    """Explain why a member's certificate failed verification, and how to fix it."""
    code = error.verify_code
    if code == EXPIRED:
        return "its certificate, or its CA's, has expired: renew it, or fix this host's clock"
    if code == NOT_YET_VALID:
        return "its certificate is not valid yet: compare the clocks of both hosts"
    problem = f"its certificate is not trusted ({one_line(error.verify_message)})"
    if code == SELF_SIGNED:
        return f"{problem}: pass the certificate itself as --cacert"
    if tls.cacert is None:
        return f"{problem}: pass the CA that signed it as --cacert"
    return f"{problem}: {one_line(str(tls.cacert))} is not the CA that signed it, check --cacert"


async def _explain_name_mismatch(
    endpoint: Endpoint, tls: TlsSettings, context: ssl.SSLContext
) -> str:
    """Explain a hostname mismatch, listing the names that the certificate is valid for."""
    problem = f"its certificate is not for {one_line(tls.expected_name(endpoint.host))}"
    try:
        names = await _read_certificate_names(endpoint, tls, context)
    except OSError:  # the server requires a client certificate before it shows its own
        return f"{problem}: use a name from the certificate"
    listed = ", ".join(names[:MAX_NAMES]) + (" ..." if len(names) > MAX_NAMES else "")
    if not names:
        return f"{problem}: it has no subject alternative name, so reissue it with one"
    if tls.server_name is not None:
        return f"{problem}, which --insecure-discovery=false requires, but for {listed}"
    return f"{problem}: use a name from the certificate: {listed}"


async def _read_certificate_names(
    endpoint: Endpoint, tls: TlsSettings, context: ssl.SSLContext
) -> list[str]:
    """Return the subject alternative names of a certificate that is valid but for its name."""
    context.check_hostname = False  # the context serves this diagnosis alone
    _, writer = await asyncio.open_connection(
        endpoint.host, endpoint.port, ssl=context, server_hostname=tls.expected_name(endpoint.host)
    )
    certificate = writer.get_extra_info("peercert") or {}
    writer.transport.abort()
    return [one_line(name) for _, name in certificate.get("subjectAltName", ())]


async def _explain_alert(endpoint: Endpoint, tls: TlsSettings, reason: str) -> str:
    """Explain a failed handshake: a rejected client certificate, or a server without TLS."""
    if any(part in reason for part in CLIENT_CERTIFICATE_ALERTS):
        if tls.cert is not None:
            rejected = "it rejected the client certificate: check --cert and --key"
            return _explain_client_dates(tls) or rejected
        return "it requires a client certificate: pass --cert and --key"
    if await _probe_without_tls(endpoint):
        return f"it does not use TLS: use {endpoint.with_scheme('http')}"
    if reason in NOT_TLS_REASONS:
        return "it does not speak TLS"
    return _explain_client_dates(tls) or f"TLS failed ({one_line(reason) or 'reset'})"


def _describe_server(response: bytes, fallback: str) -> str:
    """Describe the server that sent a /version response. Return `fallback` if it is etcd."""
    if b"etcdserver" in response:
        return fallback
    if re.match(rb"HTTP/\d", response):
        return "the server speaks HTTP, but is not etcd: check the port"
    return "the server is not etcd: check the port"


async def _probe_without_tls(endpoint: Endpoint) -> bytes:
    """
    Request /version without TLS, and return the response.

    A TLS server may close or reset the connection instead, which gives an empty response.
    """
    with contextlib.suppress(ConnectionResetError, BrokenPipeError):
        return (await probe(endpoint, None)).response
    return b""


class ProbeResponse(NamedTuple):
    """The result of requesting /version over a plain socket."""

    response: bytes
    """The start of the response, including its headers. Empty if there was none."""
    certificate: Mapping[str, Any] | None
    """The server's certificate, if it was verified, in the format of SSLSocket.getpeercert."""


async def probe(
    endpoint: Endpoint, context: ssl.SSLContext | None, server_name: str | None = None
) -> ProbeResponse:
    """
    Request /version, which etcd's client port serves over HTTP/1.1.

    Args:
        context: The TLS context, or None for plaintext.
        server_name: The name that the certificate must have. Defaults to the endpoint's host.
    """
    with logged_call("GET /version", endpoint):
        reader, writer = await asyncio.open_connection(
            endpoint.host,
            endpoint.port,
            ssl=context,
            server_hostname=(server_name or endpoint.host) if context else None,
        )
        try:
            if context is not None:
                await _wait_for_alert(reader)
            writer.write(b"GET /version HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n")
            return ProbeResponse(await _read_response(reader), writer.get_extra_info("peercert"))
        finally:
            writer.transport.abort()


async def _wait_for_alert(reader: asyncio.StreamReader) -> None:
    """
    Give the server a moment to reject the client certificate.

    In TLS 1.3, the rejection comes after the handshake. If a request were already pending, it would
    arrive as a connection reset instead of an alert.
    """
    with contextlib.suppress(TimeoutError, asyncio.IncompleteReadError):
        # etcd sends nothing before a request, so this read cannot consume part of a response.
        await asyncio.wait_for(reader.readexactly(1), ALERT_TIMEOUT_S)


async def _read_response(reader: asyncio.StreamReader) -> bytes:
    response = b""
    while len(response) < MAX_RESPONSE_BYTES and (chunk := await reader.read(MAX_RESPONSE_BYTES)):
        response += chunk
    return response


async def _serves_http2(endpoint: Endpoint) -> bool:
    """Return whether a server without TLS accepts HTTP/2, which gRPC needs."""
    with logged_call("HTTP/2", endpoint):
        reader, writer = await asyncio.open_connection(endpoint.host, endpoint.port)
        try:
            writer.write(HTTP2_PREFACE + EMPTY_SETTINGS_FRAME)
            return (await reader.readexactly(len(EMPTY_SETTINGS_FRAME)))[3] == EMPTY_SETTINGS_FRAME[
                3
            ]
        except asyncio.IncompleteReadError, ConnectionResetError, BrokenPipeError:
            return False
        finally:
            writer.transport.abort()


async def _speaks_tls(endpoint: Endpoint) -> bool:
    """Return whether the endpoint completes a TLS handshake, without verification."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        await probe(endpoint, context)
    except ssl.SSLEOFError, ConnectionResetError, BrokenPipeError:
        return False
    except ssl.SSLError as error:
        return error.reason not in NOT_TLS_REASONS
    return True
