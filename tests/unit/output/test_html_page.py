"""The HTML report, as a browser renders it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.output.html import PageOrigin, write_html_report
from lockdoctor.output.messages.steps import finding_steps
from tests.support.browser import Browser
from tests.support.factories.report_examples import (
    a_deadlock,
    a_healthy_lock,
    a_later_run,
    a_leak,
    everything,
)
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
)

COMMAND = "lockdoctor scan /my-lock/ --html orders.html"
EVIL = b"/</h3><script>alert(1)</script><img src=x onerror=alert(1)>\" onclick='x' {{7*7}} &lt;"
COLORS = "getComputedStyle(document.body).backgroundColor"


def write_page(directory: Path, report: Report, subject: bytes | None = None) -> Path:
    path = directory / "page.html"
    with path.open("w", encoding="utf-8") as out:
        write_html_report(report, PageOrigin(command=COMMAND, subject=subject), out)
    return path


@pytest.mark.parametrize("width", [375, 1600])
def test_page_fits_the_viewport_and_loads_nothing_else(
    width: int, browser: Browser, tmp_path: Path
) -> None:
    page = write_page(tmp_path, everything())

    browser.open(page, width)

    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
    assert browser.requests == [page.as_uri()]


def test_table_comes_first_and_evidence_is_collapsed(browser: Browser, tmp_path: Path) -> None:
    browser.open(write_page(tmp_path, everything()))

    text = browser.js("document.body.innerText")
    assert browser.js("document.title") == "lockdoctor: /my-lock/"
    assert text.index("127.0.0.1:2379") < text.index("STATUS") < text.index("is likely leaked")
    assert all(part in text for part in ("2026-01-01 12:00:45 UTC", "cdf818194e3a8c32", COMMAND))
    assert browser.js("document.querySelector('article h3').innerText") == "/my-lock/orders"
    assert browser.js("document.querySelectorAll('article svg polyline').length") > 0
    assert browser.js("document.querySelectorAll('details li').length") > 0
    assert browser.js("document.querySelectorAll('details[open]').length") == 0


def many_locks(number):
    leaks = [a_leak(b"/my-lock/leak-%d" % index) for index in range(min(number, 3))]
    return a_report(*leaks, *(a_healthy_lock(b"/my-lock/ok-%03d" % n) for n in range(number - 3)))


@pytest.mark.parametrize("width", [400, 1600])
@pytest.mark.parametrize("number", [1, 200])
def test_counts_and_the_whole_table_are_above_the_fold(number, width, browser, tmp_path):
    browser.open(write_page(tmp_path, many_locks(number)), width, 800)

    assert browser.js("document.querySelector('.counts b').innerText") == str(number)
    assert browser.js("document.querySelector('table').getBoundingClientRect().bottom") < 800
    assert browser.js("document.querySelector('td .spark').getBoundingClientRect().width") > 50
    assert browser.js("document.documentElement.scrollWidth - innerWidth") <= 0
    listed = "[...document.querySelectorAll('table.locks')].pop().tBodies[0].rows.length"
    assert browser.js(listed) == number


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

    shown = browser.js("[...document.querySelectorAll('pre')].map(pre => pre.innerText)")

    commands = [step.command for step in finding_steps(report.located_findings[0], report)]
    assert any("two  spaces" in command for command in commands)
    assert set(filter(None, commands)) <= set(shown)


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
    assert browser.js("document.querySelectorAll('script, img, [onclick]').length") == 0


@pytest.mark.parametrize(
    ("report", "subject"),
    [
        (a_report(), None),
        (a_deadlock(), None),
        (a_later_run(), None),
        (a_report(a_leak()), b"/my-lock/orders"),
        (a_report(a_healthy_lock()), b"/my-lock/fine"),
        (a_report(sessions=(a_session(),), prefixes=()), b"51"),
    ],
)
def test_every_kind_of_report_renders_a_self_contained_page(
    report: Report, subject: bytes | None, tmp_path: Path
) -> None:
    page = write_page(tmp_path, report, subject).read_text()

    assert not re.search(r"(src|href)\s*=|@import|url\(", page)
    assert subject is None or "<article" in page
