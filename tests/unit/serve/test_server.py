"""The server as its clients see it: probes, metrics, the report, and its end."""

from __future__ import annotations

import json
import socket
from contextlib import closing
from http.client import HTTPConnection
from urllib.request import Request, urlopen

import pytest
from msgspec.structs import replace

from lockdoctor.serve.monitors import END_S
from lockdoctor.serve.runner import GRACE_S, listen
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.serve.site import RunningSite

EVIL = b'/x"} 1\nlockdoctor_up{cluster="evil"} 7\r\n\x00\xff<script>'


def samples(page: str) -> dict[str, float]:
    lines = (line.rpartition(" ") for line in page.splitlines() if not line.startswith("#"))
    return {name: float(value) for name, _, value in lines}


def test_before_the_first_picture(site: RunningSite) -> None:
    """It is alive but not ready; etcd counts as down, and there is no report."""
    assert site.get("/-/healthy").status == 200
    assert site.get("/-/ready").status == 503
    assert site.get("/api/v1/report").status == 503
    page = samples(site.get("/metrics").text)
    assert page['lockdoctor_up{cluster="prod"}'] == 0
    assert page['lockdoctor_status{cluster="prod"}'] == 3


def test_with_a_picture(site: RunningSite) -> None:
    """It is ready, and its report is that of a scan."""
    site.show(everything())

    assert site.get("/-/ready").status == 200
    assert site.get("/-/ready", method="HEAD").text == ""
    report = json.loads(site.get("/api/v1/report").text)
    assert report["locks"][0]["name"] == "/my-lock/orders"
    page = samples(site.get("/metrics").text)
    assert page['lockdoctor_up{cluster="prod"}'] == 1
    assert page['lockdoctor_held{cluster="prod",prefix="/my-lock/"}'] > 0


@pytest.mark.foresees_failures
def test_while_etcd_is_away_the_last_report_stays(site: RunningSite) -> None:
    """An alert on a finding does not end because etcd cannot be asked."""
    leak = a_report(a_lock_report())
    site.show(leak)
    before = samples(site.get("/metrics").text)
    site.show(leak, error="Cannot reach etcd.", lag_s=30.0)
    during = samples(site.get("/metrics").text)
    site.show(leak)

    assert during == before | {
        'lockdoctor_up{cluster="prod"}': 0,
        'lockdoctor_status{cluster="prod"}': 3,
        'lockdoctor_lag_seconds{cluster="prod"}': 30,
    }
    assert samples(site.get("/metrics").text) == before


def test_several_clusters_are_told_apart() -> None:
    """By a label, and by a parameter; none of them is guessed."""
    with RunningSite(["prod", "test"]) as site:
        site.show(everything(), cluster="test")

        assert site.get("/-/ready").status == 503
        page = samples(site.get("/metrics").text)
        assert page['lockdoctor_up{cluster="prod"}'] == 0
        assert page['lockdoctor_up{cluster="test"}'] == 1
        assert site.get("/api/v1/report?cluster=test").status == 200
        unnamed = site.get("/api/v1/report")
        assert (unnamed.status, "prod, test" in unnamed.text) == (404, True)


def test_hostile_names_stay_names(site: RunningSite) -> None:
    """No key and no prefix adds a line to the metrics, or a header to an answer."""
    lock = a_lock(EVIL, holder=a_key(EVIL + b"/1"))
    site.show(replace(a_report(a_lock_report(lock, prefix=EVIL)), prefixes=(EVIL,)))

    answer = site.get("/metrics")
    assert [name for name in samples(answer.text) if name.startswith("lockdoctor_up")] == [
        'lockdoctor_up{cluster="prod"}'
    ]
    assert "X-Evil" not in site.get("/api/v1/report?cluster=%0d%0aX-Evil:%201").headers


def test_it_ends_while_clients_are_connected() -> None:
    """It waits for none of them, and for an engine and an answer less than 2 s, side by side."""
    assert max(GRACE_S, END_S) < 2
    with RunningSite() as site, closing(HTTPConnection(site.url.removeprefix("http://"))) as idle:
        idle.request("GET", "/-/healthy")
        idle.getresponse().read()
        events = Request(site.url + "/api/v1/events", headers={"Accept": "text/event-stream"})  # noqa: S310  # our own server
        with urlopen(events) as stream:  # noqa: S310  # as above
            assert stream.readline()
            site.stop()
            stream.read()


def test_an_answer_is_sent_at_once() -> None:
    """Its body does not wait until the client has confirmed the headers, which takes 40 ms."""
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
        ("/locks/%zz%00%ff", "GET", 404),
        ("/locks/" + 30_000 * "a", "GET", 404),
        ("/?cluster=%00", "GET", 404),
    ],
)
def test_what_is_not_there(site: RunningSite, path: str, method: str, status: int) -> None:
    """A short answer, whatever is asked."""
    site.show(everything())

    answer = site.get(path, method=method)

    assert (answer.status, len(answer.text) < 200) == (status, True)
