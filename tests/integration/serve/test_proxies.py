"""The web UI behind real reverse proxies, using the documented configuration files."""

import re
import time
from collections.abc import Iterator
from html import unescape
from pathlib import Path
from urllib.parse import urljoin

import pytest

from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_report
from tests.support.serve.proxies import COMMANDS, Proxy, run_proxy
from tests.support.serve.site import RunningSite

HOST = "locks.example.org", "/"
BELOW_A_PATH = "ops.example.org", "/etcd-locks/"
PLACES = pytest.mark.parametrize("place", [HOST, BELOW_A_PATH], ids=["host", "path"])


@pytest.fixture(scope="module")
def site() -> Iterator[RunningSite]:
    """A server started with the documented public URLs."""
    with RunningSite(
        public_urls=[f"https://{host}{path}" for host, path in (HOST, BELOW_A_PATH)]
    ) as site:
        site.show(everything())
        yield site


@pytest.fixture(scope="module", params=list(COMMANDS))
def proxy(
    request: pytest.FixtureRequest, site: RunningSite, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Proxy]:
    """Each proxy, running with its documented configuration."""
    directory = tmp_path_factory.mktemp("proxy")
    with run_proxy(request.param, site.url.removeprefix("http://"), directory) as started:
        yield started


def follow(proxy: Proxy, host: str, start: str) -> None:
    """Fetch the index, its stylesheet and the first lock's page."""
    first = proxy.get(host, start)
    style = re.search(r'href="([^"]+\.css)"', first.text)
    link = re.search(r'href="(locks/[^"]+)"', first.text)
    assert first.status == 200
    assert style is not None
    assert link is not None
    lock_page = proxy.get(host, urljoin(start, unescape(link[1])))

    assert proxy.get(host, urljoin(start, style[1])).status == 200
    assert "<h1>/my-lock/" in lock_page.text


@PLACES
def test_stylesheet_and_lock_links_work_behind_the_proxy(
    proxy: Proxy, place: tuple[str, str]
) -> None:
    follow(proxy, *place)


@PLACES
def test_proxy_does_not_buffer_events(
    proxy: Proxy, place: tuple[str, str], site: RunningSite
) -> None:
    host, start = place
    connection = proxy.connect(host)
    connection.request("GET", f"{start}api/v1/events", headers={"Accept": "text/event-stream"})
    stream = connection.getresponse()
    assert stream.readline().startswith(b"retry: ")

    asked_at = time.monotonic()
    site.show(everything(), an_event(number=1))
    while not stream.readline().startswith(b"event: lock"):
        pass
    connection.close()

    assert time.monotonic() - asked_at < 10


def test_path_without_a_trailing_slash_redirects(proxy: Proxy) -> None:
    """The page's relative links need the slash."""
    host, start = BELOW_A_PATH
    answer = proxy.get(host, start.rstrip("/"))

    assert answer.status in {301, 308}
    assert urljoin(f"https://{host}{start[:-1]}", answer.location).endswith(start)


def test_links_work_when_nginx_rewrites_the_path(site: RunningSite, tmp_path: Path) -> None:
    """With a URI in proxy_pass, nginx strips its location and merges slashes in lock names."""
    server = site.url.removeprefix("http://")
    change = "proxy_pass http://127.0.0.1:9817;", "proxy_pass http://127.0.0.1:9817/;"
    with run_proxy("nginx.conf", server, tmp_path, lambda text: text.replace(*change)) as proxy:
        follow(proxy, *HOST)
        follow(proxy, *BELOW_A_PATH)


def test_unknown_host_gets_403_with_the_public_url_flag() -> None:
    with RunningSite() as site:
        site.show(a_report())
        refused = site.get("/", Host="Locks.example.org:8443")

    assert refused.status == 403
    assert "lockdoctor serve --public-url https://locks.example.org/\n" in refused.text
