"""Parse endpoints, and discover them through DNS SRV records."""

import re
from urllib.parse import urlsplit

from msgspec import Struct
lazy from dns import resolver  # an extra
lazy from dns.exception import DNSException

from lockdoctor.errors import ClusterUnreachableError, ConfigError, format_install_hint
from lockdoctor.etcd.connection.errors import one_line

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
    def display_name(self) -> str:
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


def discover_endpoints(domain: str, name: str = "") -> tuple[str, ...]:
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
        resolve = resolver.resolve  # this loads the lazy import
    except ImportError as error:
        raise ConfigError(
            "Cannot read SRV records for --discovery-srv or ETCDCTL_DISCOVERY_SRV: dnspython is"
            f" not installed. {format_install_hint('srv')}"
        ) from error
    suffix = f"-{name}" if name else ""
    endpoints: list[str] = []
    failures: list[str] = []
    for scheme, service in SRV_SERVICES:
        record = f"_{service}{suffix}._tcp.{domain}"
        try:
            answer = resolve(record, "SRV", search=True)
        except resolver.NXDOMAIN, resolver.NoAnswer:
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
