"""Reads endpoints in etcdctl's forms: URLs, host:port, DNS SRV records."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from msgspec import Struct

from lockdoctor.errors import ClusterUnreachableError, ConfigError, install_extra
from lockdoctor.etcd.connection.errors import one_line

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
            "An endpoint contains '@', but takes no user and password. Give them with"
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
        raise ConfigError(f"{text!r} is not an endpoint. Write {_meant(text)}.")
    return Endpoint(text, host, port, scheme == "https" if has_scheme else bare_uses_tls)


def _meant(text: str) -> str:
    """Return the endpoint that a text probably means, else an example."""
    found = _ADDRESS.fullmatch(text)
    if found is None or int(found[3]) > MAX_PORT:
        return "it like https://10.0.0.1:2379"
    scheme, host = (found[1] or "").lower(), (found[2] or LOOPBACK).strip("[]")
    meant = Endpoint(text, host, int(found[3]), uses_tls=scheme == "https")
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
            found = sorted(answer, key=lambda each: (each.priority, -each.weight, each.target))
            endpoints += (
                f"{scheme}://{each.target.to_text(omit_final_dot=True)}:{each.port}"
                for each in found
            )
    if not endpoints:
        raise ClusterUnreachableError(
            f"No endpoint found by SRV records: {'; '.join(failures)}. Check --discovery-srv and"
            " --discovery-srv-name."
        )
    return tuple(endpoints)
