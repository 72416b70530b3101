"""
Reads the web file: TLS and passwords, as Prometheus' exporters have it.

Source: docs/web-configuration.md of prometheus/exporter-toolkit.
"""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from lockdoctor.errors import ConfigError
from lockdoctor.files.text import read_text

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
"""Clients that offer HTTP/2 get HTTP/1.1, whatever the first one is."""

HEADERS = (
    *("Content-Security-Policy", "Strict-Transport-Security", "X-Content-Type-Options"),
    *("X-Frame-Options", "X-XSS-Protection"),
)
"""The headers that exporters add on request. Source: web/handler.go there."""

WITHOUT_EFFECT = ("prefer_server_cipher_suites", "curve_preferences")
"""Preferences of Go's TLS; Python's ssl module has its own."""

TABLES = ("tls_server_config", "http_server_config", "basic_auth_users", "rate_limit")
"""The last one has no effect: each page is made once, however many clients ask for it."""

BCRYPT = ("$2a$", "$2b$", "$2y$")
"""How a hash of bcrypt begins."""


class TlsConfig(Struct, frozen=True, kw_only=True):
    """The server's certificate, and whether clients need one."""

    cert_file: Path
    key_file: Path
    client_ca_file: Path | None = None
    client_auth: ssl.VerifyMode = ssl.CERT_NONE
    min_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2
    max_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
    ciphers: str = ""
    """The names of OpenSSL up to TLS 1.2, with colons between them; empty for its defaults."""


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
        """Return the files beside the web file, whose content can change."""
        if self.tls is None:
            return ()
        named = self.tls.cert_file, self.tls.key_file, self.tls.client_ca_file
        return tuple(file for file in named if file)


def read_web_config(file: Path) -> WebConfig:
    """
    Return the content of a web file.

    Raises:
        ConfigError: The file cannot be read, or has an invalid value.
    """
    try:
        content = yaml.safe_load(read_text(file)) or {}
    except (OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or "it is not UTF-8 text"
        raise ConfigError(f"Cannot read {file}: {reason}. Check --web-config.") from error
    except yaml.YAMLError as error:
        mark, why = getattr(error, "problem_mark", None), getattr(error, "problem", None)
        line = f" line {mark.line + 1}" if mark else ""
        reason = f": {why}" if why else ""
        raise ConfigError(f"{file}{line} is not YAML{reason}. Correct it.") from error
    top = _table(file, "the file", content, TABLES)
    users = top.get("basic_auth_users") or {}
    for name, hashed in _table(file, "basic_auth_users", users).items():
        if not str(hashed).startswith(BCRYPT):
            raise ConfigError(
                f"{file}: the password of {name!r} is not a bcrypt hash."
                " Write what `lockdoctor serve --hash-password` prints."
            )
    given = top.get("tls_server_config")
    tls = _tls(file, given) if given else None
    if tls:
        tls_context(tls)
    http = _table(file, "http_server_config", top.get("http_server_config") or {}, HTTP)
    headers = _table(file, "headers", http.get("headers") or {}, HEADERS)
    for name, value in headers.items():
        if not (str(value).isascii() and str(value).isprintable()):
            raise ConfigError(f"{file}: {name} has other characters than ASCII. Correct it.")
    return WebConfig(
        tls=tls,
        users={str(n): str(users[n]) for n in users},
        headers={name: str(value) for name, value in headers.items() if value},
    )


def tls_context(tls: TlsConfig) -> ssl.SSLContext:
    """
    Return the context of a server with its certificate.

    Raises:
        ConfigError: A file cannot be read, or does not fit the others.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version, context.maximum_version = tls.min_version, tls.max_version
    try:
        if tls.ciphers:
            context.set_ciphers(tls.ciphers)
        context.load_cert_chain(tls.cert_file, tls.key_file, password=lambda: "")
        if tls.client_ca_file:
            context.load_verify_locations(tls.client_ca_file)
    except OSError as error:  # also of TLS
        raise ConfigError(
            f"Cannot use the certificate {tls.cert_file} with the key {tls.key_file}:"
            f" {error.strerror or error}. Check tls_server_config."
        ) from error
    context.verify_mode = tls.client_auth
    return context


TLS = (
    *("cert_file", "key_file", "client_ca_file", "client_auth_type", "min_version", "max_version"),
    *("cipher_suites", *WITHOUT_EFFECT),
)


def _tls(file: Path, content: Any) -> TlsConfig:
    given = _table(file, "tls_server_config", content, TLS)
    for name in ("cert_file", "key_file"):
        if not given.get(name):
            raise ConfigError(f"{file}: tls_server_config needs {name}. Add it.")
    ca, auth = given.get("client_ca_file"), given.get("client_auth_type") or "NoClientCert"
    client_auth = _choice(file, "client_auth_type", auth, CLIENT_AUTH)
    if client_auth is not ssl.CERT_NONE and not ca:
        raise ConfigError(f"{file}: client_auth_type {auth} needs client_ca_file. Add it.")
    return TlsConfig(
        cert_file=file.parent / str(given["cert_file"]),
        key_file=file.parent / str(given["key_file"]),
        client_ca_file=file.parent / str(ca) if ca else None,
        client_auth=client_auth,
        min_version=_choice(file, "min_version", given.get("min_version") or "TLS12", MIN_VERSIONS),
        max_version=_choice(file, "max_version", given.get("max_version") or "TLS13", VERSIONS),
        ciphers=":".join(_openssl_name(str(each)) for each in given.get("cipher_suites") or ()),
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


def _choice(file: Path, name: str, given: Any, known: Mapping[str, Any]) -> Any:
    if given not in known:
        raise ConfigError(f"{file}: {name} {given!r} is unknown. Use one of: {', '.join(known)}.")
    return known[given]


def _table(file: Path, name: str, content: Any, known: Iterable[str] = ()) -> dict[str, Any]:
    """Return a table of the file; without known keys it may have any."""
    if not isinstance(content, dict):
        raise ConfigError(f"{file}: {name} has no keys with values. Write them as KEY: VALUE.")
    unknown = [str(key) for key in content if known and key not in known]
    if unknown:
        raise ConfigError(f"{file}: unknown key {unknown[0]!r}. Use one of: {', '.join(known)}.")
    return content
