"""Access control: basic auth, TLS and Host header checks."""

import base64
import http.client
import ssl
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from lockdoctor.commands.serve.auth import hash_password
from lockdoctor.commands.serve.web_config import read_web_config, tls_context
from lockdoctor.errors import ConfigError
from tests.support.etcd.certificates import Authority
from tests.support.serve.site import RunningSite

PASSWORD = "correct: horse"


def as_user(name: str, password: str) -> dict[str, str]:
    encoded = base64.b64encode(f"{name}:{password}".encode()).decode()
    return {"Authorization": f"Basic {encoded}"}


@pytest.fixture(scope="module")
def web_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Write a web config with one user whose hash is in htpasswd's format."""
    file = tmp_path_factory.mktemp("web") / "web.yml"
    hashed = hash_password(PASSWORD).replace("$2b$", "$2y$")
    file.write_text(f"basic_auth_users:\n  ops: {hashed}\n")
    return file


@pytest.fixture(scope="module")
def protected_site(web_file: Path) -> Iterator[RunningSite]:
    with RunningSite(web=read_web_config(web_file)) as site:
        yield site


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 401),
        (as_user("ops", PASSWORD), 200),
        (as_user("ops", "wrong"), 401),
        (as_user("ops", ""), 401),
        (as_user("ops", 100 * "x"), 401),
        (as_user("ops", "\0"), 401),
        (as_user("other", PASSWORD), 401),
        ({"Authorization": "Basic ???"}, 401),
        ({"Authorization": "Basic \xe9"}, 401),
        ({"Authorization": "Bearer x"}, 401),
    ],
)
def test_basic_auth_accepts_only_configured_credentials(
    headers: dict[str, str], status: int, protected_site: RunningSite
) -> None:
    for _ in range(2):  # the second request hits the cache
        response = protected_site.get("/metrics", **headers)

        assert response.status == status
        names = {name.lower() for name in response.headers}
        assert ("www-authenticate" in names) == (status == 401)


def test_health_probe_needs_no_password(protected_site: RunningSite) -> None:
    assert protected_site.get("/-/healthy").status == 200


@pytest.mark.parametrize(
    ("host", "status"),
    [
        *(("localhost:9817", 200), ("127.0.0.1", 200), ("[::1]:9817", 200), ("[::1]", 200)),
        *(("evil.example", 403), ("127.0.0.1.evil.example:9817", 403), ("", 403)),
    ],
)
def test_non_local_host_header_is_forbidden(host: str, status: int, site: RunningSite) -> None:
    """This blocks DNS rebinding: a foreign name can resolve to localhost."""
    assert site.get("/metrics", Host=host).status == status


def test_tls_uses_certificate_relative_to_web_config(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "authority")
    pair = authority.sign("server")
    file = tmp_path / "web.yml"
    file.write_text(
        f"tls_server_config: {{cert_file: {pair.cert.name}, key_file: {pair.key.name}}}\n"
    )
    with RunningSite(web=read_web_config(file)) as site:
        port = int(site.url.rpartition(":")[2])
        context = ssl.create_default_context(cafile=str(authority.cert))
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=20)
        connection.request("GET", "/-/healthy")
        response = connection.getresponse()
        response.read()  # unread data makes the close a reset
        assert response.status == 200
        connection.close()


def test_hardened_node_exporter_web_config_is_accepted_and_applied(tmp_path: Path) -> None:
    pair = Authority(tmp_path, "authority").sign("server")
    file = tmp_path / "web.yml"
    file.write_text(
        f"""\
tls_server_config:
  cert_file: {pair.cert.name}
  key_file: {pair.key.name}
  min_version: TLS11
  max_version: TLS12
  client_auth_type: RequestClientCert
  cipher_suites:
    - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
    - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
    - TLS_RSA_WITH_AES_128_CBC_SHA
  prefer_server_cipher_suites: true
  curve_preferences: [CurveP256]
http_server_config:
  http2: true
  headers:
    Content-Security-Policy: "default-src 'none'"
    Strict-Transport-Security: max-age=31536000
    X-Frame-Options: deny
rate_limit: {{interval: 1s, burst: 5}}
"""
    )
    web = read_web_config(file)
    assert web.tls is not None
    offered = [cipher["name"] for cipher in tls_context(web.tls).get_ciphers()]
    old = [name for name in offered if not name.startswith("TLS_")]
    assert old == ["ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-CHACHA20-POLY1305", "AES128-SHA"]

    with RunningSite(web=replace(web, tls=None)) as site:
        metrics, page = site.get("/metrics").headers, site.get("/").headers
    names = ("strict-transport-security", "x-frame-options", "content-security-policy")
    assert [metrics[name] for name in names] == ["max-age=31536000", "deny", "default-src 'none'"]
    assert "script-src 'self'" in page["content-security-policy"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("http_server_config: {headers: {X-Mine: a}}", "unknown key 'X-Mine'"),
        ("http_server_config: {headers: {X-Frame-Options: d\u00ebny}}", "X-Frame-Options contains"),
        ("a:\n\tb: 1", r":2 is not valid YAML: found character '\\t'"),
        ("tls_server_config: {client_allowed_sans: [a]}", "unknown key 'client_allowed_sans'"),
        (
            "tls_server_config: {cert_file: web.yml, key_file: web.yml, cipher_suites: [X]}",
            "Cannot",
        ),
        ("a: [", ":1 is not valid YAML"),
        ("a: 2026-13-45", "is not valid YAML"),
        ("tls_server_config: {cert_file: a, key_file: b, cipher_suites: 5}", "is not a list"),
        ("tls_server_config: {cert_file: a, key_file: b, min_version: [1]}", "Use one of"),
        ("- 1", "is not a mapping"),
        ("basic_auth_user: {}", "unknown key 'basic_auth_user'"),
        ("basic_auth_users: {ops: secret}", "not a bcrypt hash"),
        ("tls_server_config: {cert_file: a}", "needs key_file"),
        ("tls_server_config: {cert_file: a, key_file: b}", "Cannot read"),
        ("tls_server_config: {cert_file: web.yml, key_file: web.yml}", "Cannot use the cert"),
        ("tls_server_config: {cert_file: a, key_file: b, min_version: TLS9}", "Use one of"),
        ("tls_server_config: {cert_file: a, key_file: b, client_auth_type: X}", "Use one of"),
    ],
)
def test_invalid_web_config_error_names_file_and_hides_password(
    text: str, reason: str, tmp_path: Path
) -> None:
    file = tmp_path / "web.yml"
    file.write_text(text)

    with pytest.raises(ConfigError, match=reason) as raised:
        read_web_config(file)

    assert str(file) in str(raised.value) or "certificate" in str(raised.value)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("password", ["", 73 * "x"])
def test_empty_or_overlong_password_is_rejected(password: str) -> None:
    """Truncating to bcrypt's 72 bytes would let other passwords match."""
    with pytest.raises(ConfigError, match="bytes"):
        hash_password(password)
