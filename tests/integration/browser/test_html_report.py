"""The HTML report, as a browser renders it."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.leases import hex_id
from lockdoctor.output.html.locks import MAX_MEMBERS, OPEN_FAMILIES
from lockdoctor.output.messages.finding_steps import finding_steps
from tests.support.browser import Browser
from tests.support.factories.report_examples import (
    a_leak,
    everything,
)
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
)
from tests.support.factories.shared_cluster import a_shared_cluster
from tests.support.output.html_page import COMMAND, write_page
from tests.support.scan.cycles import scan_cycle

EVIL = b"/</h3><script>alert(1)</script><img src=x onerror=alert(1)>\" onclick='x' {{7*7}} &lt;"
COLORS = "getComputedStyle(document.body).backgroundColor"


@pytest.mark.parametrize("width", [375, 1600])
def test_page_fits_the_viewport_and_loads_nothing_else(
    width: int, browser: Browser, tmp_path: Path
) -> None:
    page = write_page(tmp_path, everything())

    browser.open(page, width)

    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
    assert browser.requests == [page.as_uri()]


def test_status_comes_before_table_and_findings_and_evidence_is_collapsed(
    browser: Browser, tmp_path: Path
) -> None:
    browser.open(write_page(tmp_path, everything()))

    text = browser.js("document.body.innerText")
    assert browser.js("document.title") == "lockdoctor: /my-lock/"
    assert text.index("WARNING") < text.index("STATUS") < text.index("will not expire")
    assert all(part in text for part in ("2026-01-01 12:00:45 UTC", "cdf818194e3a8c32", COMMAND))
    assert browser.js("document.querySelector('article h3').innerText") == "/my-lock/orders"
    assert browser.js("document.querySelectorAll('article svg polyline').length") > 0
    assert browser.js("document.querySelectorAll('details li').length") > 0
    assert browser.js("document.querySelectorAll('details[open]').length") == 0


VISIBLE_ROWS = (
    "[...document.querySelectorAll('.locks tbody tr')].filter(row => row.checkVisibility())"
    ".map(row => row.cells[0].innerText.trim())"
)


def type_filter(browser: Browser, text: str) -> list[str]:
    """Replace the text of the filter, and return the names in the rows that stay visible."""
    browser.js("document.getElementById('filter').select()")
    browser.call("Input.insertText", text=text)
    return list(browser.js(VISIBLE_ROWS))


@pytest.mark.parametrize("width", [375, 1600])
def test_two_leaks_among_40_families_are_named_on_the_first_screen(width, browser, tmp_path):
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=True)), width, 800)

    assert browser.js("document.querySelector('main').firstChild.className") == "health critical"
    assert browser.js("[...document.querySelectorAll('.health code')].map(n => n.innerText)") == [
        "/locks/reserve",
        "/locks/orders/777001",
    ]
    assert browser.js("document.querySelector('.locks td').getBoundingClientRect().bottom") < 500
    assert browser.js("document.querySelector('article').getBoundingClientRect().top") < 1200
    assert browser.js("document.querySelectorAll('svg.chart').length") == 2
    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
    rows = browser.js(VISIBLE_ROWS)
    assert rows[:3] == ["/locks/reserve", "/locks/orders/777001", "/locks/scheduler"]
    assert len(rows) == OPEN_FAMILIES
    assert "41+ gave up" in browser.js("document.querySelector('td.waiters').innerText")


def test_folded_rows_show_on_request_and_to_the_filter(browser, tmp_path):
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=True)))
    toggle = "document.querySelector('.all-rows summary')"
    assert browser.js(f"{toggle}.innerText").endswith("more locks, none with a finding")

    browser.js(f"{toggle}.click()")
    rows = browser.js(VISIBLE_ROWS)
    browser.js(f"{toggle}.click()")

    assert len(rows) == 3 + 40
    assert rows[-1] in type_filter(browser, rows[-1])


def test_banner_links_to_each_finding_whose_command_names_only_its_lock(browser, tmp_path):
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=True)))

    browser.js("document.querySelectorAll('.health a')[1].click()")

    assert browser.js("document.querySelector(':target h3').innerText") == "/locks/orders/777001"
    shown = browser.js("[...document.querySelectorAll(':target pre')].map(pre => pre.innerText)")
    assert shown == ["lockdoctor revoke /locks/orders/777001"]


@pytest.mark.parametrize("width", [375, 1600])
def test_healthy_cluster_with_a_young_suspect_has_no_alarm_color_or_chart(width, browser, tmp_path):
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=False)), width, 800)

    assert browser.js("document.querySelector('.health strong').innerText") == "OK"
    assert browser.js("document.querySelectorAll('.warning, .critical, svg.chart').length") == 0
    assert browser.js("document.querySelector('td.state small').innerText") == "warns in 52m"
    assert browser.js("document.querySelector('td.usual:not(.none)').innerText") == "12s"
    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0


def test_family_opens_to_its_locks_even_without_scripts(browser, tmp_path):
    browser.call("Emulation.setScriptExecutionDisabled", value=True)
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=True)))
    browser.call("Emulation.setScriptExecutionDisabled", value=False)

    browser.js("document.querySelector('.locks summary').click()")

    assert browser.js(VISIBLE_ROWS)[3:7] == [
        "/locks/aa/* (3)",
        *(f"/locks/aa/{number}" for number in range(3)),
    ]
    assert not browser.js(
        "[...document.querySelectorAll('input, button')].some(e => e.offsetWidth)"
    )


def test_filter_finds_locks_by_name_status_or_lease_inside_closed_families(browser, tmp_path):
    browser.open(write_page(tmp_path, a_shared_cluster(has_leaks=True)))

    assert type_filter(browser, "ab/2") == ["/locks/ab/* (3)", "/locks/ab/2"]
    assert type_filter(browser, "LEAKED orders") == ["/locks/orders/777001"]
    assert type_filter(browser, hex_id(0xA0101)) == ["/locks/ab/* (3)", "/locks/ab/1"]
    assert not browser.js("document.getElementById('no-match').checkVisibility()")
    assert type_filter(browser, "nothing-like-it") == []
    assert browser.js("document.getElementById('no-match').checkVisibility()")


@pytest.mark.parametrize("omitted", [0, 100])
def test_filter_says_how_many_locks_it_did_not_search(omitted, browser, tmp_path):
    names = [b"/my-lock/%04d" % number for number in range(MAX_MEMBERS + omitted)]
    locks = (a_lock_report(a_lock(name, holder=a_key(lock=name))) for name in names)
    browser.open(write_page(tmp_path, a_report(*locks)))
    remark = "does not search the 100 locks"
    assert remark not in browser.js("document.body.innerText")

    assert type_filter(browser, "0599") == []

    assert (remark in browser.js("document.body.innerText")) == bool(omitted)


BUTTONS_ARE_ON_TOP = """[...document.querySelectorAll('.copy')].map(button => {
  button.scrollIntoView({block: 'center'});
  const box = button.getBoundingClientRect();
  return document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2) === button;
})"""


@pytest.mark.parametrize(("size", "last_line"), [(4, "waits for"), (6, "and 2 more sessions")])
def test_cycle_accounts_for_each_wait_and_counts_waiters_once(size, last_line, browser, tmp_path):
    cycle = scan_cycle([b"/names/shard-%d" % number for number in range(size)])
    browser.open(write_page(tmp_path, cycle))

    evidence = browser.js("document.querySelector('article details:last-child').textContent")

    assert last_line in browser.js("document.querySelector('article ul').lastChild.textContent")
    assert len(re.findall(r"\d waiter", evidence)) <= 1


def test_cycle_over_its_limit_fits_a_phone(browser, tmp_path):
    cycle = scan_cycle([b"/names/shard-%d" % number for number in range(6)])
    browser.open(write_page(tmp_path, cycle), 390)
    browser.js("document.querySelectorAll('details').forEach(details => details.open = true)")

    widths = browser.js("[...document.querySelectorAll('article dd')].map(dd => dd.offsetWidth)")

    assert min(widths) > 250
    assert set(browser.js(BUTTONS_ARE_ON_TOP)) == {True}
    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_each_status_color_is_readable(scheme, browser, tmp_path):
    """WCAG AA asks for a contrast of 4.5."""

    def luminance(color):
        channels = [int(part) / 255 for part in re.findall(r"\d+", color)[:3]]
        linear = [((channel + 0.055) / 1.055) ** 2.4 for channel in channels]
        return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2] + 0.05

    features = [{"name": "prefers-color-scheme", "value": scheme}]
    browser.call("Emulation.setEmulatedMedia", features=features)
    browser.open(write_page(tmp_path, everything()))
    colors = browser.js(
        "['critical', 'warning', 'good', 'neutral'].map(tone => {"
        " const badge = document.querySelector('.status'); badge.className = 'status ' + tone;"
        " const style = getComputedStyle(badge); return [style.color, style.backgroundColor] })"
    )
    browser.call("Emulation.setEmulatedMedia", features=[])

    assert len({text for text, _ in colors}) == 4
    for pair in colors:
        darker, lighter = sorted(map(luminance, pair))
        assert lighter / darker >= 4.5, pair


def test_a_command_is_copied_exactly_however_it_wraps(browser, tmp_path):
    report = a_report(a_leak(b"/my-lock/two  spaces"))
    browser.open(write_page(tmp_path, report), 400)
    browser.js("document.querySelectorAll('details').forEach(details => details.open = true)")

    shown = browser.js("[...document.querySelectorAll('pre')].map(pre => pre.innerText)")

    commands = [step.command for step in finding_steps(report.located_findings[0], report)]
    assert any("two  spaces" in command for command in commands)
    assert set(filter(None, commands)) <= set(shown)


@pytest.mark.parametrize("setup", ["", "delete Navigator.prototype.clipboard"], ids=["api", "http"])
def test_copy_button_puts_the_command_on_the_clipboard(setup, browser, tmp_path):
    """A page that is served over plain HTTP has no clipboard API."""
    browser.open(write_page(tmp_path, a_report(a_leak(b"/my-lock/two  %d" % len(setup)))), 400)
    browser.call("Emulation.setFocusEmulationEnabled", enabled=True)
    browser.js(setup)

    click = (
        "new Promise(done => { const button = document.querySelector('button.copy');"
        " new MutationObserver(() => done()).observe(button, {childList: true}); button.click() })"
    )
    browser.call("Runtime.evaluate", expression=click, userGesture=True, awaitPromise=True)
    assert browser.js("document.querySelector('button.copy').innerText") == "Copied"
    browser.js("document.getElementById('filter').focus()")
    browser.call("Input.dispatchKeyEvent", type="keyDown", commands=["paste"])

    pasted = browser.js("document.getElementById('filter').value")
    assert pasted == browser.js("document.querySelector('pre').textContent")
    assert "two  " in pasted


def test_evidence_is_expanded_for_printing(browser: Browser, tmp_path: Path) -> None:
    browser.open(write_page(tmp_path, everything()))
    height = "document.querySelector('details').offsetHeight"
    on_screen = browser.js(height)

    browser.call("Emulation.setEmulatedMedia", media="print")
    on_paper = browser.js(height)
    browser.call("Emulation.setEmulatedMedia", media="")

    assert on_paper > 2 * on_screen


def test_page_follows_the_system_color_scheme(browser: Browser, tmp_path: Path) -> None:
    browser.open(write_page(tmp_path, everything()))
    seen = set()
    for scheme in ("light", "dark"):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        browser.call("Emulation.setEmulatedMedia", features=features)
        seen.add(browser.js(COLORS))
    browser.call("Emulation.setEmulatedMedia", features=[])

    assert len(seen) == 2


def test_html_in_names_is_escaped(browser: Browser, tmp_path: Path) -> None:
    lock = a_lock(EVIL, holder=a_key(EVIL + b"/%x" % HOLDER))
    report = replace(a_report(a_lock_report(lock)), prefixes=(EVIL,))

    browser.open(write_page(tmp_path, report, EVIL))

    assert browser.js("document.title") == f"lockdoctor: {EVIL.decode()}"
    assert browser.js("document.querySelector('h1').innerText") == EVIL.decode()
    assert browser.js("document.querySelectorAll('main script, img, [onclick]').length") == 0


LINES_OF_NAMES = """[...document.querySelectorAll('.locks td.lock')].map(cell => {
  const lines = new Map(), range = document.createRange();
  const texts = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    [...texts.currentNode.data].forEach((letter, index) => {
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + 1);
      const top = Math.round(range.getBoundingClientRect().top);
      lines.set(top, (lines.get(top) ?? '') + letter);
    });
  }
  return [...lines.values()];
})"""


@pytest.mark.parametrize("width", [375, 1200])
def test_name_that_does_not_fit_breaks_only_after_a_slash(width, browser, tmp_path):
    name = b"/billing" + b"/accounts/2004" * 6
    lock = a_lock_report(a_lock(name, holder=a_key(lock=name)))
    browser.open(write_page(tmp_path, a_report(lock, prefixes=(b"/billing/",))), width)

    ((*first, last),) = browser.js(LINES_OF_NAMES)

    assert {line[-1] for line in first} == {"/"}
    assert "".join((*first, last)) == name.decode()
    assert type_filter(browser, "accounts/2004/accounts") == [name.decode()]
