"""A page with several findings shows the terminal's groups and steps, and each fact once."""

import html
import re
from pathlib import Path

import pytest

from lockdoctor.core.report.report import Report
from lockdoctor.output.html.page import MAX_FINDINGS, render_overview
from lockdoctor.output.terminal.summary import scan_parts
from tests.golden.approved.holds import TWELVE_HOLDS, with_holds
from tests.golden.approved.incidents import sampled
from tests.golden.approved.several_findings import each_group, plant, searched_plant
from tests.support.factories.offers import HOLDS_BY_SITUATION, a_leak
from tests.support.factories.output import page
from tests.support.factories.reports import a_report
from tests.support.fakes.cluster import FakeCluster
from tests.support.output.html_page import write_page
from tests.support.scan.cycles import scan_cycle


def plant_with_leaseless_keys(cluster: FakeCluster) -> None:
    plant(cluster)
    for name in (b"/plant/doors/1", b"/plant/doors/2"):
        cluster.put(name + b"/0", b"x")
        waiter = cluster.session(15)
        cluster.put(b"%s/%x" % (name, waiter), lease_id=waiter)


REPORTS = {
    "leaseless": lambda: sampled(plant_with_leaseless_keys, b"/plant/"),
    "searched": searched_plant,
    "each_group": each_group,
    "go_facts": lambda: with_holds(TWELVE_HOLDS),
}


def render(report: Report) -> str:
    """Return the steps and findings, without the charts and the collapsed evidence."""
    markup = "".join(render_overview(report))
    return re.sub(r"<(figure|details)\b.*?</\1>", "", markup[markup.index("<h2>Next") :])


def to_text(markup: str) -> str:
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", markup)).split())


@pytest.mark.parametrize("name", REPORTS)
def test_each_card_is_under_the_same_heading_as_its_row_in_a_terminal(name):
    report = REPORTS[name]()
    rows = re.split(r"\n(?=CRITICAL|WARNING)", page(scan_parts(report), 400))[1:]

    sections = render(report).split('<p class="group">')[1:]

    assert [to_text(section.partition("</p>")[0]) for section in sections] == [
        " ".join(group.splitlines()[0].split()) for group in rows
    ]
    assert [set(re.findall("<h3>(.*?)</h3>", section)) for section in sections] == [
        set(re.findall(r"^/\S+", group, re.MULTILINE)) for group in rows
    ]


@pytest.mark.parametrize("name", REPORTS)
def test_steps_have_the_numbers_of_the_terminal_and_no_command_is_repeated(name):
    report = REPORTS[name]()
    screen = page(scan_parts(report), 400).partition("\nNext\n")[2]

    markup = render(report)

    numbered = re.findall(r"<dt><b>(\d)</b>([^<]*)", markup)
    assert numbered == re.findall(r"^  (\d)  (.*?)(?: \(|  )", screen, re.MULTILINE) != []
    commands = re.findall("<pre><span>lockdoctor(.*?)</pre>", markup)
    assert len(commands) == len(set(commands)) > 1


def test_deadlock_is_explained_once_with_one_command_and_each_wait():
    text = to_text(render(scan_cycle([b"/bins/1", b"/bins/2"])))

    assert [text.count(words) for words in ("deadlocked", "revoke", "and waits for")] == [1, 1, 2]


def test_what_all_holds_of_a_deadlock_have_in_common_is_said_once():
    text = to_text(render(scan_cycle([b"/bins/1", b"/bins/2"])))

    assert text.count("Leaked") == 1


def test_session_leak_beside_a_lock_says_what_ends_it_and_that_the_code_must_be_fixed():
    card = to_text(render(sampled(plant, b"/plant/")).rpartition("<article")[2])

    assert "revoke the dropped sessions. Others may be a pool" in card
    assert "close every session" in card


def test_card_has_the_fact_on_its_holder_and_only_the_heading_explains_it():
    text = to_text(render(with_holds(TWELVE_HOLDS)))

    assert "/ovens/2 Waiting 14m+ in send (probe.go:45) < preheat (ovens.go:57). Holder" in text
    assert "/orders/7 Session dropped." in text
    assert [text.count(words) for words in ("no longer call", "soon will", "not expire")] == [1] * 3


def test_large_group_leaves_room_for_the_others_and_for_each_link_of_the_banner(tmp_path: Path):
    leaks = [a_leak(f"cart/{number}") for number in range(MAX_FINDINGS + 10)]
    report = a_report(*leaks, HOLDS_BY_SITUATION["hung"]("hung"))

    markup = write_page(tmp_path, report).read_text()

    assert "<h3>/l/hung</h3>" in markup
    assert (
        markup.count("<h3>") + int(re.search(r"(\d+) more findings", markup)[1]) == len(leaks) + 1
    )
    assert all(f'id="{link}"' in markup for link in re.findall('href="#(.*?)"', markup))
