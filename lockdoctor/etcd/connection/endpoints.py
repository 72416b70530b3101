"""Where the members are, and the TLS with which they are reached."""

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

SERVICES = (("https", "etcd-client-ssl"), ("http", "etcd-client"))
"""Schemes with the names of their records. Source: etcd's client/pkg/srv/srv.go."""


_API = re.compile(r"/*(?:(?:v[23]\w*|health|version|metrics)(?:/.*)?)?")
"""Paths that etcd itself serves over HTTP; all of them are at the address of its gRPC API."""

_ADDRESS = re.compile(
    r"(?:([a-z][a-z0-9+.]*)(?::/{1,2}|//))?"
    r"(?:(\[[0-9a-f:]+\]|[0-9a-z_.-]*|[0-9a-f:]+):)?(\d{1,5})(?:/.*)?",
    re.IGNORECASE,
)
"""A scheme, a host and a port, also in forms that are not valid, like tcp://host:1 or 2379."""


class Endpoint(Struct, frozen=True):
    """The address at which one member answers its clients."""

    text: str
    """The text as the user wrote it."""
    host: str
    """A name or an address; IPv6 without brackets."""
    port: int
    uses_tls: bool

    @property
    def address(self) -> str:
        """Return host and port."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def shown(self) -> str:
        """Return the text, with the port that is used where the text has none."""
        has_port = self.text.rstrip("/").endswith(f":{self.port}") or self.port != DEFAULT_PORT
        return self.text if has_port else f"{self.text}, port {self.port}"

    @property
    def target(self) -> str:
        """Return the endpoint in gRPC's form."""
        return f"dns:///{self.address}"

    def with_scheme(self, scheme: str) -> str:
        """Return the endpoint as a URL with this scheme."""
        return f"{scheme}://{self.address}"


def parse_endpoint(text: str, *, bare_uses_tls: bool) -> Endpoint:
    """
    Parse an endpoint; without a port it gets etcd's own, 2379.

    Args:
        text: `http://host:port`, `https://host:port`, `host:port` or `[::1]:2379`.
        bare_uses_tls: Whether an endpoint without a scheme uses TLS. With etcdctl it does where
            TLS files are given.

    Raises:
        ConfigError: It has another form. A password in it is not repeated.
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
    is_known = not has_scheme or scheme in SCHEMES
    if not host or host.isdecimal() or not is_known or not _API.fullmatch(parts.path):
        raise ConfigError(f"{text!r} is not a valid endpoint. Write {_meant(text)}.")
    return Endpoint(text, host, port, scheme == "https" if has_scheme else bare_uses_tls)


def _meant(text: str) -> str:
    """Return the endpoint that a text probably means, else an example."""
    match = _ADDRESS.fullmatch(text)
    if match is None or int(match[3]) > MAX_PORT:
        return "it like https://10.0.0.1:2379"
    scheme, host = (match[1] or "").lower(), (match[2] or LOOPBACK).strip("[]")
    meant = Endpoint(text, host, int(match[3]), uses_tls=scheme == "https")
    return meant.with_scheme(scheme) if scheme in SCHEMES else meant.address


def discover(domain: str, name: str = "") -> tuple[str, ...]:
    """
    Return the endpoints of a domain's SRV records as URLs, those with TLS first.

    Args:
        domain: The domain of the records.
        name: The suffix of the service's name; empty without one.

    Raises:
        ConfigError: The package that reads SRV records is not installed.
        ClusterUnreachableError: There are no such records, or DNS does not answer.
    """
    try:
        from dns.exception import DNSException  # noqa: PLC0415  # an extra
        from dns.resolver import NXDOMAIN, NoAnswer, resolve  # noqa: PLC0415
    except ImportError as error:
        raise ConfigError(
            "Cannot read SRV records for --discovery-srv or ETCDCTL_DISCOVERY_SRV: dnspython is"
            f" not installed. {install_extra('srv')}"
        ) from error
    suffix = f"-{name}" if name else ""
    endpoints: list[str] = []
    failures: list[str] = []
    for scheme, service in SERVICES:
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
The systems' files of trusted certificates; gRPC's default is its own list.

Source: Go's crypto/x509/root_linux.go, since etcdctl trusts these.
"""


def system_roots() -> str | None:
    """Return the system's file of trusted certificates; None if it has none."""
    default = ssl.get_default_verify_paths().cafile
    return next((p for p in (default, *SYSTEM_ROOTS) if p and os.access(p, os.R_OK)), None)


class TlsFiles(Struct, frozen=True, kw_only=True):
    """The trusted certificates, and the client's own."""

    cacert: PathName | None = None
    """The file of trusted signers; None trusts the system's certificates."""
    cert: PathName | None = None
    key: PathName | None = None
    server_name: str | None = None
    """The name that the server's certificate must have; None: the endpoint's host."""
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
        """Return whether only `is_verified` makes an endpoint without a scheme use TLS."""
        return self.is_given and not replace(self, is_verified=True).is_given

    def name_of(self, host: str) -> str:
        """Return the name that the certificate of this host must have."""
        return self.server_name or host

    def roots(self) -> bytes | None:
        """Read the trusted certificates; None if the system has no file of them."""
        if self.cacert is not None:
            return _read_pem(self.cacert)
        bundle = system_roots()
        return _read_pem(bundle) if bundle else None

    def client_pair(self) -> tuple[bytes, bytes] | tuple[None, None]:
        """
        Read the client certificate and its key.

        Raises:
            ConfigError: One of them is missing, or cannot be read.
        """
        if self.cert is None and self.key is None:
            return None, None
        if self.cert is None or self.key is None:
            raise ConfigError("A client certificate needs its key. Pass both --cert and --key.")
        return read_bytes(self.cert, CERTIFICATE), read_bytes(self.key, PRIVATE_KEY)

    def context(self) -> ssl.SSLContext:
        """Build the context for Python's ssl module, which also checks the files."""
        context = ssl.create_default_context()
        # Python 3.13 has stricter checks for certificates than gRPC and Go.
        context.verify_flags &= ~getattr(ssl, "VERIFY_X509_STRICT", 0)
        roots = self.roots()
        if roots is not None:
            self._load_roots(context, roots)
        if self.client_pair() != (None, None):
            self._load_pair(context)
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

    def _load_pair(self, context: ssl.SSLContext) -> None:
        try:
            # Without a password function, OpenSSL would ask for an encrypted key's password.
            context.load_cert_chain(str(self.cert), str(self.key), password=lambda: b"")
        except ssl.SSLError as error:
            raise ConfigError(
                f"{self.cert} and {self.key} are not a PEM certificate and its unencrypted "
                "key. Check --cert and --key."
            ) from error


def _read_pem(file: PathName) -> bytes:
    """Read a CA bundle as ASCII. Python's ssl refuses anything else, even in a comment."""
    return read_text(file, CERTIFICATE).encode("ascii", errors="ignore")
