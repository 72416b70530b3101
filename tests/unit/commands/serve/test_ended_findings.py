"""The front page shows what came before: the findings that ended, and a finding's earlier holds."""

import re

import pytest
from msgspec.structs import replace

from lockdoctor.commands.serve.board import Board
from lockdoctor.commands.serve.hold_bars import LockHistory
from lockdoctor.commands.serve.metrics import Exporter
from lockdoctor.core.analysis.across_runs.resolved import Fate
from lockdoctor.core.analysis.live_events import EndedFinding, LiveState, ScanHealth
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.model.prior_runs import PriorFinding
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.checks import a_suspect
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.reports import NOON, a_report

LOCK = LockId(b"/my-lock/gone", Recipe.GO_MUTEX)
HOLD = a_past_hold(1, 900.0, lock=LOCK, ended_at=NOON - 60, was_reported=True)


def count_rows(site):
    return site.get("/").text.replace("<wbr>", "").count("/gone</a>")


@pytest.mark.parametrize(
    ("fields", "rows"),
    [
        ({}, 1),
        ({"was_reported": False}, 0),
        ({"ended_at": NOON - DAY_S - 1}, 0),
        ({"lock": LOCK._replace(name=b"/another-team/gone")}, 0),
    ],
)
def test_stored_hold_is_listed_if_it_was_reported_here_within_a_day(site, fields, rows):
    site.history = LockHistory(ended=[replace(HOLD, **fields)])
    site.show(a_report())

    assert count_rows(site) == rows


def ended(fate=Fate.ENDED):
    finding = PriorFinding(
        kind=VerdictKind.LEAKED_LOCK, lock=LOCK, hold=HOLD.hold, since_at=NOON - 900, runs=3
    )
    return (EndedFinding(finding, NOON - 60, None, fate),)


@pytest.mark.parametrize("fate", Fate)
def test_finding_without_a_recorded_end_says_why_it_is_listed(site, fate):
    site.show(a_report(), ended=ended(fate))

    assert f">{fate.value}</td>" in site.get("/").text


def test_failed_scan_does_not_list_its_last_ending_again():
    board = Board(Exporter(max_series=1), NOON)
    board.set_clusters(["prod"])
    board.publish("prod", LiveState(at=NOON, report=a_report(), ended=ended(), health=ScanHealth()))

    board.record_failure("prod", "etcd has no leader.", NOON)

    assert board.ended["prod"] == ended()


def test_ended_finding_is_listed_once_for_a_day(site):
    for endings in (ended(), ()):
        site.show(a_report(), ended=endings)
        assert count_rows(site) == 1

    site.history = LockHistory(ended=[HOLD])
    site.show(a_report())
    assert count_rows(site) == 1

    site.show(replace(a_report(), started_at=NOON + 2 * DAY_S))
    assert count_rows(site) == 0


@pytest.mark.parametrize(("record", "widths"), [(HoldRecord((HOLD,)), ["100", "10"]), (None, [])])
def test_bars_compare_a_finding_with_its_previous_holds(site, record, widths):
    lock = replace(a_suspect(LOCK.name, held_s=9000.0), record=record)
    site.show(replace(a_report(), lock_groups=(lock,)))

    assert (
        re.findall(r'<rect width="(\d+)%"', site.get("/locks/?name=/my-lock/gone").text) == widths
    )
