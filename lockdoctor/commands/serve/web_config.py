"""
Read the --web-config file: TLS and basic auth, in the format of Prometheus exporters.

Source: docs/web-configuration.md of prometheus/exporter-toolkit.
"""

import ssl
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.tls import load_key_pair
from lockdoctor.files.inputs import CERTIFICATE, WEB_CONFIG, provide_path, read_bytes, read_text

CLIENT_AUTH = {
    "NoClientCert": ssl.CERT_NONE,
    "RequestClientCert": ssl.CERT_NONE,  # Go requests a certificate, but accepts any or none
    "VerifyClientCertIfGiven": ssl.CERT_OPTIONAL,
    "RequireAndVerifyClientCert": ssl.CERT_REQUIRED,
}
TLS_VERSIONS = {"TLS12": ssl.TLSVersion.TLSv1_2, "TLS13": ssl.TLSVersion.TLSv1_3}
MIN_VERSIONS = dict.fromkeys(("TLS10", "TLS11"), ssl.TLSVersion.TLSv1_2) | TLS_VERSIONS
"""The values of min_version. TLS 1.0 and 1.1 are accepted in the file, but never offered."""

HTTP_KEYS = ("http2", "headers")
"""The keys of http_server_config. `http2` has no effect: we only speak HTTP/1.1."""

ALLOWED_HEADERS = (
    *("Content-Security-Policy", "Strict-Transport-Security", "X-Content-Type-Options"),
    *("X-Frame-Options", "X-XSS-Protection"),
)
"""The response headers that a web config may set. Source: exporter-toolkit's web/handler.go."""

IGNORED_TLS_KEYS = ("prefer_server_cipher_suites", "curve_preferences")
"""
Keys that tune Go's TLS stack. They are accepted and ignored; Python's ssl has its own defaults.
"""

TOP_LEVEL_KEYS = ("tls_server_config", "http_server_config", "basic_auth_users", "rate_limit")
"""The top-level keys. `rate_limit` has no effect: responses are rendered once and cached."""

BCRYPT_PREFIXES = ("$2a$", "$2b$", "$2y$")
"""The prefixes that identify a bcrypt hash."""


class TlsConfig(Struct, frozen=True, kw_only=True):
    """The server's certificate, and whether clients need one."""

    cert_file: Path
    key_file: Path
    client_ca_file: Path | None = None
    client_auth: ssl.VerifyMode = ssl.CERT_NONE
    min_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2
    max_version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
    client_ca: bytes = b""
    """The contents of `client_ca_file`, so that a reload can detect a change."""
    ciphers: str = ""
    """OpenSSL's cipher list for TLS 1.2; empty for its defaults."""


@dataclass(frozen=True, kw_only=True)
class WebConfig:
    """The contents of a --web-config file: TLS, basic auth and response headers."""

    tls: TlsConfig | None = None
    users: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The bcrypt password hashes by user name. If empty, no login is required."""

    headers: Mapping[str, str] = field(default_factory=dict)
    """Headers to add to every response that does not already set them."""

    @property
    def files(self) -> tuple[Path, ...]:
        """Return the certificate and key files, which are watched for changes."""
        if self.tls is None:
            return ()
        paths = self.tls.cert_file, self.tls.key_file, self.tls.client_ca_file
        return tuple(file for file in paths if file)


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
        position, problem = getattr(error, "problem_mark", None), getattr(error, "problem", None)
        line = f":{position.line + 1}" if position else ""
        reason = f": {problem}" if problem else ""
        raise ConfigError(f"{file}{line} is not valid YAML{reason}. Fix the file.") from error
    top = _require_mapping(file, "the file", content, TOP_LEVEL_KEYS)
    users = top.get("basic_auth_users") or {}
    for name, hashed in _require_mapping(file, "basic_auth_users", users).items():
        if not str(hashed).startswith(BCRYPT_PREFIXES):
            raise ConfigError(
                f"{file}: the password of {name!r} is not a bcrypt hash."
                " Generate one with `lockdoctor serve --hash-password`."
            )
    tls = _parse_tls(file, top["tls_server_config"]) if top.get("tls_server_config") else None
    if tls:
        tls_context(tls)  # fail now if the certificate or the key is unusable
    http = _require_mapping(
        file, "http_server_config", top.get("http_server_config") or {}, HTTP_KEYS
    )
    headers = _require_mapping(file, "headers", http.get("headers") or {}, ALLOWED_HEADERS)
    for name, value in headers.items():
        if not (str(value).isascii() and str(value).isprintable()):
            raise ConfigError(f"{file}: {name} contains non-ASCII characters. Remove them.")
    return WebConfig(
        tls=tls,
        users={str(name): str(hashed) for name, hashed in users.items()},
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
    Build the server's SSL context.

    Raises:
        ConfigError: A file cannot be read, or the certificate and the key do not match.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version, context.maximum_version = tls.min_version, tls.max_version
    try:
        if tls.ciphers:
            context.set_ciphers(tls.ciphers)
        load_key_pair(context, tls.cert_file, tls.key_file)
        if tls.client_ca_file:
            with provide_path(tls.client_ca_file, CERTIFICATE) as path:
                context.load_verify_locations(path)
    except (OSError, ValueError) as error:  # SSLError is an OSError
        raise ConfigError(
            f"Cannot use the certificate {tls.cert_file} with the key {tls.key_file}:"
            f" {getattr(error, 'strerror', None) or error}. Check tls_server_config."
        ) from error
    context.verify_mode = tls.client_auth
    return context


TLS_KEYS = (
    *("cert_file", "key_file", "client_ca_file", "client_auth_type", "min_version", "max_version"),
    *("cipher_suites", *IGNORED_TLS_KEYS),
)
"""The keys of tls_server_config."""


def _parse_tls(file: Path, content: Any) -> TlsConfig:
    """Parse tls_server_config. Relative paths in it are resolved from the file's directory."""
    table = _require_mapping(file, "tls_server_config", content, TLS_KEYS)
    for name in ("cert_file", "key_file"):
        if not table.get(name):
            raise ConfigError(f"{file}: tls_server_config needs {name}. Add it.")
    suites = table.get("cipher_suites") or []
    if not isinstance(suites, list):
        raise ConfigError(f"{file}: cipher_suites is not a list. Write one `- NAME` per line.")
    ca, auth = table.get("client_ca_file"), table.get("client_auth_type") or "NoClientCert"
    client_auth = _parse_choice(file, "client_auth_type", auth, CLIENT_AUTH)
    if client_auth is not ssl.CERT_NONE and not ca:
        raise ConfigError(f"{file}: client_auth_type {auth} needs client_ca_file. Add it.")
    return TlsConfig(
        cert_file=file.parent / str(table["cert_file"]),
        key_file=file.parent / str(table["key_file"]),
        client_ca_file=file.parent / str(ca) if ca else None,
        client_ca=read_bytes(file.parent / str(ca), CERTIFICATE) if ca else b"",
        client_auth=client_auth,
        min_version=_parse_choice(
            file, "min_version", table.get("min_version") or "TLS12", MIN_VERSIONS
        ),
        max_version=_parse_choice(
            file, "max_version", table.get("max_version") or "TLS13", TLS_VERSIONS
        ),
        ciphers=":".join(_openssl_name(str(suite)) for suite in suites),
    )


def _openssl_name(suite: str) -> str:
    """
    Convert a cipher suite's IANA name, which Go uses, to its OpenSSL name.

    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 becomes ECDHE-RSA-AES128-GCM-SHA256. Source: the table in
    OpenSSL's man page ciphers(1).
    """
    name = suite.removeprefix("TLS_").replace("_WITH_", "_").replace("AES_", "AES")
    name = name.replace("_CBC", "").replace("POLY1305_SHA256", "POLY1305")
    return name.removeprefix("RSA_").replace("_", "-")


def _parse_choice(file: Path, name: str, value: Any, choices: Mapping[str, Any]) -> Any:
    """Look up a setting's value in `choices`, or raise a ConfigError that lists them."""
    if not isinstance(value, str) or value not in choices:
        raise ConfigError(f"{file}: {name} {value!r} is unknown. Use one of: {', '.join(choices)}.")
    return choices[value]


def _require_mapping(
    file: Path, name: str, content: Any, allowed_keys: Iterable[str] = ()
) -> dict[str, Any]:
    """Validate that a YAML value is a mapping, with only `allowed_keys` if any are given."""
    if not isinstance(content, dict):
        raise ConfigError(f"{file}: {name} is not a mapping. Write KEY: VALUE.")
    unknown = [str(key) for key in content if allowed_keys and key not in allowed_keys]
    if unknown:
        raise ConfigError(
            f"{file}: unknown key {unknown[0]!r}. Use one of: {', '.join(allowed_keys)}."
        )
    return content
