"""Usual hold durations, bounded by consecutive runs or measured by a watch."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from lockdoctor.history.reader import open_reader
from lockdoctor.history.retention import prune_file
from lockdoctor.history_location import HistoryLocation
from lockdoctor.locks.locks import Hold
from lockdoctor.model.history_rows import StoredUsualHold
from lockdoctor.model.hold_lengths import MIN_HOLDS, CompleteHolds, UsualHold
from lockdoctor.model.run_record import FindingSeen, RunRecord
from lockdoctor.model.verdict import VerdictKind
from tests.support.factories.history import (
    ORDERS,
    a_clock,
    a_hold_seen,
    a_revision_time,
    a_run,
    load_prior_runs_at,
    stored,
)
from tests.support.factories.reports import NOON

MINUTE_S = 60.0
WATCHED = CompleteHolds(MIN_HOLDS, 5.0, 20.0, 150, 160)


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    """An empty history."""
    return history_place


def hold(number: int) -> Hold:
    """Return a hold created between the runs at minute `number` and the next minute."""
    return Hold(b"/my-lock/orders/%x" % number, 100 + 10 * number + 5)


def run_at(minute: int, *holds: int, waits: bool = False, **fields: Any) -> RunRecord:
    """Return a check at `minute` that sees the given holds."""
    at = NOON + minute * MINUTE_S
    return a_run(
        at,
        revision_times=(a_revision_time(at, 100 + 10 * minute),),
        holds=[a_hold_seen(at, hold(number), is_holder=not waits) for number in holds],
        **fields,
    )


def usual(path: HistoryLocation) -> tuple[StoredUsualHold, ...]:
    with open_reader(path, a_clock(NOON + 86_400)) as history:
        return history.find_records(ORDERS.name).usual


def loaded_usual_hold(path: HistoryLocation) -> UsualHold | None:
    prior = load_prior_runs_at(path, NOON + 86_400, revision=10**6, holds=())
    return prior.usual.get(ORDERS)


def test_runs_before_and_after_bound_hold_duration(path: HistoryLocation) -> None:
    """Absent at minute 0, seen at 1 and 2, gone at 3: the hold lasted one to three minutes."""
    for run in (run_at(0), run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    (usual_hold,) = usual(path)

    assert usual_hold.holds == 1
    assert usual_hold.at_least_s == pytest.approx(MINUTE_S, abs=0.1)
    assert usual_hold.at_most_s == pytest.approx(3 * MINUTE_S, abs=1.1)


def test_ongoing_hold_is_not_counted(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0), run_at(2, 0)):
        stored(path, run)

    assert usual(path) == ()


def test_hold_with_unknown_start_is_not_counted(path: HistoryLocation) -> None:
    """It still raises the upper bound: it lasted at least as long as it was seen."""
    for run in (run_at(1, 0), run_at(2, 0), run_at(3), run_at(3, 3), run_at(4)):
        stored(path, run)

    (usual_hold,) = usual(path)

    assert usual_hold.holds == 1
    assert usual_hold.at_least_s == 0.0
    assert usual_hold.at_most_s >= MINUTE_S


def test_hold_ending_in_long_gap_between_runs_is_not_counted(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0), run_at(600)):
        stored(path, run)

    assert usual(path) == ()


def test_waiter_that_left_is_not_counted(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0, waits=True), run_at(2)):
        stored(path, run)

    assert usual(path) == ()


def test_hold_with_finding_is_not_counted(path: HistoryLocation) -> None:
    """Otherwise one leak would mask the next."""
    finding = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS, hold(0))
    for run in (run_at(0), run_at(1, 0, findings=[finding]), run_at(2)):
        stored(path, run)

    assert usual(path) == ()


def test_run_on_other_prefixes_does_not_end_hold(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0), run_at(2, prefixes=(b"/other/",))):
        stored(path, run)

    assert usual(path) == ()


def test_hold_counts_once_when_overlapping_run_is_stored_late(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0), run_at(3), run_at(2, 0), run_at(4)):
        stored(path, run)

    assert [row.holds for row in usual(path)] == [1]


def test_usual_hold_is_loaded_only_after_min_holds(path: HistoryLocation) -> None:
    stored(path, run_at(0))
    for number in range(MIN_HOLDS):
        assert loaded_usual_hold(path) is None
        stored(path, run_at(2 * number + 1, 2 * number))
        stored(path, run_at(2 * number + 2))

    usual_hold = loaded_usual_hold(path)
    assert usual_hold is not None
    assert usual_hold.holds == MIN_HOLDS
    assert usual_hold.longest_s == pytest.approx(2 * MINUTE_S, abs=1.1)


def test_watched_holds_are_counted(path: HistoryLocation) -> None:
    stored(path, run_at(0, complete_holds={ORDERS: WATCHED}))

    assert loaded_usual_hold(path) == WATCHED.bounds


def test_overlapping_watches_count_holds_once(path: HistoryLocation) -> None:
    later = CompleteHolds(3, 1.0, 30.0, 161, 170)
    for whole in (WATCHED, WATCHED, later):
        stored(path, run_at(0, complete_holds={ORDERS: whole}))

    usual_hold = loaded_usual_hold(path)
    assert usual_hold is not None
    assert (usual_hold.holds, usual_hold.longest_at_most_s) == (MIN_HOLDS + 3, 31.0)


def test_usual_hold_is_pruned_with_its_last_run(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0, complete_holds={ORDERS: WATCHED}))
    month = a_clock(NOON + 40 * 86_400)
    prune_file(path, month, keep_s=30 * 86_400, max_bytes=10**9, wait_s=1.0)

    assert usual(path) == ()


def test_usual_hold_is_exported(path: HistoryLocation) -> None:
    stored(path, run_at(0, complete_holds={ORDERS: WATCHED}))

    with open_reader(path, a_clock(NOON + 60)) as history:
        records = [record for record in history.export() if record["record"] == "usual-hold"]

    assert [(record["lock_name"], record["holds"]) for record in records] == [
        (ORDERS.name, MIN_HOLDS)
    ]
