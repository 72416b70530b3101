"""The web UI and its live updates, in a browser."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from tests.support.browser import Browser
from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import a_healthy_lock, everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.factories.shared_cluster import a_shared_cluster
from tests.support.serve.site import RunningSite

ORDERS = b"/my-lock/orders"
EVIL = b'/\xff\x00</h1><script>alert(1)</script>"><img src=x onerror=alert(1)>?a=1#b/../%2f'
WITHIN_S = 100.0


@pytest.fixture
def site() -> Iterator[RunningSite]:
    with RunningSite() as started:
        yield started


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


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
