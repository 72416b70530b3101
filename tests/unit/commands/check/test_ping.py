"""`--ping-url`: what is sent to the monitoring service and how failures are reported."""

import http.server
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any

import pytest

from lockdoctor.commands.check.changes import ChangePrinter
from lockdoctor.commands.check.health import AnyCheckResult
from lockdoctor.commands.check.notify.delivery import parse_destination
from lockdoctor.commands.check.notify.notifier import Notifier
from lockdoctor.commands.check.ping import Ping
from lockdoctor.commands.check.reporter import CheckReporter
from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from tests.support.factories.checks import FAILED, a_check_result, a_leak, a_suspect
from tests.support.http_sink import http_sink
from tests.support.scan.cron_jobs import a_job

SECRET = "5ec2e7"  # of a service that does not exist


class Service(http.server.ThreadingHTTPServer):
    """A fake monitoring service that records pings and responds with a fixed status."""

    def __init__(self, status: int, wait_s: float) -> None:
        """Listen on a free port."""
        super().__init__((LOOPBACK, 0), Handler)
        self.status = status
        self.wait_s = wait_s
        self.body = b""
        self.received: list[tuple[str, str, str]] = []

    @property
    def url(self) -> str:
        """The ping URL, including its secret."""
        return f"http://{LOOPBACK}:{self.server_port}/{SECRET}"


class Handler(http.server.BaseHTTPRequestHandler):
    """Handles one ping."""

    server: Service

    def do_POST(self) -> None:
        """Record the ping and respond."""
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.received.append((self.command, self.path, body))
        time.sleep(self.server.wait_s)
        self.send_response(self.server.status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        self.wfile.write(self.server.body)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@contextmanager
def service(status: int = 200, wait_s: float = 0.0) -> Iterator[Service]:
    with Service(status, wait_s) as ping_server:
        threading.Thread(target=ping_server.serve_forever, kwargs={"poll_interval": 0.02}).start()
        try:
            yield ping_server
        finally:
            ping_server.shutdown()


def test_start_ping_precedes_end_ping_with_exit_code_and_status_line() -> None:
    with service(wait_s=0.2) as ping_server:
        ping = Ping(ping_server.url + "/")
        ping.start()
        assert ping.end(2, "LOCKDOCTOR CRITICAL - schön") is None

    assert ping_server.received == [
        ("POST", f"/{SECRET}/start", ""),
        ("POST", f"/{SECRET}/2", "LOCKDOCTOR CRITICAL - schön"),
    ]


def test_exit_code_is_appended_to_path_before_query() -> None:
    with service() as ping_server:
        Ping(f"{ping_server.url}?create=1").end(0, "")

    assert [path for _, path, _ in ping_server.received] == [f"/{SECRET}/0?create=1"]


@pytest.mark.parametrize(
    ("status", "why"),
    [
        (301, "it redirects (HTTP 301), and redirects are not followed: use the final URL"),
        (307, "it redirects (HTTP 307), and redirects are not followed: use the final URL"),
        (404, "not found (HTTP 404)"),
        (500, "it returned HTTP 500"),
    ],
)
def test_http_error_is_reported_without_secret_or_following_redirects(
    status: int, why: str
) -> None:
    with service(status) as ping_server:
        error = Ping(ping_server.url).end(0, "text")

    assert error == f"the ping to {LOOPBACK} failed: {why}"
    assert len(ping_server.received) == 1


def test_connection_refused_is_reported_without_url() -> None:
    url = f"http://{LOOPBACK}:{reserve_port()}/{SECRET}"

    why = "connection refused"
    assert Ping(url).end(0, "") == f"the ping to {LOOPBACK} failed: {why}"


def test_ping_honors_http_proxy_and_no_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    with service() as proxy, service() as inside:
        monkeypatch.setenv("http_proxy", f"http://{LOOPBACK}:{proxy.server_port}")
        monkeypatch.setenv("no_proxy", LOOPBACK)
        assert Ping(f"http://hc-ping.invalid/{SECRET}").end(1, "text") is None
        assert Ping(inside.url).end(0, "") is None

    assert proxy.received == [("POST", f"http://hc-ping.invalid/{SECRET}/1", "text")]
    assert inside.received == [("POST", f"/{SECRET}/0", "")]


def test_silent_service_times_out() -> None:
    with socket.create_server((LOOPBACK, 0)) as silent:
        ping = Ping(f"http://{LOOPBACK}:{silent.getsockname()[1]}/{SECRET}", timeout_s=0.2)
        ping.start()
        error = ping.end(0, "")

    assert error == f"the ping to {LOOPBACK} failed: timed out"


def test_start_does_not_wait_for_the_response() -> None:
    with socket.create_server((LOOPBACK, 0)) as silent:
        Ping(f"http://{LOOPBACK}:{silent.getsockname()[1]}/{SECRET}", timeout_s=3600).start()

        with silent.accept()[0] as connection, connection.makefile() as request:
            assert request.readline().startswith(f"POST /{SECRET}/start ")


@pytest.mark.parametrize(
    "url",
    [
        "",
        f"hc-ping.com/{SECRET}",
        f"ftp://hc-ping.com/{SECRET}",
        f"file:///{SECRET}",
        f"https:///{SECRET}",
        f"https://ops:{SECRET}@hc-ping.com/",
        f"https://hc-ping.com:99999/{SECRET}",
        f"https://hc-ping.com:x/{SECRET}",
        f"https://[::1/{SECRET}",
        f"https://hc-ping.com/{SECRET}\n",
        f"https://hc-ping.com/{SECRET} x",
        f"https://hc-ping.com/{SECRET}ö",
    ],
)
def test_invalid_url_is_rejected_without_echoing_it(url: str) -> None:
    """A mistyped URL may still contain the secret."""
    with pytest.raises(ValueError, match="must look like https://") as raised:
        Ping(url)

    assert SECRET not in str(raised.value)


WARNING = a_check_result(a_suspect(b"/my-lock/orders", waiters=2))


def ping_twice(check: AnyCheckResult, **outputs: Any) -> list[tuple[int, str]]:
    """Report one result in two checks, and return the exit status and the ping's path of each."""
    with http_sink() as service:
        reporter = CheckReporter(stdout_format="nagios", ping=Ping(service.url), **outputs)
        statuses = [reporter.report(check) for _ in range(2)]
    return list(zip(statuses, (path for path, _ in service.posts), strict=True))


@pytest.mark.parametrize(
    ("check", "expected"),
    [(WARNING, (1, "/0")), (a_check_result(a_leak()), (2, "/2")), (FAILED, (3, "/3"))],
)
def test_with_changes_only_a_warning_pings_success(check, expected, tmp_path):
    assert ping_twice(check, changes=ChangePrinter(), job=a_job(tmp_path)) == [expected] * 2


def test_warning_pings_its_status_if_nothing_else_tells_of_it():
    assert ping_twice(WARNING) == [(1, "/1")] * 2


def test_warning_pings_success_only_once_it_was_sent(tmp_path):
    with http_sink() as chat:
        chat.statuses = [400]
        destinations = [parse_destination(f"webhook+{chat.url}/")]
        notifier = Notifier(destinations=destinations, with_unknown=False, deadline=0.0)

        assert ping_twice(WARNING, notifier=notifier, job=a_job(tmp_path)) == [(3, "/3"), (1, "/0")]


def test_warning_that_a_closed_pipe_lost_pings_its_status(tmp_path):
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as closed, redirect_stdout(closed):
        first, _ = ping_twice(WARNING, changes=ChangePrinter(), job=a_job(tmp_path))

    assert first == (1, "/1")


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (b"OK (not found)", "no such check"),
        (b"OK (rate limited)", "rate limit"),
        (b"OK", None),
        pytest.param(b"x" * 50_000, None, id="a page"),
    ],
)
def test_ping_that_the_service_ignores_is_a_failure(body: bytes, why: str | None) -> None:
    with service() as server:
        server.body = body
        failure = Ping(server.url).end(0, "OK")

    assert why in failure if why else failure is None
