"""What the history says of a lock's earlier holds: each sum at its limits, from both stores."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.history import hold_statistics as ended_holds
from lockdoctor.history.retention import prune_whole
from lockdoctor.history.save_run import SWEEP_RUNS
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.locks.locks import Hold, LockId
from lockdoctor.model.prior_runs import ClockAnchor, HoldRecord, WholeHolds
from lockdoctor.model.run_record import FreedHold, HoldEnd, ListedLeases, RunRecord
from lockdoctor.safe_files import HistoryPlace
from tests.support.factories.history import (
    CLUSTER,
    ORDERS,
    a_clock,
    a_mark,
    a_run,
    a_sight,
    recalled,
    stored,
)
from tests.support.factories.reports import NOON

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86_400.0
WIDE = (b"/",)


@pytest.fixture
def path(history_place: HistoryPlace) -> HistoryPlace:
    """No history yet."""
    return history_place


def hold(number: int, lock: LockId = ORDERS) -> Hold:
    """A hold that was created right after the run of one minute."""
    return Hold(b"%s/%x" % (lock.name, number), 100 + 10 * number + 5)


def at(minute: float) -> float:
    return NOON + minute * MINUTE_S


def run_at(
    minute: float, *holds: int, lock: LockId = ORDERS, is_holder: bool = True, **fields: Any
) -> RunRecord:
    """A run in one minute that reads some holds."""
    moment = at(minute)
    sights = [a_sight(moment, hold(each, lock), lock=lock, is_holder=is_holder) for each in holds]
    marks = (a_mark(moment, 100 + 10 * int(minute)),)
    return a_run(moment, **{"marks": marks, "holds": sights, **fields})


def end(number: int, minute: float, *, is_released: bool | None) -> HoldEnd:
    return HoldEnd(hold(number), at(minute), is_released)


def watched(minute: float, holds: int = 1, longest_s: float = 5.0) -> dict[LockId, WholeHolds]:
    """Released holds that a watch saw from beginning to end, the first one after a minute."""
    revision = 100 + 10 * int(minute) + 1
    return {ORDERS: WholeHolds(holds, 1.0, longest_s, revision, revision + 5, holds)}


def record(
    path: HistoryPlace, lock: LockId = ORDERS, clock: ClockAnchor | float = NOON + 30 * DAY_S
) -> HoldRecord | None:
    return recalled(path, clock, revision=10**6, holds=()).records.get(lock)


def known(path: HistoryPlace, lock: LockId = ORDERS) -> HoldRecord:
    found = record(path, lock)
    assert found is not None
    return found


def test_a_lock_without_an_ended_hold_has_no_record(path: HistoryPlace) -> None:
    """Its present hold says nothing of earlier ones."""
    for run in (run_at(0, 0), run_at(1, 0)):
        stored(path, run)

    assert record(path) is None


@pytest.mark.parametrize(
    ("is_released", "released", "is_measured"),
    [(True, 1, True), (None, 0, True), (False, 0, False)],
)
def test_a_run_that_saw_the_end_knows_how_it_ended(
    path: HistoryPlace,
    is_released: bool | None,  # noqa: FBT001
    released: int,
    is_measured: bool,  # noqa: FBT001
) -> None:
    """The next run adds it. A restart, or a leak, is no example of a usual hold."""
    runs = [
        run_at(0),
        run_at(1, 0),
        run_at(5, 0, ends=[end(0, 7.0, is_released=is_released)]),
        run_at(10),
    ]
    for run in runs:
        stored(path, run)

    found = known(path)
    assert (found.released, found.hours) == (released, released)
    assert found.longest_s == (pytest.approx(7 * MINUTE_S, abs=0.1) if is_measured else 0.0)
    assert found.since_at == pytest.approx(at(1), abs=0.1)


def test_an_end_that_no_run_saw_counts_for_the_longest_alone(path: HistoryPlace) -> None:
    """It began after the run of minute 0, and had ended by that of minute 3."""
    for run in (run_at(0), run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    found = known(path)
    assert (found.released, found.hours, found.released_after_s) == (0, 0, 0.0)
    assert found.longest_s == pytest.approx(3 * MINUTE_S + 1, abs=0.1)


def test_a_hold_from_before_the_history_counts_since_then(path: HistoryPlace) -> None:
    """How old it was is not known, and must not hide every later leak."""
    for run in (run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    assert known(path).longest_s == pytest.approx(2 * MINUTE_S + 1, abs=0.1)


def test_a_wait_is_no_hold(path: HistoryPlace) -> None:
    """The key stood for five minutes, and held the lock for one or two."""
    runs = [run_at(0), *(run_at(each, 0, is_holder=False) for each in (1, 2, 3)), run_at(4, 0)]
    for run in (*runs, run_at(5)):
        stored(path, run)

    assert known(path).longest_s == pytest.approx(2 * MINUTE_S + 1, abs=0.1)


def test_a_run_over_other_prefixes_narrows_the_end(path: HistoryPlace) -> None:
    """Two scans by hand, days apart, and checks in between that no longer saw the key."""
    for run in (
        run_at(0),
        run_at(1, 0, prefixes=WIDE),
        run_at(3),
        run_at(3000, prefixes=(b"/other/",)),
        run_at(6000, prefixes=WIDE),
    ):
        stored(path, run)

    assert known(path).longest_s == pytest.approx(3 * MINUTE_S + 1, abs=0.1)


def test_a_hold_is_not_lost_that_another_scan_saw_last(path: HistoryPlace) -> None:
    """Somebody looked at this very lock right before its job was done."""
    for run in (run_at(0), run_at(1, 0), run_at(4, 0, prefixes=(ORDERS.name,)), run_at(5)):
        stored(path, run)

    assert known(path).longest_s == pytest.approx(5 * MINUTE_S + 1, abs=0.1)


def test_a_hold_counts_once_where_a_run_that_saw_it_is_stored_late(path: HistoryPlace) -> None:
    """A scan began before a check and ended after it."""
    ends = [end(0, 1.5, is_released=True)]
    late = run_at(1.2, 0, ends=ends)
    for run in (run_at(0), run_at(1, 0, ends=ends), run_at(3), late, run_at(4)):
        stored(path, run)

    assert known(path).released == 1


def test_a_freed_lock_was_a_leak(path: HistoryPlace) -> None:
    """Lockdoctor deletes the key as a client does: a watch cannot tell the two."""
    for run in (run_at(0), run_at(1, 0)):
        stored(path, run)
    with open_history(path, a_clock(at(2))) as history:
        history.note_freed(CLUSTER, [FreedHold(hold(0), ORDERS)])
    for run in (run_at(2, 0, ends=[end(0, 2.1, is_released=True)]), run_at(7)):
        stored(path, run)

    found = known(path)
    assert (found.released, found.longest_s) == (0, 0.0)


@pytest.mark.parametrize(("pause_s", "hours"), [(HOUR_S - 1.0, 1), (HOUR_S, 2)])
def test_holds_end_in_different_hours(path: HistoryPlace, pause_s: float, hours: int) -> None:
    """An hour begins with the end of the run that counted the one before."""
    later = 1 / MINUTE_S + pause_s / MINUTE_S
    for minute in (0, 0.5, later):
        stored(path, run_at(minute, whole_holds=watched(2 * minute)))

    found = known(path)
    assert (found.hours, found.released) == (hours, 3)


def test_locks_share_a_record_that_differ_by_an_id(path: HistoryPlace) -> None:
    """A lock that has never been held has its family's record too."""
    one, other, third = (ORDERS._replace(name=b"/my-lock/user-%d" % each) for each in (17, 18, 19))
    for run in (
        run_at(0, whole_holds={other: WholeHolds(4, 1.0, 9.0, 101, 102, 4)}),
        run_at(1, 0, lock=one),
        run_at(100, 0, lock=one),
        run_at(101),
    ):
        stored(path, run)

    records = [known(path, each) for each in (one, other, third)]
    assert {each.released for each in records} == {4}
    assert len({each.longest_s for each in records}) == 1
    assert record(path, ORDERS) is None


def test_two_watches_at_the_same_time_count_a_hold_once(path: HistoryPlace) -> None:
    """The longest hold of both counts, whichever is stored first."""
    for minute, longest_s in ((0, 5.0), (0, 9.0), (1, 7.0)):
        stored(path, run_at(minute, whole_holds=watched(minute, 3, longest_s)), a_clock(at(minute)))

    found = known(path)
    assert (found.released, found.longest_s) == (6, 10.0)


def test_a_long_hold_counts_for_a_month(tmp_path: Path) -> None:
    """Each week has sums of its own, which go with the last run that added to them."""
    path = tmp_path / "history.sqlite3"
    for week, longest_s in enumerate((5000.0, 9.0, 7.0, 8.0, 6.0, 5.0)):
        minute = week * 7 * 24 * 60
        stored(path, run_at(minute, whole_holds=watched(minute, 2, longest_s)))
    before = known(path)
    now = a_clock(NOON + 36 * DAY_S)
    prune_whole(path, now, keep_s=30 * DAY_S, max_bytes=10**9, wait_s=1.0)
    after = record(path, clock=now)

    assert (before.released, before.hours, before.longest_s) == (12, 6, 5001.0)
    assert after is not None
    assert (after.released, after.hours, after.longest_s) == (10, 5, 10.0)
    assert after.since_at == pytest.approx(NOON + 7 * DAY_S, abs=2.0)


def test_a_number_of_locks_is_kept(path: HistoryPlace, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those to which a run added last."""
    monkeypatch.setattr(ended_holds, "MAX_RECORDS", 2)
    locks = [ORDERS._replace(name=b"/my-lock/%c" % letter) for letter in b"xyz"]
    for minute, lock in enumerate(locks):
        whole = WholeHolds(1, 1.0, 2.0, 100 + minute, 100 + minute, 1)
        stored(path, run_at(minute, whole_holds={lock: whole}))

    assert [record(path, lock) is not None for lock in locks] == [False, True, True]


def seen_by(path: HistoryPlace, clocks: Sequence[ClockAnchor], *seen: int) -> HoldRecord | None:
    """A hold that some of the runs saw; there is one every half an hour, each with its clock."""
    for number, clock in enumerate(clocks):
        now = clock.wall_at
        sight = a_sight(now, Hold(HELD.key, 100 + seen[0]))
        run = a_run(
            now,
            marks=(a_mark(now, 100 + number),),
            holds=[sight] if number in seen else [],
            listed=ListedLeases(lease_ids=[sight.lease_id], sessions=()),  # it outlives the key
        )
        stored(path, run, clock)
    return record(path, clock=a_clock(at(30 * len(clocks)), boot_id="last"))


HELD = hold(0)
YEAR_S = 365 * DAY_S


@pytest.mark.parametrize("seen", [(5, 6), (4, 5)])
@pytest.mark.parametrize("shift_s", [-YEAR_S, -5 * HOUR_S, 5 * HOUR_S, YEAR_S])
def test_no_wrong_clock_makes_a_hold_long(
    path: HistoryPlace, shift_s: float, seen: tuple[int, int]
) -> None:
    """Half an hour, seen by two machines, of which one has a wrong clock and runs now and then."""
    clocks = [
        a_clock(at(30 * each) + shift_s * is_other, boot_id="ab"[is_other])
        for each in range(10)
        for is_other in [each % 4 == 1]
    ]
    found = seen_by(path, clocks, *seen)

    assert found is None or found.released_after_s <= 30 * MINUTE_S


@pytest.mark.parametrize("shift_s", [-YEAR_S, YEAR_S])
def test_a_clock_that_was_set_makes_no_hold_long(path: HistoryPlace, shift_s: float) -> None:
    """The first runs of all had a clock that was a year behind, or ahead, until the next boot."""
    clocks = [
        a_clock(at(30 * each) + shift_s * (each < 3), boot_id="ab"[each >= 3]) for each in range(6)
    ]
    found = seen_by(path, clocks, 2, 3)

    assert found is None or found.released_after_s <= 30 * MINUTE_S


def test_machines_with_right_clocks_prove_a_long_hold(path: HistoryPlace) -> None:
    """A cluster's scheduler runs each check on another machine."""
    clocks = [a_clock(at(30 * each), boot_id="abc"[each % 3]) for each in range(10)]
    found = seen_by(path, clocks, *range(1, 6))

    assert found is not None
    assert found.released_after_s == pytest.approx(4 * 30 * MINUTE_S, abs=21.0)
    assert found.released_after_s <= 4 * 30 * MINUTE_S


def kept_out(path: HistoryPlace, minute: float, number: int = 0) -> float | None:
    return recalled(path, at(minute), revision=10**6, holds=[hold(number)]).kept_out.get(
        hold(number)
    )


def test_the_first_time_counts_that_others_wanted_the_lock(path: HistoryPlace) -> None:
    """Also where a run in between saw nobody, and the next one somebody else."""
    stored(path, run_at(0, 0))
    assert kept_out(path, 1) is None

    stored(path, run_at(5, 0, kept_out={hold(0): at(4)}))
    stored(path, run_at(10, 0))
    stored(path, run_at(15, 0, kept_out={hold(0): at(14)}))

    assert kept_out(path, 20) == pytest.approx(at(4))
    assert kept_out(path, 20, number=1) is None


def test_who_was_kept_out_is_forgotten_with_the_hold(tmp_path: Path) -> None:
    """After as many runs as the hold itself."""
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0, 0, kept_out={hold(0): NOON}, ends=[end(1, 0, is_released=True)]))

    def rows() -> list[int]:
        with contextlib.closing(sqlite3.connect(path)) as connection:
            counts = "SELECT (SELECT count(*) FROM kept_out), (SELECT count(*) FROM hold_end)"
            return list(connection.execute(counts).fetchone())

    with open_history(path, a_clock()) as history:
        for minute in range(1, SWEEP_RUNS):
            history.record(run_at(minute))
        before = rows()
        history.record(run_at(SWEEP_RUNS))

    assert (before, rows()) == ([1, 1], [0, 0])


def test_a_file_without_these_tables_gets_them(tmp_path: Path) -> None:
    """An earlier program of the same layout wrote it, and goes on with it."""
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0))
    with contextlib.closing(sqlite3.connect(path)) as connection:
        layout = connection.execute("PRAGMA user_version").fetchone()
        for table in ("hold_record", "hold_end", "kept_out"):
            connection.execute(f"DROP TABLE {table}")
    for run in (run_at(1, 0), run_at(2)):
        stored(path, run)

    assert known(path).longest_s > 0
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == layout
