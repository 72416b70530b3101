"""Parse endpoints, and discover them through DNS SRV records."""

from __future__ import annotations

import os
import re
import ssl
from typing import TypeAlias
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.errors import ClusterUnreachableError, ConfigError, install_extra
from lockdoctor.etcd.connection.errors import one_line
from lockdoctor.input_files import CERTIFICATE, PRIVATE_KEY, read_bytes, read_text

DEFAULT_PORT = 2379
MAX_PORT = 65535
LOOPBACK = "127.0.0.1"
SCHEMES = ("http", "https")

SRV_SERVICES = (("https", "etcd-client-ssl"), ("http", "etcd-client"))
"""The SRV service name for each scheme. Source: etcd's client/pkg/srv/srv.go."""


_API_PATH = re.compile(r"/*(?:(?:v[23]\w*|health|version|metrics)(?:/.*)?)?")
"""URL paths that an endpoint may have: etcd serves them at the same address as its gRPC API."""

_LOOSE_ADDRESS = re.compile(
    r"(?:([a-z][a-z0-9+.]*)(?::/{1,2}|//))?"
    r"(?:(\[[0-9a-f:]+\]|[0-9a-z_.-]*|[0-9a-f:]+):)?(\d{1,5})(?:/.*)?",
    re.IGNORECASE,
)
"""Loosely matches scheme, host and port, to suggest a fix for input like tcp://host:1 or 2379."""


class Endpoint(Struct, frozen=True):
    """The address at which one member serves clients."""

    text: str
    """The endpoint as the user wrote it."""
    host: str
    """A hostname or an IP address. IPv6 addresses have no brackets."""
    port: int
    uses_tls: bool

    @property
    def address(self) -> str:
        """Return `host:port`, with brackets around an IPv6 address."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def shown(self) -> str:
        """Return the endpoint as the user wrote it, adding the default port if that was omitted."""
        has_port = self.text.rstrip("/").endswith(f":{self.port}") or self.port != DEFAULT_PORT
        return self.text if has_port else f"{self.text}, port {self.port}"

    @property
    def target(self) -> str:
        """Return the endpoint as a gRPC channel target."""
        return f"dns:///{self.address}"

    def with_scheme(self, scheme: str) -> str:
        """Return the endpoint as a URL with this scheme."""
        return f"{scheme}://{self.address}"


def parse_endpoint(text: str, *, bare_uses_tls: bool) -> Endpoint:
    """
    Parse an endpoint. The port defaults to 2379.

    Args:
        text: `http://host:port`, `https://host:port`, `host:port` or `[::1]:2379`.
        bare_uses_tls: Whether an endpoint without a scheme uses TLS. In etcdctl, it does if TLS
            files are given.

    Raises:
        ConfigError: The endpoint is malformed. The message never repeats a password in it.
    """
    if "@" in text:
        raise ConfigError(
            "An endpoint must not contain a user or password. Pass them with"
            " --user and --password-file."
        )
    scheme, has_scheme, _ = text.lower().partition("://")
    url = text if has_scheme else f"//{text}"
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port or DEFAULT_PORT
    except ValueError:
        host, port = None, 0
    is_valid_scheme = not has_scheme or scheme in SCHEMES
    if not host or host.isdecimal() or not is_valid_scheme or not _API_PATH.fullmatch(parts.path):
        raise ConfigError(f"{text!r} is not a valid endpoint. Write {_suggest_endpoint(text)}.")
    return Endpoint(text, host, port, scheme == "https" if has_scheme else bare_uses_tls)


def _suggest_endpoint(text: str) -> str:
    """Suggest the endpoint that the user probably meant, or else an example."""
    match = _LOOSE_ADDRESS.fullmatch(text)
    if match is None or int(match[3]) > MAX_PORT:
        return "it like https://10.0.0.1:2379"
    scheme, host = (match[1] or "").lower(), (match[2] or LOOPBACK).strip("[]")
    suggestion = Endpoint(text, host, int(match[3]), uses_tls=scheme == "https")
    return suggestion.with_scheme(scheme) if scheme in SCHEMES else suggestion.address


def discover(domain: str, name: str = "") -> tuple[str, ...]:
    """
    Look up a domain's SRV records, and return their endpoints as URLs, TLS ones first.

    Args:
        domain: The value of --discovery-srv.
        name: The value of --discovery-srv-name, a suffix for the service name.

    Raises:
        ConfigError: dnspython is not installed.
        ClusterUnreachableError: There are no such records, or DNS did not respond.
    """
    try:
        from dns.exception import DNSException  # noqa: PLC0415  # an optional dependency
        from dns.resolver import NXDOMAIN, NoAnswer, resolve  # noqa: PLC0415
    except ImportError as error:
        raise ConfigError(
            "Cannot read SRV records for --discovery-srv or ETCDCTL_DISCOVERY_SRV: dnspython is"
            f" not installed. {install_extra('srv')}"
        ) from error
    suffix = f"-{name}" if name else ""
    endpoints: list[str] = []
    failures: list[str] = []
    for scheme, service in SRV_SERVICES:
        record = f"_{service}{suffix}._tcp.{domain}"
        try:
            answer = resolve(record, "SRV", search=True)
        except (NXDOMAIN, NoAnswer):
            failures.append(f"{record} does not exist")
        except DNSException as error:
            failures.append(f"{record}: {one_line(str(error))}")
        else:
            targets = sorted(answer, key=lambda srv: (srv.priority, -srv.weight, srv.target))
            endpoints += (
                f"{scheme}://{srv.target.to_text(omit_final_dot=True)}:{srv.port}"
                for srv in targets
            )
    if not endpoints:
        raise ClusterUnreachableError(
            f"No endpoints found in SRV records: {'; '.join(failures)}. Check --discovery-srv and"
            " --discovery-srv-name."
        )
    return tuple(endpoints)


PathName: TypeAlias = str | os.PathLike[str]

SYSTEM_ROOTS = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
"""
Where Linux distributions keep their CA bundle. By default, gRPC would use its own list.

Source: Go's crypto/x509/root_linux.go, so that lockdoctor trusts what etcdctl trusts.
"""


def system_roots() -> str | None:
    """Return the path of the system's CA bundle, or None if there is none."""
    default = ssl.get_default_verify_paths().cafile
    return next(
        (path for path in (default, *SYSTEM_ROOTS) if path and os.access(path, os.R_OK)), None
    )


class TlsFiles(Struct, frozen=True, kw_only=True):
    """The TLS settings: which CAs to trust, the client certificate, and how to verify servers."""

    cacert: PathName | None = None
    """The CA bundle. None uses the system's."""
    cert: PathName | None = None
    key: PathName | None = None
    server_name: str | None = None
    """The name that the server's certificate must have. None uses the endpoint's host."""
    is_verified: bool = True
    """False accepts any certificate, as etcdctl does with --insecure-skip-tls-verify."""
    is_demanded: bool = False
    """Whether an endpoint without a scheme uses TLS, even without a TLS file."""

    @property
    def is_given(self) -> bool:
        """
        Return whether an endpoint without a scheme uses TLS.

        Source: newTLSConfig in etcd's client/v3/config.go, 3.6.
        """
        files = self.cacert or self.cert or self.key
        return bool(files or self.server_name or self.is_demanded or not self.is_verified)

    @property
    def is_only_implied(self) -> bool:
        """Return whether TLS is on only because --insecure-skip-tls-verify implies it."""
        return self.is_given and not replace(self, is_verified=True).is_given

    def name_of(self, host: str) -> str:
        """Return the name that this host's certificate must have."""
        return self.server_name or host

    def roots(self) -> bytes | None:
        """Read the CA bundle. Return None if none is configured and the system has none."""
        if self.cacert is not None:
            return _read_pem(self.cacert)
        bundle = system_roots()
        return _read_pem(bundle) if bundle else None

    def client_pair(self) -> tuple[bytes, bytes] | tuple[None, None]:
        """
        Read the client certificate and its key. Return (None, None) if neither is configured.

        Raises:
            ConfigError: Only one of them is configured, or one cannot be read.
        """
        if self.cert is None and self.key is None:
            return None, None
        if self.cert is None or self.key is None:
            raise ConfigError("A client certificate needs its key. Pass both --cert and --key.")
        return read_bytes(self.cert, CERTIFICATE), read_bytes(self.key, PRIVATE_KEY)

    def context(self) -> ssl.SSLContext:
        """Build an `ssl.SSLContext` from these settings. Raises ConfigError for a bad file."""
        context = ssl.create_default_context()
        # Python 3.13 has stricter checks for certificates than gRPC and Go.
        context.verify_flags &= ~getattr(ssl, "VERIFY_X509_STRICT", 0)
        roots = self.roots()
        if roots is not None:
            self._load_roots(context, roots)
        if self.client_pair() != (None, None):
            self._load_client_certificate(context)
        if not self.is_verified:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context

    def _load_roots(self, context: ssl.SSLContext, roots: bytes) -> None:
        try:
            context.load_verify_locations(cadata=roots.decode("ascii"))
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(
                f"The CA certificate {self.cacert} contains no PEM certificates. Check --cacert."
            ) from error

    def _load_client_certificate(self, context: ssl.SSLContext) -> None:
        try:
            # Without a password callback, OpenSSL would prompt for an encrypted key's password.
            context.load_cert_chain(str(self.cert), str(self.key), password=lambda: b"")
        except ssl.SSLError as error:
            raise ConfigError(
                f"{self.cert} and {self.key} are not a PEM certificate and its unencrypted "
                "key. Check --cert and --key."
            ) from error


def _read_pem(file: PathName) -> bytes:
    """Read a CA bundle as ASCII. Python's ssl refuses anything else, even in a comment."""
    return read_text(file, CERTIFICATE).encode("ascii", errors="ignore")
