"""The web UI, with and without JavaScript."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from html import unescape
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from lockdoctor.check.health import Health
from lockdoctor.locks.locks import Hold
from lockdoctor.serve.previous_holds import LockHistory
from lockdoctor.serve.render import NO_HISTORY
from tests.support.browser import Browser
from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import a_healthy_lock, everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.factories.shared_cluster import a_shared_cluster
from tests.support.factories.stored import a_cluster, a_stored_hold
from tests.support.serve.site import RunningSite

ORDERS = b"/my-lock/orders"
EVIL = b'/\xff\x00</h1><script>alert(1)</script>"><img src=x onerror=alert(1)>?a=1#b/../%2f'
WITHIN_S = 100.0

pytestmark = pytest.mark.timeout(300)  # a browser starts slowly on a busy machine


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_pages_are_complete_without_javascript(site: RunningSite) -> None:
    assert site.get("/").status == 200
    site.history = LockHistory(seen=[a_stored_hold(hold=Hold(ORDERS + b"/1", 1))])
    site.show(everything(), an_event(lock=ORDERS))

    page = unescape(site.get("/").text)
    assert page.index("<table") < page.index("is likely leaked") < page.index("Recent events")
    link = f"locks/?name={quote(ORDERS, safe='')}"
    assert f'href="{link}"' in page

    lock_page = site.get(f"/{link}").text
    assert site.get(f"/locks/{quote(ORDERS, safe='')}").text == lock_page  # the old URL form
    assert 'class="chart"' in lock_page
    assert "Previous holds" in lock_page
    assert lock_page.count("<time>") == 1


def test_only_html_requests_enable_per_second_sampling(site):
    """Prometheus and API clients poll all day, and draw no chart."""
    site.show(everything())
    site.get("/metrics")
    site.get("/api/v1/report")
    assert not site.audience.has_viewers()

    site.get("/")

    assert site.audience.has_viewers()


def test_unknown_lock_is_not_found_in_ui_and_api(site: RunningSite) -> None:
    site.show(a_report())

    assert site.get("/locks/x").status == 404
    assert site.get("/api/v1/locks/x").text == '{"error":"No such lock: x"}'


@pytest.mark.foresees_failures
def test_etcd_error_is_shown_above_last_report(site: RunningSite) -> None:
    site.show(everything())
    assert "Cannot reach" not in site.get("/").text
    site.show(everything(), error="Cannot reach etcd.")

    page = site.get("/").text
    assert page.index("Cannot reach etcd.") < page.index("<h1>")


@pytest.mark.foresees_failures
@pytest.mark.parametrize(
    ("report", "error", "status"),
    [
        (None, None, Health.UNKNOWN),
        (None, "Cannot reach etcd.", Health.UNKNOWN),
        (a_shared_cluster(has_leaks=False), None, Health.OK),
        (a_shared_cluster(has_leaks=False), "Cannot reach etcd.", Health.UNKNOWN),
        (a_shared_cluster(has_leaks=True), "Cannot reach etcd.", Health.CRITICAL),
        (everything(), None, Health.WARNING),
    ],
)
def test_banner_has_the_status_of_the_metrics(site: RunningSite, report, error, status) -> None:
    site.show(report, error=error)

    assert re.findall("<strong>(.*?)<", site.get("/").text) == [status.name]
    assert f'lockdoctor_status{{cluster="prod"}} {status.value}' in site.get("/metrics").text


@pytest.mark.parametrize(("name", "shown"), [("a:1,b:2,c:3", "a:1 +2"), ("eu,us", "eu,us")])
def test_cluster_without_a_name_goes_by_its_first_endpoint(name: str, shown: str) -> None:
    with RunningSite([name]) as site:
        site.show(a_report(), cluster=name)

        assert f"<h1>{shown}</h1>" in site.get("/").text


@pytest.mark.parametrize("width", [375, 1600])
def test_pages_fit_viewport_and_load_nothing_external(
    width: int, browser: Browser, site: RunningSite
) -> None:
    site.show(everything(), an_event(lock=ORDERS), an_event(lock=b"/" + 200 * b"x"))
    for path in ("/", f"/locks/{quote(ORDERS, safe='')}"):
        browser.open(site.url + path, width)

        assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
        assert all(request.startswith(site.url) for request in browser.requests)


def test_live_update_keeps_open_details_and_focus(browser: Browser, site: RunningSite) -> None:
    site.show(everything())
    browser.open(site.url + "/")
    wait_until(lambda: bool(browser.js("document.getElementById('live').textContent")))
    browser.js("document.querySelector('article details').open = true")
    browser.js("document.querySelector('td a').focus()")

    site.show(everything(), an_event(lock=b"/new"))
    wait_until(lambda: "/new" in browser.js("document.querySelector('main').textContent"))

    assert browser.js("document.querySelectorAll('article details[open]').length") == 1
    assert browser.js("document.activeElement.matches('td a')")


def test_live_update_keeps_the_filter_and_open_families_until_the_server_is_gone(
    browser: Browser, site: RunningSite
) -> None:
    site.show(a_shared_cluster(has_leaks=False))
    browser.open(site.url + "/")
    wait_until(lambda: bool(browser.js("document.getElementById('live').textContent")))
    browser.js("document.querySelector('.locks summary').click()")
    browser.js("document.getElementById('filter').focus()")
    browser.call("Input.insertText", text="/aa")

    site.show(a_shared_cluster(has_leaks=True))
    wait_until(lambda: browser.js("document.title").startswith("CRITICAL"))

    assert browser.js("document.activeElement.value") == "/aa"
    assert (
        browser.js("[...document.querySelectorAll('td.lock')].filter(c => c.offsetWidth).length")
        == 4
    )
    color = "getComputedStyle(document.querySelector('.health')).backgroundColor"
    connected = browser.js(color)
    site.stop()
    wait_until(lambda: browser.js(color) != connected)


def test_selected_text_delays_the_update_but_not_the_banner(
    browser: Browser, site: RunningSite
) -> None:
    site.show(a_shared_cluster(has_leaks=False))
    browser.open(site.url + "/")
    wait_until(lambda: bool(browser.js("document.getElementById('live').textContent")))
    browser.js("getSelection().selectAllChildren(document.querySelector('td.lock'))")

    site.show(a_shared_cluster(has_leaks=True))
    wait_until(lambda: browser.js("document.querySelector('strong').innerText") == "CRITICAL")

    assert browser.js("getSelection().toString()").strip() == "/locks/scheduler"


def test_hostile_lock_name_is_escaped_and_its_link_works(
    browser: Browser, site: RunningSite
) -> None:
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
def test_overview_lists_monitored_and_stored_clusters_worst_first() -> None:
    elsewhere = a_cluster(cluster_id=7, endpoint="etcd-7:2379")
    with RunningSite(["prod", "test", "dead"]) as site:
        site.show(everything())
        site.show(a_report(), cluster="test")
        site.show(None, cluster="dead", error="Cannot reach etcd.")
        page = site.get("/").text
        assert "dead: Cannot reach etcd." in page
        assert "3 clusters: 1 with findings, 1 not scanned" in page
        assert re.findall("<strong>(.*?)<", page) == ["UNKNOWN"]
        assert page.index("dead</a> UNKNOWN") < page.index("prod</a> WARNING")
        assert page.rindex(">WARNING<") < page.rindex(">OK<")
        assert NO_HISTORY in page

        site.show(a_report(), cluster="test", error="Cannot reach etcd.")
        assert ">OK<" not in site.get("/").text

        site.stored_fleet = (elsewhere,)
        site.show(a_report(), cluster="test")
        page = site.get("/").text
        assert NO_HISTORY not in page
        assert "<span>etcd-7:2379</span>" in page
        assert f'href="locks/?name={quote(ORDERS, safe="")}&amp;cluster=prod"' in page


def test_lock_links_stay_within_selected_cluster(browser: Browser) -> None:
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
