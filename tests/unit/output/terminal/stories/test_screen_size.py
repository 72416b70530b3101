"""How a scan's screen uses the terminal's width and height."""

import re
import string
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.cluster_changes import Disruption, DisruptionKind
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.output.lock_facts import LockFacts
from lockdoctor.output.rows import LockRow
from lockdoctor.output.status import Tone
from lockdoctor.output.terminal.cluster_map import render_changes
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.output.terminal.table import lock_table
from tests.support.factories.offers import a_hold
from tests.support.factories.output import page
from tests.support.factories.reports import a_report

LEASE = 0x694DA2AF21901807


def table(*names, width=80, **counts):
    facts = LockFacts(status="blocking", **counts)
    row = LockRow(name="", facts=facts, tone=Tone.WARNING, lease_id=LEASE, report=a_hold("a"))
    rows = [replace(row, name=name) for name in names]
    return render_lines([lock_table(rows)], width=width, color=False)


def test_short_names_keep_their_directory_and_the_whole_lease():
    _, row = table("/shop/stock")

    assert row.split()[:3] == ["/shop/stock", "blocking", f"{LEASE:x}"]


@pytest.mark.parametrize(
    ("name", "lease"), [("invoice/1001", f"{LEASE:x}"), ("invoice/2026-annual-1001", "…901807")]
)
def test_directory_goes_first_and_then_the_start_of_the_lease(name, lease):
    caption, header, row, _ = table(f"/shop/locks/{name}", "/shop/locks/stock/sku-42")

    assert caption == "Under /shop/locks/:"
    assert row.split()[:3] == [name, "blocking", lease]
    assert "HISTORY" in header


@given(st.integers(5, 50), st.integers(60, 160))
def test_table_of_findings_cuts_neither_a_name_nor_a_lease(name_chars, width):
    names = "n" * name_chars, "m"
    report = a_report(*(a_hold(name, waiters=2, lease_id=LEASE) for name in names))

    _, table, *_ = page(scan_parts(report), width).split("\n\n")

    assert re.search(rf"^(/l/)?{names[0]}\s", table, re.MULTILINE)
    assert ("LEASE" in table) is (f"{LEASE:x}" in table)
    assert max(map(len, table.splitlines())) <= width


@pytest.mark.parametrize(
    ("process", "host", "cell"),
    [
        ("orders (pid 4711)", "web-3", "orders (pid 4711) on web-3"),
        (
            "orders (pid 4711, pod shop/orders-7d9f8c6b5-x2k4q)",
            "node-17.prod.example.com",
            "orders (pid 4711",
        ),
    ],
)
def test_remembered_holder_fits_the_table(process, host, cell):
    holds = [a_hold(name, waiters=2, lease_id=LEASE) for name in "ab"]
    seen = SeenHolder(hold=holds[0].lock.holder.hold, process=process, host=host, seen_at=0)

    _, table, *_ = page(scan_parts(a_report(*holds, seen_holders={LEASE: seen})), 80).split("\n\n")

    assert cell in table
    assert max(map(len, table.splitlines())) <= 80


def test_map_continues_its_counts_on_a_second_line(incident):
    directory = "/a-team-with-a-rather-long-name-for-its-keys"
    incident.lock(f"{directory}/job"), incident.lock(f"{directory}/job")
    for number in range(8):
        incident.cluster.put(f"{directory}/setting{number}".encode())

    _, first, second, *_ = incident.run("scan --all-keys --all").splitlines()

    assert first.startswith(directory)
    assert (len(first) <= 80, second.strip()) == (True, "8 other keys")


def test_columns_stay_put_when_waiters_give_up():
    names = "/shop/locks/invoice/1001", "/shop/locks/stock/sku-42"

    assert table(*names)[:2] == table(*names, waiter_count=5, gave_up_at_least=37)[:2]


@given(st.lists(st.text("ab/*", min_size=1, max_size=9), min_size=1, max_size=4))
def test_caption_and_cell_spell_each_name(tails):
    names = [f"/a-long-directory/and-another/{tail}" for tail in tails]

    caption, _, *rows = table(*names)

    directory = caption.removeprefix("Under ").removesuffix(":")
    assert [directory + row.split()[0] for row in rows] == names


def test_caption_is_true_of_a_row_of_several_families(incident):
    for name in string.ascii_letters:
        incident.lock(f"/shop/locks/a-name-that-is-too-long-for-the-column/{name}")
    incident.lock("/shop/z")

    assert "Locks are under /shop/.\n" in incident.run("scan /shop/")


def test_scan_does_not_depend_on_the_height(incident, monkeypatch):
    for name in string.ascii_lowercase:
        incident.lock(f"/shop/{name}")
    line_counts = set()

    for height in ("10", "100"):
        monkeypatch.setenv("LINES", height)
        line_counts.add(len(incident.run("scan /shop/ --no-history").splitlines()))

    assert len(line_counts) == 1


@pytest.mark.parametrize(("ago_s", "lines"), [(60, 4), (7200, 1)])
def test_old_leader_changes_take_one_line(ago_s, lines):
    report = a_report()
    ats = [report.ended_at - ago_s - earlier_s for earlier_s in (20, 10, 0)]
    changes = tuple(Disruption(kind=DisruptionKind.NEW_TERM, after_at=at, by_at=at) for at in ats)

    shown = render_lines(render_changes(replace(report, changes=changes)), width=80, color=False)

    assert len(shown[1:]) == lines


def test_plan_shows_a_long_name_whole(incident):
    incident.lock("/shop/production/europe/locks/invoice/1001")

    caption, _, row = incident.run("revoke --prefix /shop/ --dry-run").splitlines()[2:5]

    assert (caption, row.split()[0]) == ("Under /shop/production/europe/locks/:", "invoice/1001")


def test_show_keeps_its_chart_on_a_short_terminal(incident, monkeypatch):
    monkeypatch.setenv("LINES", "10")
    name = "/shop/production/locks/stock/warehouse-berlin/aisle-7/sku-42"
    for _ in range(3):
        incident.lock(name)

    screen = incident.run(f"show {name}")

    assert "┤" in screen


def test_follow_up_dates_the_keepalives_of_several_findings_once(incident):
    for name in ("/shop/a", "/shop/b"):
        incident.lock(name)
    incident.run("scan /shop/")
    Path("main.go").write_text("package main\n")

    screen = incident.run("scan /shop/ --source .")

    assert "Sampled since" in screen
    assert "kept alive" not in screen
    assert "will not expire" not in " ".join(screen.split())
