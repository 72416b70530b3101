"""
Read the --web-config file: TLS and basic auth, in the format of Prometheus exporters.

Source: docs/web-configuration.md of prometheus/exporter-toolkit.
"""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from lockdoctor.errors import ConfigError
from lockdoctor.input_files import CERTIFICATE, PRIVATE_KEY, WEB_CONFIG, read_bytes, read_text

CLIENT_AUTH = {
    "NoClientCert": ssl.CERT_NONE,
    "RequestClientCert": ssl.CERT_NONE,  # Go asks for one, and takes any or none
    "VerifyClientCertIfGiven": ssl.CERT_OPTIONAL,
    "RequireAndVerifyClientCert": ssl.CERT_REQUIRED,
}
VERSIONS = {"TLS12": ssl.TLSVersion.TLSv1_2, "TLS13": ssl.TLSVersion.TLSv1_3}
MIN_VERSIONS = dict.fromkeys(("TLS10", "TLS11"), ssl.TLSVersion.TLSv1_2) | VERSIONS
"""Versions before 1.2 are never offered."""

HTTP = ("http2", "headers")
"""The keys of http_server_config. `http2` has no effect: we only speak HTTP/1.1."""

HEADERS = (
    *("Content-Security-Policy", "Strict-Transport-Security", "X-Content-Type-Options"),
    *("X-Frame-Options", "X-XSS-Protection"),
)
"""The headers that exporters add on request. Source: web/handler.go there."""

WITHOUT_EFFECT = ("prefer_server_cipher_suites", "curve_preferences")
"""Preferences of Go's TLS; Python's ssl module has its own."""

TABLES = ("tls_server_config", "http_server_config", "basic_auth_users", "rate_limit")
"""The top-level keys. `rate_limit` has no effect: responses are rendered once and cached."""

BCRYPT = ("$2a$", "$2b$", "$2y$")
"""The prefixes of a bcrypt hash."""


class TlsConfig(Struct, frozen=True, kw_only=True):
    """The server's certificate, and whether clients need one."""

    cert_file: Path
    key_file: Path
    client_ca_file: Path | None = None
    client_auth: ssl.VerifyMode = ssl.CERT_NONE
    min_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2
    max_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
    client_ca: bytes = b""
    """The content of `client_ca_file`, to notice when it changes."""
    ciphers: str = ""
    """OpenSSL's cipher list for TLS 1.2; empty for its defaults."""


@dataclass(frozen=True, kw_only=True)
class WebConfig:
    """Who may connect, and how."""

    tls: TlsConfig | None = None
    users: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The bcrypt hashes of the passwords, by user; without users there is no login."""

    headers: Mapping[str, str] = field(default_factory=dict)
    """Added to each response that does not have them."""

    @property
    def files(self) -> tuple[Path, ...]:
        """Return the certificate and key files, which are watched for changes."""
        if self.tls is None:
            return ()
        named = self.tls.cert_file, self.tls.key_file, self.tls.client_ca_file
        return tuple(file for file in named if file)


def read_web_config(file: Path) -> WebConfig:
    """
    Read and validate a --web-config file.

    Raises:
        ConfigError: The file cannot be read, or has an invalid value.
    """
    text = read_text(file, WEB_CONFIG)
    try:
        content = yaml.safe_load(text) or {}
    except (yaml.YAMLError, ValueError, RecursionError) as error:  # a bad date is a ValueError
        mark, why = getattr(error, "problem_mark", None), getattr(error, "problem", None)
        line = f":{mark.line + 1}" if mark else ""
        reason = f": {why}" if why else ""
        raise ConfigError(f"{file}{line} is not valid YAML{reason}. Fix the file.") from error
    top = _table(file, "the file", content, TABLES)
    users = top.get("basic_auth_users") or {}
    for name, hashed in _table(file, "basic_auth_users", users).items():
        if not str(hashed).startswith(BCRYPT):
            raise ConfigError(
                f"{file}: the password of {name!r} is not a bcrypt hash."
                " Generate one with `lockdoctor serve --hash-password`."
            )
    tls = _tls(file, top["tls_server_config"]) if top.get("tls_server_config") else None
    if tls:
        tls_context(tls)
    http = _table(file, "http_server_config", top.get("http_server_config") or {}, HTTP)
    headers = _table(file, "headers", http.get("headers") or {}, HEADERS)
    for name, value in headers.items():
        if not (str(value).isascii() and str(value).isprintable()):
            raise ConfigError(f"{file}: {name} contains non-ASCII characters. Remove them.")
    return WebConfig(
        tls=tls,
        users={str(n): str(users[n]) for n in users},
        headers={name: str(value) for name, value in headers.items() if value},
    )


def require_same_protection(before: WebConfig, after: WebConfig, file: Path) -> None:
    """
    Refuse a reloaded config that would turn off passwords.

    An empty or truncated file is valid YAML, and editors, full disks and failed templates all
    produce one. So only a restart can remove the last user.
    """
    if before.users and not after.users:
        raise ConfigError(
            f"{file} has no basic_auth_users, so the previous users stay in effect."
            " To turn off authentication, restart lockdoctor serve."
        )


def startup_warnings(web: WebConfig, file: Path) -> Iterator[str]:
    """Yield a warning for each way in which a valid config protects less than it seems to."""
    requires_certificate = web.tls is not None and web.tls.client_auth is ssl.CERT_REQUIRED
    if web.tls and web.tls.client_ca_file and web.tls.client_auth is ssl.CERT_NONE:
        yield (
            f"{file}: client_ca_file has no effect."
            " Add client_auth_type: RequireAndVerifyClientCert."
        )
    if not web.users and not requires_certificate:
        yield f"{file} has no basic_auth_users: anyone who can connect can read every page."


def tls_context(tls: TlsConfig) -> ssl.SSLContext:
    """
    Return the context of a server with its certificate.

    Raises:
        ConfigError: A file cannot be read, or does not fit the others.
    """
    read_bytes(tls.cert_file, CERTIFICATE)  # OpenSSL reads by path: apply our limits first
    read_bytes(tls.key_file, PRIVATE_KEY)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version, context.maximum_version = tls.min_version, tls.max_version
    try:
        if tls.ciphers:
            context.set_ciphers(tls.ciphers)
        context.load_cert_chain(tls.cert_file, tls.key_file, password=lambda: "")
        if tls.client_ca_file:
            context.load_verify_locations(tls.client_ca_file)
    except (OSError, ValueError) as error:  # SSLError is an OSError
        raise ConfigError(
            f"Cannot use the certificate {tls.cert_file} with the key {tls.key_file}:"
            f" {getattr(error, 'strerror', None) or error}. Check tls_server_config."
        ) from error
    context.verify_mode = tls.client_auth
    return context


TLS = (
    *("cert_file", "key_file", "client_ca_file", "client_auth_type", "min_version", "max_version"),
    *("cipher_suites", *WITHOUT_EFFECT),
)


def _tls(file: Path, content: Any) -> TlsConfig:
    table = _table(file, "tls_server_config", content, TLS)
    for name in ("cert_file", "key_file"):
        if not table.get(name):
            raise ConfigError(f"{file}: tls_server_config needs {name}. Add it.")
    suites = table.get("cipher_suites") or []
    if not isinstance(suites, list):
        raise ConfigError(f"{file}: cipher_suites is not a list. Write one `- NAME` per line.")
    ca, auth = table.get("client_ca_file"), table.get("client_auth_type") or "NoClientCert"
    client_auth = _choice(file, "client_auth_type", auth, CLIENT_AUTH)
    if client_auth is not ssl.CERT_NONE and not ca:
        raise ConfigError(f"{file}: client_auth_type {auth} needs client_ca_file. Add it.")
    return TlsConfig(
        cert_file=file.parent / str(table["cert_file"]),
        key_file=file.parent / str(table["key_file"]),
        client_ca_file=file.parent / str(ca) if ca else None,
        client_ca=read_bytes(file.parent / str(ca), CERTIFICATE) if ca else b"",
        client_auth=client_auth,
        min_version=_choice(file, "min_version", table.get("min_version") or "TLS12", MIN_VERSIONS),
        max_version=_choice(file, "max_version", table.get("max_version") or "TLS13", VERSIONS),
        ciphers=":".join(_openssl_name(str(suite)) for suite in suites),
    )


def _openssl_name(suite: str) -> str:
    """
    Return OpenSSL's name of a cipher suite, by the name that Go takes from IANA.

    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 is ECDHE-RSA-AES128-GCM-SHA256. Source: the table in
    OpenSSL's manual page ciphers(1).
    """
    name = suite.removeprefix("TLS_").replace("_WITH_", "_").replace("AES_", "AES")
    name = name.replace("_CBC", "").replace("POLY1305_SHA256", "POLY1305")
    return name.removeprefix("RSA_").replace("_", "-")


def _choice(file: Path, name: str, value: Any, known: Mapping[str, Any]) -> Any:
    if not isinstance(value, str) or value not in known:
        raise ConfigError(f"{file}: {name} {value!r} is unknown. Use one of: {', '.join(known)}.")
    return known[value]


def _table(file: Path, name: str, content: Any, known: Iterable[str] = ()) -> dict[str, Any]:
    """Return a YAML mapping; if `known` is not empty, reject any other key."""
    if not isinstance(content, dict):
        raise ConfigError(f"{file}: {name} is not a mapping. Write KEY: VALUE.")
    unknown = [str(key) for key in content if known and key not in known]
    if unknown:
        raise ConfigError(f"{file}: unknown key {unknown[0]!r}. Use one of: {', '.join(known)}.")
    return content
