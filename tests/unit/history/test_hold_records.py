"""Statistics on a lock's previous holds, in SQLite and PostgreSQL."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.history import hold_statistics as ended_holds
from lockdoctor.history.retention import prune_file
from lockdoctor.history.save_run import SWEEP_AFTER_RUNS
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.history_location import HistoryLocation
from lockdoctor.locks.locks import Hold, LockId
from lockdoctor.model.hold_lengths import CompleteHolds, HoldRecord
from lockdoctor.model.prior_runs import ClockAnchor
from lockdoctor.model.run_record import ForceReleasedHold, HoldEnd, ListedLeases, RunRecord
from tests.support.factories.history import (
    CLUSTER,
    ORDERS,
    a_clock,
    a_hold_seen,
    a_revision_time,
    a_run,
    load_prior_runs_at,
    stored,
)
from tests.support.factories.reports import NOON

MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86_400.0
WIDE = (b"/",)


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    """An empty history."""
    return history_place


def hold(number: int, lock: LockId = ORDERS) -> Hold:
    """Return a hold created just after the run at minute `number`."""
    return Hold(b"%s/%x" % (lock.name, number), 100 + 10 * number + 5)


def at(minute: float) -> float:
    return NOON + minute * MINUTE_S


def run_at(
    minute: float, *holds: int, lock: LockId = ORDERS, is_holder: bool = True, **fields: Any
) -> RunRecord:
    """Return a run at `minute` that sees the given holds."""
    moment = at(minute)
    sights = [
        a_hold_seen(moment, hold(number, lock), lock=lock, is_holder=is_holder) for number in holds
    ]
    marks = (a_revision_time(moment, 100 + 10 * int(minute)),)
    return a_run(moment, **{"revision_times": marks, "holds": sights, **fields})


def end(number: int, minute: float, *, is_released: bool | None) -> HoldEnd:
    return HoldEnd(hold(number), at(minute), is_released)


def watched(minute: float, holds: int = 1, longest_s: float = 5.0) -> dict[LockId, CompleteHolds]:
    """Return released holds that a watch saw from start to end, beginning just after `minute`."""
    revision = 100 + 10 * int(minute) + 1
    return {ORDERS: CompleteHolds(holds, 1.0, longest_s, revision, revision + 5, holds)}


def record(
    path: HistoryLocation, lock: LockId = ORDERS, clock: ClockAnchor | float = NOON + 30 * DAY_S
) -> HoldRecord | None:
    return load_prior_runs_at(path, clock, revision=10**6, holds=()).records.get(lock)


def required_record(path: HistoryLocation, lock: LockId = ORDERS) -> HoldRecord:
    stats = record(path, lock)
    assert stats is not None
    return stats


def test_lock_without_ended_hold_has_no_record(path: HistoryLocation) -> None:
    for run in (run_at(0, 0), run_at(1, 0)):
        stored(path, run)

    assert record(path) is None


@pytest.mark.parametrize(
    ("is_released", "released", "is_measured"),
    [(True, 1, True), (None, 0, True), (False, 0, False)],
)
def test_observed_end_counts_by_how_the_hold_ended(
    path: HistoryLocation,
    is_released: bool | None,  # noqa: FBT001
    released: int,
    is_measured: bool,  # noqa: FBT001
) -> None:
    """A hold that ended by a restart or a leak says nothing about normal hold times."""
    runs = [
        run_at(0),
        run_at(1, 0),
        run_at(5, 0, ends=[end(0, 7.0, is_released=is_released)]),
        run_at(10),
    ]
    for run in runs:
        stored(path, run)

    stats = required_record(path)
    assert (stats.released, stats.hours) == (released, released)
    assert stats.longest_s == (pytest.approx(7 * MINUTE_S, abs=0.1) if is_measured else 0.0)
    assert stats.since_at == pytest.approx(at(1), abs=0.1)


def test_unobserved_end_counts_only_toward_longest(path: HistoryLocation) -> None:
    """The hold began after minute 0 and ended by minute 3."""
    for run in (run_at(0), run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    stats = required_record(path)
    assert (stats.released, stats.hours, stats.released_after_s) == (0, 0, 0.0)
    assert stats.longest_s == pytest.approx(3 * MINUTE_S + 1, abs=0.1)


def test_hold_older_than_history_counts_from_first_run(path: HistoryLocation) -> None:
    """Its real age is unknown, and must not mask every later leak."""
    for run in (run_at(1, 0), run_at(2, 0), run_at(3)):
        stored(path, run)

    assert required_record(path).longest_s == pytest.approx(2 * MINUTE_S + 1, abs=0.1)


def test_wait_time_is_not_counted_as_hold_time(path: HistoryLocation) -> None:
    """The key existed for up to five minutes, but held the lock for at most two."""
    runs = [run_at(0), *(run_at(minute, 0, is_holder=False) for minute in (1, 2, 3)), run_at(4, 0)]
    for run in (*runs, run_at(5)):
        stored(path, run)

    assert required_record(path).longest_s == pytest.approx(2 * MINUTE_S + 1, abs=0.1)


def test_run_on_overlapping_prefix_narrows_hold_end(path: HistoryLocation) -> None:
    """Checks between two manual scans, days apart, no longer see the key."""
    for run in (
        run_at(0),
        run_at(1, 0, prefixes=WIDE),
        run_at(3),
        run_at(3000, prefixes=(b"/other/",)),
        run_at(6000, prefixes=WIDE),
    ):
        stored(path, run)

    assert required_record(path).longest_s == pytest.approx(3 * MINUTE_S + 1, abs=0.1)


def test_hold_last_seen_by_scan_of_other_prefix_is_counted(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0), run_at(4, 0, prefixes=(ORDERS.name,)), run_at(5)):
        stored(path, run)

    assert required_record(path).longest_s == pytest.approx(5 * MINUTE_S + 1, abs=0.1)


def test_hold_counts_once_when_overlapping_run_is_stored_late(path: HistoryLocation) -> None:
    ends = [end(0, 1.5, is_released=True)]
    late = run_at(1.2, 0, ends=ends)
    for run in (run_at(0), run_at(1, 0, ends=ends), run_at(3), late, run_at(4)):
        stored(path, run)

    assert required_record(path).released == 1


def test_force_released_hold_is_not_counted(path: HistoryLocation) -> None:
    """A force-release deletes the key just as a client does, so a watch sees a release."""
    for run in (run_at(0), run_at(1, 0)):
        stored(path, run)
    with open_history(path, a_clock(at(2))) as history:
        history.note_freed(CLUSTER, [ForceReleasedHold(hold(0), ORDERS)])
    for run in (run_at(2, 0, ends=[end(0, 2.1, is_released=True)]), run_at(7)):
        stored(path, run)

    stats = required_record(path)
    assert (stats.released, stats.longest_s) == (0, 0.0)


@pytest.mark.parametrize(("pause_s", "hours"), [(HOUR_S - 1.0, 1), (HOUR_S, 2)])
def test_distinct_hours_need_a_full_hour_between_runs(
    path: HistoryLocation, pause_s: float, hours: int
) -> None:
    """An hour starts at the end of the run that counted the previous one."""
    later = 1 / MINUTE_S + pause_s / MINUTE_S
    for minute in (0, 0.5, later):
        stored(path, run_at(minute, complete_holds=watched(2 * minute)))

    stats = required_record(path)
    assert (stats.hours, stats.released) == (hours, 3)


def test_locks_differing_only_by_id_share_a_record(path: HistoryLocation) -> None:
    one, other, third = (
        ORDERS._replace(name=b"/my-lock/user-%d" % user_id) for user_id in (17, 18, 19)
    )
    for run in (
        run_at(0, complete_holds={other: CompleteHolds(4, 1.0, 9.0, 101, 102, 4)}),
        run_at(1, 0, lock=one),
        run_at(100, 0, lock=one),
        run_at(101),
    ):
        stored(path, run)

    records = [required_record(path, lock) for lock in (one, other, third)]
    assert {stats.released for stats in records} == {4}
    assert len({stats.longest_s for stats in records}) == 1
    assert record(path, ORDERS) is None


def test_overlapping_watches_count_holds_once_and_keep_longest(path: HistoryLocation) -> None:
    for minute, longest_s in ((0, 5.0), (0, 9.0), (1, 7.0)):
        stored(
            path, run_at(minute, complete_holds=watched(minute, 3, longest_s)), a_clock(at(minute))
        )

    stats = required_record(path)
    assert (stats.released, stats.longest_s) == (6, 10.0)


def test_long_hold_is_pruned_after_a_month(tmp_path: Path) -> None:
    """Totals are kept per week, and pruned with the last run that added to them."""
    path = tmp_path / "history.sqlite3"
    for week, longest_s in enumerate((5000.0, 9.0, 7.0, 8.0, 6.0, 5.0)):
        minute = week * 7 * 24 * 60
        stored(path, run_at(minute, complete_holds=watched(minute, 2, longest_s)))
    before = required_record(path)
    now = a_clock(NOON + 36 * DAY_S)
    prune_file(path, now, keep_s=30 * DAY_S, max_bytes=10**9, wait_s=1.0)
    after = record(path, clock=now)

    assert (before.released, before.hours, before.longest_s) == (12, 6, 5001.0)
    assert after is not None
    assert (after.released, after.hours, after.longest_s) == (10, 5, 10.0)
    assert after.since_at == pytest.approx(NOON + 7 * DAY_S, abs=2.0)


def test_record_limit_evicts_least_recently_updated_lock(
    path: HistoryLocation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ended_holds, "MAX_RECORDS", 2)
    locks = [ORDERS._replace(name=b"/my-lock/%c" % letter) for letter in b"xyz"]
    for minute, lock in enumerate(locks):
        whole = CompleteHolds(1, 1.0, 2.0, 100 + minute, 100 + minute, 1)
        stored(path, run_at(minute, complete_holds={lock: whole}))

    assert [record(path, lock) is not None for lock in locks] == [False, True, True]


def seen_by(path: HistoryLocation, clocks: Sequence[ClockAnchor], *seen: int) -> HoldRecord | None:
    """Store a run per clock, 30m apart, of which those in `seen` see a hold; return its record."""
    for number, clock in enumerate(clocks):
        now = clock.wall_at
        sight = a_hold_seen(now, Hold(HELD.key, 100 + seen[0]))
        run = a_run(
            now,
            revision_times=(a_revision_time(now, 100 + number),),
            holds=[sight] if number in seen else [],
            listed=ListedLeases(lease_ids=[sight.lease_id], sessions=()),  # it outlives the key
        )
        stored(path, run, clock)
    return record(path, clock=a_clock(at(30 * len(clocks)), boot_id="last"))


HELD = hold(0)
YEAR_S = 365 * DAY_S


@pytest.mark.parametrize("seen", [(5, 6), (4, 5)])
@pytest.mark.parametrize("shift_s", [-YEAR_S, -5 * HOUR_S, 5 * HOUR_S, YEAR_S])
def test_machine_with_wrong_clock_does_not_inflate_hold(
    path: HistoryLocation, shift_s: float, seen: tuple[int, int]
) -> None:
    clocks = [
        a_clock(at(30 * number) + shift_s * is_other, boot_id="ab"[is_other])
        for number in range(10)
        for is_other in [number % 4 == 1]
    ]
    stats = seen_by(path, clocks, *seen)

    assert stats is None or stats.released_after_s <= 30 * MINUTE_S


@pytest.mark.parametrize("shift_s", [-YEAR_S, YEAR_S])
def test_clock_corrected_at_reboot_does_not_inflate_hold(
    path: HistoryLocation, shift_s: float
) -> None:
    clocks = [
        a_clock(at(30 * number) + shift_s * (number < 3), boot_id="ab"[number >= 3])
        for number in range(6)
    ]
    stats = seen_by(path, clocks, 2, 3)

    assert stats is None or stats.released_after_s <= 30 * MINUTE_S


def test_machines_with_correct_clocks_prove_long_hold(path: HistoryLocation) -> None:
    """A scheduler may run each check on a different machine."""
    clocks = [a_clock(at(30 * number), boot_id="abc"[number % 3]) for number in range(10)]
    stats = seen_by(path, clocks, *range(1, 6))

    assert stats is not None
    assert stats.released_after_s == pytest.approx(4 * 30 * MINUTE_S, abs=21.0)
    assert stats.released_after_s <= 4 * 30 * MINUTE_S


def kept_out(path: HistoryLocation, minute: float, number: int = 0) -> float | None:
    return load_prior_runs_at(
        path, at(minute), revision=10**6, holds=[hold(number)]
    ).blocking_since.get(hold(number))


def test_first_contention_time_is_kept(path: HistoryLocation) -> None:
    stored(path, run_at(0, 0))
    assert kept_out(path, 1) is None

    stored(path, run_at(5, 0, blocking_since={hold(0): at(4)}))
    stored(path, run_at(10, 0))
    stored(path, run_at(15, 0, blocking_since={hold(0): at(14)}))

    assert kept_out(path, 20) == pytest.approx(at(4))
    assert kept_out(path, 20, number=1) is None


def test_contention_and_hold_end_rows_are_swept(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0, 0, blocking_since={hold(0): NOON}, ends=[end(1, 0, is_released=True)]))

    def rows() -> list[int]:
        with contextlib.closing(sqlite3.connect(path)) as connection:
            counts = "SELECT (SELECT count(*) FROM kept_out), (SELECT count(*) FROM hold_end)"
            return list(connection.execute(counts).fetchone())

    with open_history(path, a_clock()) as history:
        for minute in range(1, SWEEP_AFTER_RUNS):
            history.record(run_at(minute))
        before = rows()
        history.record(run_at(SWEEP_AFTER_RUNS))

    assert (before, rows()) == ([1, 1], [0, 0])


def test_missing_tables_are_created_without_schema_bump(tmp_path: Path) -> None:
    """An earlier version with the same schema number must still be able to use the file."""
    path = tmp_path / "history.sqlite3"
    stored(path, run_at(0))
    with contextlib.closing(sqlite3.connect(path)) as connection:
        layout = connection.execute("PRAGMA user_version").fetchone()
        for table in ("hold_record", "hold_end", "kept_out"):
            connection.execute(f"DROP TABLE {table}")
    for run in (run_at(1, 0), run_at(2)):
        stored(path, run)

    assert required_record(path).longest_s > 0
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == layout
