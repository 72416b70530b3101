"""The web UI and its live updates, in a browser."""

import time
from collections.abc import Callable, Iterator
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from lockdoctor.commands.serve.board import MAX_EVENTS
from lockdoctor.commands.serve.hold_bars import LockHistory
from lockdoctor.core.analysis.live_events import EndedFinding
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import PriorFinding
from tests.support.browser import Browser
from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import a_healthy_lock, a_leak, everything
from tests.support.factories.reports import NOON, a_key, a_lock, a_lock_report, a_report
from tests.support.factories.shared_cluster import a_shared_cluster
from tests.support.scan.cycles import scan_cycle
from tests.support.serve.site import RunningSite

ORDERS = b"/my-lock/orders"
EVIL = b'/\xff\x00</h1><script>alert(1)</script>"><img src=x onerror=alert(1)>?a=1#b/../%2f'
SHARDS = [b"/names/shard-%d" % number for number in (1, 2, 3)]
WITHIN_S = 100.0
OLD_S = 26.0
"""Just over the age at which a report is stale."""


@pytest.fixture
def site() -> Iterator[RunningSite]:
    with RunningSite() as started:
        yield started


@pytest.fixture(autouse=True)
def fast_page_clock(browser: Browser) -> Iterator[None]:
    """Run the page's timers faster, so that no test waits for real pauses and timeouts."""
    source = """{
      const speed = 10, now = performance.now.bind(performance);
      const [later, timeout] = [setTimeout, AbortSignal.timeout.bind(AbortSignal)];
      performance.now = () => speed * now();
      window.setTimeout = (action, ms) => later(action, ms / speed);
      AbortSignal.timeout = (ms) => timeout(ms / speed);
    }"""
    script = browser.call("Page.addScriptToEvaluateOnNewDocument", source=source)
    browser.call("Emulation.setFocusEmulationEnabled", enabled=True)
    yield
    browser.call("Page.removeScriptToEvaluateOnNewDocument", **script)


def open_live(browser: Browser, url: str) -> None:
    """Open a page, and record each state of its indicator in `states`, however briefly it shows."""
    browser.open(url)
    wait_until(lambda: bool(browser.js("live.textContent")))
    browser.js(
        "var states = [live.textContent]; new MutationObserver(() => states.push(live.textContent))"
        ".observe(live, {childList: true})"
    )


def wait_for_state(browser: Browser, state: str) -> None:
    wait_until(lambda: browser.js(f"states.some(state => state.startsWith('{state}'))"))


def wait_for_text(browser: Browser, text: str) -> None:
    wait_until(lambda: text in browser.js("document.querySelector('main').textContent"))


def command_for(name: str) -> str:
    """Return an expression for the first `revoke` command of a lock, with its button."""
    commands = "[...document.querySelectorAll('.command')]"
    return f"{commands}.find(command => command.textContent.includes('revoke {name}'))"


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.parametrize("width", [375, 1600])
def test_pages_fit_viewport_and_load_nothing_external(
    width: int, browser: Browser, site: RunningSite
) -> None:
    site.show(everything(), an_event(lock=ORDERS), an_event(lock=b"/" + 200 * b"x"))
    for path in ("/", f"/locks/?name={quote(ORDERS, safe='')}"):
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


def test_change_of_status_shows_at_once_and_keeps_the_selection(
    browser: Browser, site: RunningSite
) -> None:
    site.show(a_shared_cluster(has_leaks=False))
    browser.open(site.url + "/")
    wait_until(lambda: bool(browser.js("document.getElementById('live').textContent")))
    browser.js("getSelection().selectAllChildren(document.querySelector('td.lock'))")

    site.show(a_shared_cluster(has_leaks=True))
    wait_until(lambda: browser.js("document.querySelector('strong').innerText") == "CRITICAL")

    assert browser.js("getSelection().toString()").strip() == "/locks/scheduler"


def test_focused_copy_button_copies_its_own_command_after_an_update(browser, site) -> None:
    cycle = scan_cycle(SHARDS)
    site.show(cycle)
    open_live(browser, site.url + "/")
    browser.js("document.querySelectorAll('details').forEach(details => details.open = true)")
    browser.js("navigator.clipboard.writeText = async (text) => { window.copied = text }")
    command = browser.js(f"{command_for('--prefix')}.firstChild.textContent")
    browser.js(f"{command_for('--prefix')}.querySelector('button').focus()")

    site.show(cycle, an_event(lock=b"/new"))
    wait_for_text(browser, "/new")
    browser.press("Enter", 13, "\r")

    assert browser.js("copied") == command


@pytest.mark.parametrize("later", [SHARDS[::-1], SHARDS[1:], SHARDS[:1]])
def test_focus_and_link_follow_a_finding_while_others_come_and_go(browser, site, later) -> None:
    site.show(a_report(*map(a_leak, SHARDS[:2])))
    open_live(browser, site.url + "/")
    browser.js("document.querySelectorAll('details').forEach(details => details.open = true)")
    link = browser.js("document.querySelectorAll('.health a')[1].hash")
    browser.js(f"{command_for('/names/shard-2')}.querySelector('button').focus()")

    site.show(a_report(*map(a_leak, later)), an_event(lock=b"/new"))
    wait_for_text(browser, "/new")

    expected = "/names/shard-2" if SHARDS[1] in later else None
    focused = "document.activeElement.closest('article')?.querySelector('h3').textContent"
    assert browser.js(focused) == expected
    assert browser.js(f"document.querySelector('{link} h3')?.textContent") == expected
    assert browser.js("document.querySelectorAll('article h3').length") == len(later)


@pytest.mark.parametrize("is_freed", [True, False])
def test_clicked_command_pauses_the_page_which_says_so_and_resumes(browser, site, is_freed) -> None:
    site.show(a_report(*map(a_leak, SHARDS)))
    open_live(browser, site.url + "/")
    browser.js("document.querySelectorAll('details').forEach(details => details.open = true)")

    def is_paused_by_a_click() -> bool:
        """Select the command anew each time: on a busy machine, a pause can end before a poll."""
        browser.js("getSelection().removeAllRanges()")
        browser.click(f"{command_for('/names/shard-2')}.firstChild")
        return bool(browser.js("live.textContent").startswith("Paused"))

    wait_until(is_paused_by_a_click)
    command = browser.js("getSelection().toString()")
    assert "revoke /names/shard-2" in command

    site.show(a_report(*map(a_leak, SHARDS[2 if is_freed else 1 :])), an_event(lock=b"/new"))
    wait_for_text(browser, "/new")

    assert browser.js("getSelection().toString()") == ("" if is_freed else command)


def test_hung_server_is_indicated_within_30s_until_it_answers_again(browser, site) -> None:
    site.show(everything())
    open_live(browser, site.url + "/")
    browser.js("scrollTo(0, document.body.scrollHeight)")

    with site.hanging():
        wait_for_state(browser, "Disconnected")
        assert browser.js("live.getBoundingClientRect().top") > 0
        browser.js("states.length = 0")
    site.show(everything(), last_success_at=NOON + 1)

    wait_for_state(browser, "Live")
    assert browser.js("POLL_MS + TIMEOUT_MS") < 30_000


def test_title_says_when_the_page_is_not_live(browser, site) -> None:
    site.show(a_report(a_healthy_lock()))
    open_live(browser, site.url + "/")
    title = browser.js("document.title")

    with site.hanging():
        wait_for_state(browser, "Disconnected")
        assert browser.js("document.title") == f"DISCONNECTED, was {title}"
        site.clock.at += OLD_S
        browser.js("states.length = 0")
    wait_for_state(browser, "Stale")
    assert browser.js("document.title") == f"STALE, was {title}"
    browser.js("states.length = 0")
    site.show(a_report(a_healthy_lock()), last_success_at=site.clock.at)

    wait_for_state(browser, "Live")
    assert browser.js("document.title") == title


def test_page_is_stale_while_the_server_answers_without_scanning(browser, site) -> None:
    site.show(everything())
    open_live(browser, site.url + "/")
    assert browser.js("states") == ["Live"]

    site.clock.at += OLD_S
    wait_for_state(browser, "Stale")
    browser.js("states.length = 0")
    site.show(everything(), last_success_at=site.clock.at)

    wait_for_state(browser, "Live")


@pytest.mark.parametrize("path", ["/", "/locks/?name=/my-lock/fine", "/gone"])
def test_page_that_opens_on_an_old_report_is_never_live(browser, site, path) -> None:
    site.show(a_report(a_healthy_lock()))
    site.get(path)  # the server caches the page while its report is new
    site.clock.at += OLD_S

    open_live(browser, site.url + path)
    wait_until(lambda: browser.js("performance.getEntriesByType('resource').length") > 5)

    assert {state.split(":")[0] for state in browser.js("states")} == {"Stale"}


def filter_locks(browser: Browser, site: RunningSite, text: str) -> None:
    site.show(a_shared_cluster(has_leaks=True))
    open_live(browser, site.url + "/")
    browser.js("document.getElementById('filter').focus()")
    browser.call("Input.insertText", text=text)


def read_filter(browser: Browser) -> list[object]:
    """Return the filter's text, and how many families of locks are shown."""
    shown = "document.querySelectorAll('.locks tbody:not([hidden])').length"
    return list(browser.js(f"[document.getElementById('filter').value, {shown}]"))


@pytest.mark.parametrize("fragment", ["", "#findings"])
def test_filter_stays_and_applies_after_the_back_button(browser, site, fragment) -> None:
    filter_locks(browser, site, "/aa")
    if fragment:
        browser.js(f"location.hash = '{fragment}'")
        wait_until(lambda: browser.js("history.state") is not None)
    browser.js("addEventListener('unload', () => {})")  # or the page would be kept in memory
    browser.open(site.url + "/-/healthy")

    entries = browser.call("Page.getNavigationHistory")["entries"]
    entry = [entry for entry in entries if entry["url"] == f"{site.url}/{fragment}"][-1]
    browser.call("Page.navigateToHistoryEntry", entryId=entry["id"])
    wait_until(lambda: bool(browser.js("window.live?.textContent")))

    assert read_filter(browser) == ["/aa", 1]
    open_live(browser, site.url + "/?cluster=prod")
    assert read_filter(browser)[0] == ""


@pytest.mark.parametrize("is_reloaded", [False, True], ids=["typed", "after F5"])
def test_filtered_list_keeps_its_scroll_position_when_a_row_is_added(
    browser, site, is_reloaded
) -> None:
    names = [b"/orders/%d" % number for number in range(1000, 1300)]
    site.show(a_report(*map(a_healthy_lock, names)))
    open_live(browser, site.url + "/")
    browser.js("document.getElementById('filter').focus()")
    browser.call("Input.insertText", text="/orders/11")
    if is_reloaded:
        browser.js("window.isOld = true")
        browser.call("Page.reload")
        wait_until(lambda: browser.js("!window.isOld && Boolean(window.live?.textContent)"))
    browser.js("scrollTo(0, 1200)")
    top_row = "document.elementFromPoint(800, 500).closest('tr').cells[0].textContent"
    before = browser.js(top_row)

    site.show(a_report(*map(a_healthy_lock, [*names, b"/orders/1"])))
    wait_for_text(browser, "301 ")

    assert (browser.js("scrollY"), browser.js(top_row)) == (1200, before)


def test_filter_stays_and_applies_when_the_last_lock_goes_and_returns(browser, site) -> None:
    filter_locks(browser, site, "/aa")

    site.show(a_report())
    wait_until(lambda: browser.js("!document.getElementById('filter')"))
    site.show(a_shared_cluster(has_leaks=True))
    wait_until(lambda: browser.js("!!document.getElementById('filter')"))

    assert read_filter(browser) == ["/aa", 1]


def test_back_button_does_not_show_a_stored_page_as_live(browser, site) -> None:
    site.show(everything())
    open_live(browser, site.url + "/")
    browser.js("addEventListener('unload', () => {})")  # or the page would be kept in memory
    browser.open(site.url + "/-/healthy")
    site.clock.at += OLD_S

    entries = browser.call("Page.getNavigationHistory")["entries"]
    entry = [entry for entry in entries if entry["url"] == site.url + "/"][-1]
    browser.call("Page.navigateToHistoryEntry", entryId=entry["id"])
    wait_until(lambda: bool(browser.js("window.live?.textContent")))

    assert float(browser.js("document.documentElement.dataset.servedAt")) == site.clock.at


def test_ok_is_green_only_while_the_report_is_new(browser, site) -> None:
    color = "getComputedStyle(document.querySelector('.health')).backgroundColor"
    site.show(a_report(a_healthy_lock()))
    open_live(browser, site.url + "/")
    green = browser.js(color)

    site.clock.at += OLD_S
    open_live(browser, site.url + "/")

    assert browser.js("document.querySelector('.health strong').textContent") == "OK"
    assert browser.js(color) != green


def test_page_is_not_stale_before_the_first_report(browser, site) -> None:
    open_live(browser, site.url + "/")

    assert browser.js("states") == ["Live"]


def test_page_of_all_clusters_is_as_old_as_its_oldest_report(browser) -> None:
    with RunningSite(["prod", "test"]) as site:
        site.show(a_report())
        site.show(a_report(), cluster="test", last_success_at=NOON - OLD_S)

        open_live(browser, site.url + "/?cluster=prod")
        assert browser.js("states") == ["Live"]
        open_live(browser, site.url + "/")
        assert browser.js("states[0]").startswith("Stale")
        browser.open("about:blank")


def test_page_is_stale_after_a_laptop_wakes_although_no_request_has_failed(browser, site) -> None:
    site.show(everything())
    open_live(browser, site.url + "/")
    browser.js("var isHung = false; window.fetch = () => new Promise(() => (isHung = true))")
    wait_until(lambda: browser.js("isHung"))

    browser.js(f"var wokeAt = Date.now() + {1000 * OLD_S}; Date.now = () => wokeAt")

    wait_for_state(browser, "Stale")


def test_page_of_a_lock_that_is_gone_says_so_and_links_back(browser, site) -> None:
    site.show(a_report(a_leak(ORDERS)))
    open_live(browser, f"{site.url}/locks/?name={quote(ORDERS)}")

    site.show(a_report())
    wait_for_text(browser, "No such lock: /my-lock/orders")

    assert browser.js("document.querySelectorAll('.command').length") == 0


@pytest.mark.parametrize("path", ["/locks/?name=/gone", "/?cluster=gone", "/a/b/c"])
def test_unknown_url_is_a_page_with_a_link_back(browser, site, path) -> None:
    site.show(a_report())

    browser.open(site.url + path)

    assert site.get(path, Accept="text/html").status == 404
    assert browser.js("document.querySelector('main a').href") == site.url + "/"
    assert browser.js("document.styleSheets[0].cssRules.length") > 0


@pytest.mark.parametrize(("others", "says"), [(MAX_EVENTS, "dropped"), (1, "None since")])
def test_lock_without_events_says_whether_older_ones_were_dropped(browser, site, others, says):
    site.show(a_report(a_leak(ORDERS)), an_event(lock=b"/busy"))
    site.show(a_report(a_leak(ORDERS)), *others * [an_event(lock=b"/busy")])

    browser.open(f"{site.url}/locks/?name={quote(ORDERS)}")

    assert says in browser.js("document.querySelector('footer').previousSibling.innerText")


def test_freed_leak_gets_a_row_with_the_length_that_the_server_saw(browser, site) -> None:
    leak = a_leak(ORDERS)
    lock, hold = leak.lock.id, leak.lock.holder.hold
    finding = PriorFinding(kind=leak.verdict.kind, lock=lock, hold=hold, since_at=NOON, runs=1)
    by_revoke = PastHold(
        lock=lock,
        hold=hold,
        ending=Ending.FORCE_RELEASED,
        ended_at=NOON,
        at_least_s=6.0,
        at_most_s=None,
    )
    watched = replace(
        by_revoke, ending=Ending.RELEASED, at_least_s=71.0, at_most_s=73.0, watch_revision=9
    )
    site.show(a_report(leak))
    open_live(browser, site.url + "/")

    site.history = LockHistory(ended=[by_revoke])
    site.show(a_report(), ended=(EndedFinding(finding, NOON, watched),))
    wait_for_text(browser, "Findings that ended")

    cells = browser.js(
        "[...document.querySelectorAll('td.held, td.ending')].map(td => td.innerText)"
    )
    assert cells == ["72s", Ending.FORCE_RELEASED.value]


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
