"""Retention, size and speed of the history."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.history.reader import open_reader
from lockdoctor.history.retention import DEFAULT_KEEP_S, used_bytes
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_hold_key,
    a_hold_seen,
    a_revision_time,
    a_run,
    by_lease,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.reports import NOON, a_lease_sample

DAY = 86_400.0


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "history.sqlite3"


def hold(number: int) -> Hold:
    return Hold(b"/my-lock/%06d/32698f1c0a1b2c3d" % number, 10 + number)


def a_check(at: float, locks: int, *, first: int = 0, **fields: object) -> RunRecord:
    """Return a check that sees `locks` locks, each on its own lease."""
    numbers = range(first, first + locks)
    return a_run(
        at,
        holds=[a_hold_seen(at, hold(n), lease_id=1 + n) for n in numbers],
        samples=by_lease(*(a_lease_sample(at=at, lease_id=1 + n) for n in numbers)),
        **fields,
    )


def size(path: Path) -> int:
    return path.stat().st_size


def test_prune_deletes_old_runs_and_holds_only_they_saw(path: Path) -> None:
    stored(path, a_check(NOON, 3))
    later = NOON + DEFAULT_KEEP_S - 10
    stored(path, a_check(later, 1))
    now = NOON + DEFAULT_KEEP_S + 10
    with open_history(path, a_clock(now)) as history:
        history.prune()
        keys = [a_hold_key(hold(n), lease_id=1 + n) for n in range(3)]
        prior = query_prior_runs(history, keys=keys, lease_ids=(1, 2, 3))

    assert prior.runs == 1
    assert {h: seen.first_answered_at for h, seen in prior.holds.items()} == {hold(0): NOON + 0.01}
    assert [sample.asked_at for sample in prior.samples[a_lease_sample(lease_id=1).lease_id]] == [
        NOON,
        later,
    ]
    assert len(prior.samples) == 1


@pytest.mark.parametrize("ahead_s", [10 * DAY, 3650 * DAY])
@pytest.mark.parametrize("boot_id", ["b", None])
def test_clock_ahead_after_reboot_prunes_no_recent_runs(
    path: Path, ahead_s: float, boot_id: str | None
) -> None:
    with open_history(path, a_clock(NOON + 29 * DAY)) as history:
        for number in range(29):
            at = NOON + number * DAY
            history.record(a_run(at, holds=[a_hold_seen(at)]))
    for number in range(20):
        at = NOON + 29 * DAY + ahead_s + 300 * number
        with open_history(path, a_clock(at, boot_id=boot_id)) as ahead:
            ahead.record(a_run(at, holds=[a_hold_seen(at)]))
            for _ in range(3):
                ahead.prune()

    prior = load_prior_runs_at(path, NOON + 30 * DAY)

    assert prior.runs == 29
    assert prior.holds[HOLD].first_answered_at == NOON + 0.01


def test_alternating_wrong_clock_prunes_nothing(path: Path) -> None:
    for number in range(40):
        at = NOON + 600 * number + 3650 * DAY * (number % 2)
        with open_history(path, a_clock(at, boot_id=str(number))) as history:
            history.record(a_run(at))
            history.prune()

    with open_reader(path, a_clock(NOON + DAY, boot_id="z")) as reader:
        assert len(reader.runs()) == 40


def test_daily_reboots_do_not_prevent_pruning(path: Path) -> None:
    for number in range(40):
        at = NOON + number * DAY
        with open_history(path, a_clock(at, boot_id=str(number))) as history:
            history.record(a_run(at))
            history.prune()

    with open_reader(path, a_clock(NOON + 40 * DAY, boot_id="z")) as reader:
        assert len(reader.runs()) == 31


def test_size_limit_prunes_oldest_runs_and_keeps_latest(path: Path) -> None:
    limit = 400_000
    with open_history(path, a_clock(NOON + DAY)) as history:
        for number in range(60):
            run = a_check(NOON + 300 * number, 100, first=100 * number)
            history.record(run)
            history.prune(max_bytes=limit)
            assert used_bytes(history._connection) <= limit
        with open_reader(path, a_clock(NOON + DAY)) as reader:
            kept = [record["key"] for record in reader.export() if record["record"] == "hold"]
        history.prune(max_bytes=1)
        assert query_prior_runs(history, holds=()).runs == 1

    assert kept == sorted(hold(n).key for n in range(6000 - len(kept), 6000))
    assert 100 <= len(kept) < 3000
    assert size(path) < 2 * limit


def test_repeated_pruning_shrinks_file(path: Path) -> None:
    with open_history(path, a_clock(NOON + 2 * DEFAULT_KEEP_S)) as history:
        history.record(a_check(NOON, 20_000))
        history.record(a_run(NOON + 2 * DEFAULT_KEEP_S))
        large = used_bytes(history._connection)
        for _ in range(10):
            history.prune()

    assert large > 4_000_000
    assert size(path) < 1_100_000  # the free pages reserved for the next run, plus slack


def test_lineages_without_runs_are_pruned(path: Path) -> None:
    for number in range(3):
        stored(path, a_run(NOON + number, cluster_id=number))
    with open_history(path, a_clock(NOON + 2 * DEFAULT_KEEP_S)) as history:
        history.record(a_run(NOON + 2 * DEFAULT_KEEP_S, cluster_id=9))
        history.prune()
        count = history._connection.execute("SELECT count(*) FROM lineage").fetchone()[0]

    assert count == 1


def checks(number: int, locks: int) -> Iterator[RunRecord]:
    for index in range(number):
        at = NOON + 300 * index
        yield a_check(at, locks, revision_times=(a_revision_time(at, 100 + index),), sessions=3)


@pytest.mark.slow
def test_unchanged_locks_are_stored_once(path: Path) -> None:
    runs = 600
    with open_history(path, a_clock(NOON + 300 * runs)) as history:
        sizes = []
        for number, run in enumerate(checks(runs, 200)):
            history.record(run)
            if number in (0, runs // 2, runs - 1):
                sizes.append(used_bytes(history._connection))
        prior = query_prior_runs(history, revision=100 + runs, holds=[hold(7)], lease_ids=(8,))

    first, half, whole = sizes
    assert (whole - first) / runs < 500
    assert whole - half == pytest.approx(half - first, rel=0.2)
    assert prior.runs == runs
    assert prior.holds[hold(7)].first_answered_at == NOON + 0.01
    assert len(next(iter(prior.samples.values()))) == 4


@pytest.mark.benchmark
def test_ten_thousand_locks_load_and_store_within_5s(path: Path) -> None:
    """The bound allows for busy machines; an idle one needs under a second."""
    locks = 10_000
    holds, leases = [hold(n) for n in range(locks)], range(1, locks + 1)
    first, second = a_check(NOON, locks), a_check(NOON + 300, locks)
    stored(path, first)

    began = time.process_time()
    with open_history(path, a_clock(NOON + 300)) as history:
        prior = query_prior_runs(history, holds=holds, lease_ids=leases)
        history.record(second)
        history.prune()
    took_s = time.process_time() - began

    assert len(prior.holds) == len(prior.samples) == locks
    assert took_s < 5
