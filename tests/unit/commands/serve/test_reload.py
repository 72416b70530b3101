"""Reloading --web-config never turns off authentication."""

import http.client
import ssl
import time
from contextlib import closing

import bcrypt
import pytest

from lockdoctor.commands.serve.web_config import TlsConfig, WebConfig, startup_warnings
from tests.support.etcd.certificates import Authority
from tests.support.factories.live_states import an_event
from tests.support.factories.reports import a_report
from tests.support.serve.site import RunningSite

HASH = bcrypt.hashpw(b"pw", bcrypt.gensalt(4)).decode()
OTHER_HASH = bcrypt.hashpw(b"new", bcrypt.gensalt(4)).decode()
OPS = {"Authorization": "Basic b3BzOnB3"}  # ops:pw
DEV = {"Authorization": "Basic ZGV2OnB3"}  # dev:pw
FAILED = "lockdoctor_config_last_reload_successful 0.0"


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.fixture
def web_file(tmp_path):
    file = tmp_path / "web.yml"
    file.write_text(f"basic_auth_users:\n  ops: {HASH}\n")
    return file


@pytest.mark.foresees_failures
@pytest.mark.parametrize(
    "text",
    [
        "",
        "# basic_auth_users:\n",
        "basic_auth_users:\n",
        "basic_auth_users: []\n",
        f"basic_auth_users: {{ops: {HASH}}}\nbasic_auth_users: {{}}\n",
        "http_server_config: {http2: false}\n",
        "basic_auth_u",
        "a: 2026-13-45",
        None,
    ],
)
def test_emptied_broken_or_deleted_file_keeps_users(text, web_file, caplog):
    with RunningSite(web_file=web_file) as site:
        assert site.get("/metrics").status == 401
        web_file.unlink() if text is None else web_file.write_text(text)
        site.reload()
        wait_until(lambda: FAILED in site.get("/metrics", **OPS).text)

        assert site.get("/metrics").status == 401
    (error,) = (record for record in caplog.records if record.levelname == "ERROR")
    assert str(web_file) in error.getMessage()


@pytest.mark.foresees_failures
def test_rejected_config_is_on_the_page_until_a_reload_succeeds(web_file):
    valid = web_file.read_text()
    with RunningSite(web_file=web_file) as site:
        assert str(web_file) not in site.get("/", **OPS).text
        web_file.write_text(valid + f"  dev: [{HASH}\n")
        site.reload()
        wait_until(lambda: str(web_file) in site.get("/", **OPS).text)
        assert HASH[-20:] not in site.get("/", **OPS).text

        web_file.write_text(valid)
        site.reload()
        wait_until(lambda: str(web_file) not in site.get("/", **OPS).text)


@pytest.mark.foresees_failures
def test_reload_replaces_users(web_file):
    with RunningSite(web_file=web_file) as site:
        assert site.get("/metrics", **OPS).status == 200
        web_file.write_text(f"basic_auth_users:\n  dev: {HASH}\n")
        site.reload()
        wait_until(lambda: site.get("/metrics", **DEV).status == 200)

        assert site.get("/metrics", **OPS).status == 401


@pytest.mark.foresees_failures
@pytest.mark.parametrize(
    ("before", "after", "goes_on"),
    [
        (f"ops: {HASH}", f"dev: {HASH}", False),
        (f"ops: {HASH}", f"dev: {HASH}, ops: {OTHER_HASH}", False),
        ("", f"dev: {HASH}", False),
        (f"ops: {HASH}", f"dev: {HASH}, ops: {HASH}", True),
    ],
    ids=["user removed", "password changed", "login now required", "another user added"],
)
def test_event_stream_ends_with_its_login(web_file, before, after, goes_on):
    web_file.write_text(f"basic_auth_users: {{{before}}}\n")
    with RunningSite(web_file=web_file) as site:
        address = site.url.removeprefix("http://")
        with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            headers = {"Accept": "text/event-stream", **OPS}
            connection.request("GET", "/api/v1/events", headers=headers)
            stream = connection.getresponse()
            assert stream.readline().startswith(b"retry:")
            web_file.write_text(f"basic_auth_users: {{{after}}}\n")
            site.reload()
            wait_until(
                lambda: (
                    (site.get("/metrics", **DEV).status, site.get("/metrics").status) == (200, 401)
                )
            )

            site.show(a_report(), an_event(number=1))

            assert (b"event: lock\n" in iter(stream.readline, b"")) is goes_on


@pytest.mark.foresees_failures
def test_tls_settings_that_need_a_restart_are_reported_as_not_applied(web_file, caplog):
    pair = Authority(web_file.parent, "authority").sign("server")
    with RunningSite(web_file=web_file) as site:
        assert site.get("/metrics").status == 401
        tls = f"tls_server_config: {{cert_file: {pair.cert}, key_file: {pair.key}}}\n"
        web_file.write_text(web_file.read_text() + tls)
        site.reload()
        wait_until(lambda: FAILED in site.get("/metrics", **OPS).text)

    assert "TLS settings are not in effect" in caplog.text


@pytest.mark.parametrize(
    ("users", "client_auth", "warnings"),
    [
        ({}, None, ["has no basic_auth_users"]),
        ({"ops": HASH}, None, []),
        ({}, ssl.CERT_REQUIRED, []),
        ({}, ssl.CERT_OPTIONAL, ["has no basic_auth_users"]),
        ({"ops": HASH}, ssl.CERT_NONE, ["client_ca_file has no effect"]),
    ],
)
def test_ineffective_auth_config_warns_at_startup(users, client_auth, warnings, web_file):
    files = dict.fromkeys(("cert_file", "key_file", "client_ca_file"), web_file)
    tls = None if client_auth is None else TlsConfig(**files, client_auth=client_auth)

    printed = startup_warnings(WebConfig(users=users, tls=tls), web_file)

    assert all(part in line for part, line in zip(warnings, printed, strict=True))
