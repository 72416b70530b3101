"""How long earlier holds of a lock lasted: what two runs bracket, and what a watch sees."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from lockdoctor.history.reader import open_reader
from lockdoctor.history.retention import prune_whole
from lockdoctor.locks.locks import Hold
from lockdoctor.model.history_rows import StoredUsualHold
from lockdoctor.model.prior_runs import MIN_HOLDS, UsualHold, WholeHolds
from lockdoctor.model.run_record import FindingSeen, RunRecord
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.safe_files import HistoryPlace
from tests.support.factories.history import (
    ORDERS,
    a_clock,
    a_mark,
    a_run,
    a_sight,
    recalled,
    stored,
)
from tests.support.factories.reports import NOON

MINUTE_S = 60.0
WATCHED = WholeHolds(MIN_HOLDS, 5.0, 20.0, 150, 160)


@pytest.fixture
def path(history_place: HistoryPlace) -> HistoryPlace:
    """No history yet."""
    return history_place


def hold(number: int) -> Hold:
    """A hold that was created after the run of one minute, before that of the next."""
    return Hold(b"/my-lock/orders/%x" % number, 100 + 10 * number + 5)


def run_at(minute: int, *holds: int, waits: bool = False, **fields: Any) -> RunRecord:
    """A check in one minute that reads some holds."""
    at = NOON + minute * MINUTE_S
    return a_run(
        at,
        marks=(a_mark(at, 100 + 10 * minute),),
        holds=[a_sight(at, hold(number), is_holder=not waits) for number in holds],
        **fields,
    )


def usual(path: HistoryPlace) -> tuple[StoredUsualHold, ...]:
    with open_reader(path, a_clock(NOON + 86_400)) as history:
        return history.about(ORDERS.name).usual


def told(path: HistoryPlace) -> UsualHold | None:
    past = recalled(path, NOON + 86_400, revision=10**6, holds=())
    return past.usual.get(ORDERS)


def test_two_runs_bracket_each_end_of_a_hold(path: HistoryPlace) -> None:
    """Not there in minute 0, seen in 1 and 2, gone in 3: between one minute and three."""
    for run in (run_at(0), run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    (found,) = usual(path)

    assert found.holds == 1
    assert found.at_least_s == pytest.approx(MINUTE_S, abs=0.1)
    assert found.at_most_s == pytest.approx(3 * MINUTE_S, abs=1.1)


def test_a_hold_that_goes_on_is_not_counted(path: HistoryPlace) -> None:
    """It has no end yet."""
    for run in (run_at(0), run_at(1, 0), run_at(2, 0)):
        stored(path, run)

    assert usual(path) == ()


def test_a_hold_without_a_bound_for_its_beginning_is_not_counted(path: HistoryPlace) -> None:
    """The first run of all reads it; but it lasted at least as long as it was read."""
    for run in (run_at(1, 0), run_at(2, 0), run_at(3), run_at(3, 3), run_at(4)):
        stored(path, run)

    (found,) = usual(path)

    assert found.holds == 1
    assert found.at_least_s == 0.0
    assert found.at_most_s >= MINUTE_S


def test_a_pause_of_hours_between_runs_bounds_nothing(path: HistoryPlace) -> None:
    """A hold might have ended at once, or after a day."""
    for run in (run_at(0), run_at(1, 0), run_at(600)):
        stored(path, run)

    assert usual(path) == ()


def test_a_waiter_that_left_never_held(path: HistoryPlace) -> None:
    """Only a key that was read as holder is a hold."""
    for run in (run_at(0), run_at(1, 0, waits=True), run_at(2)):
        stored(path, run)

    assert usual(path) == ()


def test_a_hold_with_a_finding_is_not_usual(path: HistoryPlace) -> None:
    """Else one leak would hide the next one."""
    finding = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS, hold(0))
    for run in (run_at(0), run_at(1, 0, findings=[finding]), run_at(2)):
        stored(path, run)

    assert usual(path) == ()


def test_runs_over_other_prefixes_end_no_hold(path: HistoryPlace) -> None:
    """They do not read the key."""
    for run in (run_at(0), run_at(1, 0), run_at(2, prefixes=(b"/other/",))):
        stored(path, run)

    assert usual(path) == ()


def test_a_hold_counts_once_where_a_run_that_read_it_is_stored_late(path: HistoryPlace) -> None:
    """A scan began before a check and ended after it."""
    for run in (run_at(0), run_at(1, 0), run_at(3), run_at(2, 0), run_at(4)):
        stored(path, run)

    assert [each.holds for each in usual(path)] == [1]


def test_runs_are_told_what_is_usual_from_twenty_holds_on(path: HistoryPlace) -> None:
    """Nineteen show nothing yet."""
    stored(path, run_at(0))
    for number in range(MIN_HOLDS):
        assert told(path) is None
        stored(path, run_at(2 * number + 1, 2 * number))
        stored(path, run_at(2 * number + 2))

    found = told(path)
    assert found is not None
    assert found.holds == MIN_HOLDS
    assert found.longest_s == pytest.approx(2 * MINUTE_S, abs=1.1)


def test_what_a_watch_saw_is_added(path: HistoryPlace) -> None:
    """The holds of one scan."""
    stored(path, run_at(0, whole_holds={ORDERS: WATCHED}))

    assert told(path) == WATCHED.bounds


def test_two_watches_at_the_same_time_count_a_hold_once(path: HistoryPlace) -> None:
    """The second one is stored while its first hold was among those counted already."""
    later = WholeHolds(3, 1.0, 30.0, 161, 170)
    for whole in (WATCHED, WATCHED, later):
        stored(path, run_at(0, whole_holds={ORDERS: whole}))

    found = told(path)
    assert found is not None
    assert (found.holds, found.longest_at_most_s) == (MIN_HOLDS + 3, 31.0)


def test_it_is_forgotten_with_the_last_run_that_added_to_it(tmp_path: Path) -> None:
    """As everything in the file."""
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0, whole_holds={ORDERS: WATCHED}))
    month = a_clock(NOON + 40 * 86_400)
    prune_whole(path, month, keep_s=30 * 86_400, max_bytes=10**9, wait_s=1.0)

    assert usual(path) == ()


def test_it_is_exported(path: HistoryPlace) -> None:
    """One record for each lock."""
    stored(path, run_at(0, whole_holds={ORDERS: WATCHED}))

    with open_reader(path, a_clock(NOON + 60)) as history:
        records = [each for each in history.export() if each["record"] == "usual-hold"]

    assert [(each["lock_name"], each["holds"]) for each in records] == [(ORDERS.name, MIN_HOLDS)]
