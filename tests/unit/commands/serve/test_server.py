"""The server's probes, metrics, report endpoint and shutdown."""

import json
import socket
from contextlib import closing
from http.client import HTTPConnection
from urllib.request import Request, urlopen

import pytest
from msgspec.structs import replace

from lockdoctor.commands.serve.monitors import STOP_TIMEOUT_S
from lockdoctor.commands.serve.server import SHUTDOWN_GRACE_S, listen
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.serve.site import RunningSite

EVIL = b'/x"} 1\nlockdoctor_up{cluster="evil"} 7\r\n\x00\xff<script>'


def samples(page: str) -> dict[str, float]:
    lines = (line.rpartition(" ") for line in page.splitlines() if not line.startswith("#"))
    return {name: float(value) for name, _, value in lines}


def test_server_is_healthy_but_not_ready_before_first_state(site: RunningSite) -> None:
    assert site.get("/-/healthy").status == 200
    assert site.get("/-/ready").status == 503
    assert site.get("/api/v1/report").status == 503
    page = samples(site.get("/metrics").text)
    assert page['lockdoctor_up{cluster="prod"}'] == 0
    assert page['lockdoctor_status{cluster="prod"}'] == 3


def test_first_state_makes_server_ready_with_report_and_metrics(site: RunningSite) -> None:
    site.show(everything())

    assert site.get("/-/ready").status == 200
    assert site.get("/-/ready", method="HEAD").text == ""
    report = json.loads(site.get("/api/v1/report").text)
    assert report["locks"][0]["name"] == "/my-lock/orders"
    page = samples(site.get("/metrics").text)
    assert page['lockdoctor_up{cluster="prod"}'] == 1
    assert page['lockdoctor_held{cluster="prod",prefix="/my-lock/"}'] > 0


@pytest.mark.foresees_failures
def test_etcd_outage_keeps_last_report_in_metrics(site: RunningSite) -> None:
    """An alert must not resolve just because etcd is unreachable."""
    leak = a_report(a_lock_report())
    site.show(leak)
    before = samples(site.get("/metrics").text)
    site.show(leak, error="Cannot reach etcd.")
    during = samples(site.get("/metrics").text)
    site.show(leak)

    assert during == before | {
        'lockdoctor_up{cluster="prod"}': 0,
        'lockdoctor_status{cluster="prod"}': 3,
    }
    assert samples(site.get("/metrics").text) == before


def test_lag_grows_while_the_scan_publishes_nothing(site: RunningSite) -> None:
    lag = 'lockdoctor_lag_seconds{cluster="prod"}'
    site.show(a_report())
    before = samples(site.get("/metrics").text)
    site.clock.at += 172.0

    assert before[lag] == 0
    assert samples(site.get("/metrics").text) == before | {lag: 172}


def test_clusters_are_distinguished_by_label_and_query_parameter() -> None:
    with RunningSite(["prod", "test"]) as site:
        site.show(everything(), cluster="test")

        assert site.get("/-/ready").status == 503
        page = samples(site.get("/metrics").text)
        assert page['lockdoctor_up{cluster="prod"}'] == 0
        assert page['lockdoctor_up{cluster="test"}'] == 1
        assert site.get("/api/v1/report?cluster=test").status == 200
        unnamed = site.get("/api/v1/report")
        assert (unnamed.status, "prod, test" in unnamed.text) == (404, True)


def test_hostile_names_cannot_inject_metrics_or_headers(site: RunningSite) -> None:
    lock = a_lock(EVIL, holder=a_key(EVIL + b"/1"))
    site.show(replace(a_report(a_lock_report(lock, prefix=EVIL)), prefixes=(EVIL,)))

    response = site.get("/metrics")
    assert [name for name in samples(response.text) if name.startswith("lockdoctor_up")] == [
        'lockdoctor_up{cluster="prod"}'
    ]
    assert "X-Evil" not in site.get("/api/v1/report?cluster=%0d%0aX-Evil:%201").headers


def test_shutdown_does_not_wait_for_connected_clients() -> None:
    """Monitors and in-flight responses get a concurrent grace period of under 2s."""
    assert max(SHUTDOWN_GRACE_S, STOP_TIMEOUT_S) < 2
    with RunningSite() as site, closing(HTTPConnection(site.url.removeprefix("http://"))) as idle:
        idle.request("GET", "/-/healthy")
        idle.getresponse().read()
        events = Request(site.url + "/api/v1/events", headers={"Accept": "text/event-stream"})  # noqa: S310  # our own server
        with urlopen(events) as stream:  # noqa: S310  # as above
            assert stream.readline()
            site.stop()
            stream.read()


def test_connections_use_tcp_nodelay() -> None:
    """Otherwise the body waits about 40ms for the client's delayed ACK of the headers."""
    with closing(listen("127.0.0.1:0")) as listener:
        with closing(socket.create_connection(listener.getsockname())):
            connection, _ = listener.accept()
        with connection:
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@pytest.mark.parametrize(
    ("path", "method", "status"),
    [
        ("/metrics", "POST", 405),
        ("/locks", "GET", 404),
        ("/static/%2e%2e%2fpage.css", "GET", 404),
        ("/locks/?name=%zz%00%ff", "GET", 404),
        ("/locks/?name=" + 30_000 * "a", "GET", 404),
        ("/?cluster=%00", "GET", 404),
    ],
)
def test_invalid_request_gets_short_error_response(
    site: RunningSite, path: str, method: str, status: int
) -> None:
    site.show(everything())

    response = site.get(path, method=method)

    assert (response.status, len(response.text) < 200) == (status, True)
