"""The record of a lock family's previous holds, in SQLite and PostgreSQL."""

import contextlib
import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold, LockId
from lockdoctor.core.model.hold_lengths import HoldBounds, HoldRecord, PastHold
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.run_record import ForceReleasedHold, ListedLeases, RunRecord
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.history.records import hold_records
from lockdoctor.history.retention import prune_file
from lockdoctor.history.save_run import SWEEP_AFTER_RUNS
from lockdoctor.history.sqlite_store import open_history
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
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.reports import HOLDER, NOON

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


def end(number: int, minute: float, ending: Ending = Ending.RELEASED) -> PastHold:
    """Return `hold(number)` as a watch saw it end."""
    revision = 100 + int(10 * minute) + 6
    fields = {"ended_at": at(minute), "watch_revision": revision, "ending": ending}
    return a_past_hold(hold=hold(number), length_s=(minute - number) * MINUTE_S, **fields)


def watched(
    minute: float, holds: int = 1, length_s: float = 5.0, lock: LockId = ORDERS
) -> list[PastHold]:
    """Return released holds that a watch saw from start to end, at `minute`."""
    first = int(1000 * minute) + 1
    return [
        a_past_hold(number, length_s, lock=lock, ended_at=at(minute), watch_revision=number)
        for number in range(first, first + holds)
    ]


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


def only_hold(path: HistoryLocation, *runs: RunRecord) -> PastHold:
    """Store the runs, and return the one hold that is on record then."""
    for run in runs:
        stored(path, run)
    (past,) = required_record(path).holds
    return past


@pytest.mark.parametrize("ending", [Ending.RELEASED, Ending.EXPIRED, Ending.UNKNOWN])
def test_end_that_a_watch_saw_is_recorded_once(path: HistoryLocation, ending: Ending) -> None:
    watch = run_at(5, 0, ended=[end(0, 5, ending)])
    past = only_hold(path, run_at(0), run_at(1, 0), watch, run_at(10), run_at(15))

    assert (past.ending, past.count, past.at_most_s) == (ending, 1, 5 * MINUTE_S)


def test_runs_before_and_after_bound_an_unobserved_hold(path: HistoryLocation) -> None:
    """Absent at minute 0, seen at 1 and 2, gone at 3: the hold lasted one to three minutes."""
    past = only_hold(path, run_at(0), run_at(1, 0), run_at(2, 0), run_at(3))

    assert past.ending is Ending.UNKNOWN
    assert (past.at_least_s, past.at_most_s) == pytest.approx((MINUTE_S, 3 * MINUTE_S + 1), abs=0.1)


ALIVE = ListedLeases(lease_ids=[HOLDER], sessions=())


def test_hold_older_than_history_has_no_upper_bound_and_sets_no_example(
    path: HistoryLocation,
) -> None:
    """It may have been a leader for weeks."""
    past = only_hold(path, run_at(1, 0), run_at(2, 0), run_at(3, listed=ALIVE))

    assert (past.ending, past.at_most_s, past.is_healthy) == (Ending.RELEASED, None, False)


def test_waiter_that_left_and_run_on_other_prefixes_end_no_hold(path: HistoryLocation) -> None:
    runs = run_at(0), run_at(1, 0, is_holder=False), run_at(2, 1), run_at(3, prefixes=(b"/x/",))
    for run in runs:
        stored(path, run)

    assert record(path) is None


def counted(minute: float, *holds: int, before: str | None, after: str | None) -> RunRecord:
    return run_at(minute, *holds, expiries_before=before, expiries_after=after)


@pytest.mark.parametrize(
    ("states", "ending"),
    [
        ("aa aa aa", Ending.RELEASED),
        ("ab bb bb", Ending.RELEASED),  # the expiry preceded the last sight of the key
        ("aa -- aa", Ending.RELEASED),  # as after a scan by hand
        ("aa aa bb", Ending.UNKNOWN),
        ("aa aa ab", Ending.UNKNOWN),  # just before the read that missed the key
        ("aa ab bb", Ending.UNKNOWN),  # just after the read that saw it
        ("aa aa a-", Ending.UNKNOWN),
        ("-- -- aa", Ending.UNKNOWN),
        ("-- -- --", Ending.UNKNOWN),
    ],
)
def test_hold_was_released_if_no_lease_expired_since_it_was_last_seen(
    path: HistoryLocation, states: str, ending: Ending
) -> None:
    """Each run has two states of the counter: from before and after its read of the keys."""
    known = [[None if state == "-" else state for state in pair] for pair in states.split()]
    runs = [
        counted(minute, *holds, before=before, after=after)
        for (minute, *holds), (before, after) in zip([(0,), (1, 0), (2,)], known, strict=True)
    ]

    assert only_hold(path, *runs).ending is ending


def test_count_first_read_after_the_hold_ended_proves_nothing(path: HistoryLocation) -> None:
    elsewhere = run_at(2, prefixes=(b"/other/",), expiries_before="a", expiries_after="a")
    past = only_hold(path, run_at(0), run_at(1, 0), elsewhere, counted(3, before="a", after="a"))

    assert past.ending is Ending.UNKNOWN


@pytest.mark.parametrize("was_reported", [True, False])
@pytest.mark.parametrize(
    "later",
    [[counted(2, before="a", after="a"), run_at(3)], [run_at(2, 1, listed=ALIVE)]],
    ids=["closed", "unlocked"],
)
def test_reported_hold_sets_no_example_however_it_ended(
    path: HistoryLocation, later: list[RunRecord], *, was_reported: bool
) -> None:
    """A deploy also closes the session of a leak, and an operator deletes its key."""
    reported = run_at(1, 0, reported=[hold(0)] * was_reported, expiries_before="a")
    other_lease = [
        replace(run, holds=[replace(seen, lease_id=7) for seen in run.holds]) for run in later
    ]
    past = only_hold(path, run_at(0), reported, *other_lease)

    assert (past.ending, past.is_healthy) == (Ending.RELEASED, not was_reported)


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
    ended = [end(0, 1.5)]
    late = run_at(1.2, 0, ended=ended)
    past = only_hold(path, run_at(0), run_at(1, 0, ended=ended), run_at(3), late, run_at(4))

    assert past.count == 1


def test_watch_that_is_stored_later_tells_an_unknown_ending(path: HistoryLocation) -> None:
    watch = run_at(1.2, 0, ended=[end(0, 1.5)])
    past = only_hold(path, run_at(0), run_at(1, 0), run_at(3), watch)

    assert (past.ending, past.count) == (Ending.RELEASED, 1)


@pytest.mark.parametrize("is_watch_first", [True, False])
def test_force_release_overrides_what_a_watch_saw(
    path: HistoryLocation, *, is_watch_first: bool
) -> None:
    """A force-release deletes the key just as a client does, so a watch sees a release."""
    watch = run_at(2, 0, ended=[end(0, 2)])
    for run in (run_at(0), run_at(1, 0), *[watch] * is_watch_first):
        stored(path, run)
    with open_history(path, a_clock(at(2))) as history:
        history.note_freed(CLUSTER, [ForceReleasedHold(hold(0), ORDERS)])
    past = only_hold(path, watch, run_at(7, listed=ALIVE))

    assert (past.ending, past.count) == (Ending.FORCE_RELEASED, 1)
    assert load_prior_runs_at(path, at(8), revision=10**6, holds=()).forced == {hold(0)}


def test_force_released_hold_is_loaded_at_once_for_its_own_cluster(path: HistoryLocation) -> None:
    stored(path, run_at(1, 0))
    with open_history(path, a_clock(at(2))) as server, open_history(path, a_clock(at(2))) as revoke:
        assert server.load_freed(CLUSTER, ()) == set()

        revoke.note_freed(CLUSTER, [ForceReleasedHold(hold(0), ORDERS)])

        assert server.load_freed(CLUSTER, ()) == {hold(0)}
        assert server.load_freed(CLUSTER + 1, ()) == set()


def test_hold_that_may_have_been_force_released_is_no_release(path: HistoryLocation) -> None:
    for run in (run_at(0), run_at(1, 0)):
        stored(path, run)
    with open_history(path, a_clock(at(2))) as history:
        history.note_freed(CLUSTER, [ForceReleasedHold(hold(0), None)])

    assert only_hold(path, run_at(3, listed=ALIVE)).ending is Ending.UNKNOWN


def test_locks_differing_only_by_id_share_a_record(path: HistoryLocation) -> None:
    one, other, third = (
        ORDERS._replace(name=b"/my-lock/user-%d" % user_id) for user_id in (17, 18, 19)
    )
    stored(path, run_at(0, ended=watched(0, 4, lock=other) + watched(1, 2, lock=one)))

    assert {required_record(path, lock).released for lock in (one, other, third)} == {6}
    assert record(path, ORDERS) is None
    with open_reader(path, a_clock(at(2))) as reader:
        (usual,) = reader.find_records(one.name).usual
        assert [family.name for family in reader.hold_records(CLUSTER)] == [b"/my-lock/user-#"]
    assert (usual.lock_name, usual.holds, usual.ending) == (b"/my-lock/user-*", 6, Ending.RELEASED)


def test_overlapping_watches_count_holds_once(path: HistoryLocation) -> None:
    """Most of the holds that the first one stored are no longer there to compare with."""
    for minute in (0, 0, 1):
        stored(path, run_at(minute, ended=watched(minute, 300)))

    stats = required_record(path)
    assert stats.measure(Ending.RELEASED) == HoldBounds(holds=600, shortest_s=5.0, longest_s=5.0)
    assert len(stats.holds) < 20


def test_long_holds_are_pruned_after_a_month(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"
    for week, length_s in enumerate((5000.0, 9.0, 7.0, 8.0, 6.0, 5.0)):
        minute = week * 7 * 24 * 60
        stored(path, run_at(minute, ended=watched(minute, 50, length_s)))
    now = a_clock(NOON + 36 * DAY_S)
    before = record(path, clock=now)
    prune_file(path, now, keep_s=30 * DAY_S, max_bytes=10**9, wait_s=1.0)
    after = record(path, clock=now)

    assert before is not None
    assert (before.released, before.hours, before.usual_max_s) == (300, 6, 10_000.0)
    assert after is not None
    assert (after.released, after.hours, after.usual_max_s) == (250, 5, 18.0)


def test_record_limit_evicts_least_recently_updated_lock(
    path: HistoryLocation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hold_records, "MAX_PAST_HOLDS", 2)
    locks = [ORDERS._replace(name=b"/my-lock/%c" % letter) for letter in b"xyz"]
    for minute, lock in enumerate(locks):
        stored(path, run_at(minute, ended=watched(minute, lock=lock)))

    assert [record(path, lock) is not None for lock in locks] == [False, True, True]


def test_export_has_each_ending_and_the_lengths_of_released_holds(path: HistoryLocation) -> None:
    for run in (run_at(1, 0, ended=[end(0, 1, Ending.EXPIRED)]), run_at(2, ended=watched(2, 3))):
        stored(path, run)

    with open_reader(path, a_clock(at(3))) as reader:
        records = [(row["record"], row["ending"]) for row in reader.export() if "ending" in row]

    assert records == [("hold", Ending.EXPIRED), ("usual-hold", Ending.RELEASED)]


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

    assert stats is None or stats.holds[0].at_least_s <= 30 * MINUTE_S


@pytest.mark.parametrize("shift_s", [-YEAR_S, YEAR_S])
def test_clock_corrected_at_reboot_does_not_inflate_hold(
    path: HistoryLocation, shift_s: float
) -> None:
    clocks = [
        a_clock(at(30 * number) + shift_s * (number < 3), boot_id="ab"[number >= 3])
        for number in range(6)
    ]
    stats = seen_by(path, clocks, 2, 3)

    assert stats is None or stats.holds[0].at_least_s <= 30 * MINUTE_S


def test_machines_with_correct_clocks_prove_long_hold(path: HistoryLocation) -> None:
    """A scheduler may run each check on a different machine."""
    clocks = [a_clock(at(30 * number), boot_id="abc"[number % 3]) for number in range(10)]
    stats = seen_by(path, clocks, *range(1, 6))

    assert stats is not None
    assert stats.holds[0].at_least_s == pytest.approx(4 * 30 * MINUTE_S, abs=21.0)
    assert stats.holds[0].at_least_s <= 4 * 30 * MINUTE_S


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
    stored(path, run_at(0, 0, blocking_since={hold(0): NOON}))
    with open_history(path, a_clock()) as history:
        history.note_freed(CLUSTER, [ForceReleasedHold(hold(0), None)])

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
