"""The pages of the server, with and without a browser that runs their script."""

from __future__ import annotations

import time
from collections.abc import Callable
from html import unescape
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from lockdoctor.model.history_rows import Stored
from lockdoctor.serve.render import NO_HISTORY
from tests.support.browser import Browser
from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import a_healthy_lock, everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.factories.stored import a_cluster, a_stored_hold
from tests.support.serve.site import RunningSite

ORDERS = b"/my-lock/orders"
EVIL = b'/\xff\x00</h1><script>alert(1)</script>"><img src=x onerror=alert(1)>?a=1#b/../%2f'
WITHIN_S = 100.0

pytestmark = pytest.mark.timeout(300)  # a browser starts slowly on a busy machine


def wait_until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_the_pages_are_whole_without_a_script(site: RunningSite) -> None:
    """The answer, the findings, a link to each lock, events; and on its page, earlier holds."""
    assert site.get("/").status == 200
    site.stored = Stored(holds=(a_stored_hold(cluster_id=everything().cluster.cluster_id),))
    site.show(everything(), an_event(lock=ORDERS))

    page = unescape(site.get("/").text)
    assert page.index("<table") < page.index("is likely leaked") < page.index("Events")
    link = f"locks/?name={quote(ORDERS, safe='')}"
    assert f'href="{link}"' in page

    of_lock = site.get(f"/{link}").text
    assert site.get(f"/locks/{quote(ORDERS, safe='')}").text == of_lock  # a bookmark of before
    assert 'class="chart"' in of_lock
    assert "Holds in the history" in of_lock
    assert of_lock.count("<time>") == 1


def test_only_pages_turn_on_sampling_every_second(site):
    """Prometheus and API clients poll all day, and draw no chart."""
    site.show(everything())
    site.get("/metrics")
    site.get("/api/v1/report")
    assert not site.audience.is_present()

    site.get("/")

    assert site.audience.is_present()


def test_a_name_that_no_lock_has(site: RunningSite) -> None:
    """It is not there, in either form."""
    site.show(a_report())

    assert site.get("/locks/x").status == 404
    assert site.get("/api/v1/locks/x").text == '{"error":"No such lock: x"}'


@pytest.mark.foresees_failures
def test_why_etcd_cannot_be_read(site: RunningSite) -> None:
    """It is on the page, above the last state."""
    site.show(everything())
    assert "alert" not in site.get("/").text
    site.show(everything(), error="Cannot reach etcd.")

    page = site.get("/").text
    assert page.index("Cannot reach etcd.") < page.index("<h1>")


@pytest.mark.parametrize("width", [375, 1600])
def test_the_pages_fit_a_phone_and_a_wide_screen(
    width: int, browser: Browser, site: RunningSite
) -> None:
    """Nothing is cut off."""
    site.show(everything(), an_event(lock=ORDERS), an_event(lock=b"/" + 200 * b"x"))
    for path in ("/", f"/locks/{quote(ORDERS, safe='')}"):
        browser.open(site.url + path, width)

        assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
        assert all(request.startswith(site.url) for request in browser.requests)


def test_the_page_follows_etcd(browser: Browser, site: RunningSite) -> None:
    """It changes by itself; what is open stays open, and the keyboard keeps its place."""
    site.show(everything())
    browser.open(site.url + "/")
    wait_until(lambda: bool(browser.js("document.getElementById('live').textContent")))
    browser.js("document.querySelector('article details').open = true")
    browser.js("document.querySelector('td a').focus()")

    site.show(everything(), an_event(lock=b"/new"))
    wait_until(lambda: "/new" in browser.js("document.querySelector('main').innerText"))

    assert browser.js("document.querySelectorAll('article details[open]').length") == 1
    assert browser.js("document.activeElement.matches('td a')")


def test_a_name_is_text_and_its_link_leads_to_it(browser: Browser, site: RunningSite) -> None:
    """Whatever bytes a key has."""
    site.show(
        a_report(a_lock_report(a_lock(EVIL, holder=a_key(EVIL + b"/1")))), an_event(lock=EVIL)
    )

    browser.open(site.url + "/")
    assert browser.js("document.querySelectorAll('main script, img').length") == 0
    browser.open(browser.js("document.querySelector('td a').href"))

    assert browser.js("document.querySelectorAll('main script, img').length") == 0
    assert "<script>" in browser.js("document.querySelector('h1').innerText")
    assert browser.js("document.querySelectorAll('article').length") == 1


@pytest.mark.foresees_failures
def test_the_first_page_has_all_clusters() -> None:
    """Those that it watches as they are now, the others by the history, the worst first."""
    elsewhere = a_cluster(cluster_id=7, endpoint="etcd-7:2379")
    with RunningSite(["prod", "test", "dead"]) as site:
        site.show(everything())
        site.show(a_report(), cluster="test")
        site.show(None, cluster="dead", error="Cannot reach etcd.")
        page = site.get("/").text
        assert "dead: Cannot reach etcd." in page
        assert "3 clusters: 1 with findings, 1 not scanned" in page
        assert page.index(">WARNING<") < page.index(">OK<")
        assert NO_HISTORY in page

        site.stored_fleet = (elsewhere,)
        site.show(a_report(), cluster="test")
        page = site.get("/").text
        assert NO_HISTORY not in page
        assert "<span>etcd-7:2379</span>" in page
        assert f'href="locks/?name={quote(ORDERS, safe="")}&amp;cluster=prod"' in page


def test_several_clusters(browser: Browser) -> None:
    """Links lead from one to the other, and stay in the cluster."""
    with RunningSite(["prod", "test & co"]) as site:
        site.show(everything())
        site.show(replace(everything(), lock_groups=(a_healthy_lock(),)), cluster="test & co")
        browser.open(site.url + "/")
        assert browser.js("document.querySelectorAll('main tbody tr').length") > 1
        browser.open(browser.js("document.querySelectorAll('nav a')[2].href"))
        assert browser.js("document.querySelector('nav [aria-current]').innerText") == "test & co"
        browser.open(browser.js("document.querySelector('td a').href"))

        assert browser.js("document.querySelector('h1').innerText") == "/my-lock/fine"
        browser.open("about:blank")
