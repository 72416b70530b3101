"""A check that skips locks with cached verdicts stores the same holds as a full scan."""

from collections.abc import Collection, Iterator
from math import inf
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Hold, Kind
from lockdoctor.core.model.cached_verdicts import CachedVerdict, CacheUpdate
from lockdoctor.core.model.prior_runs import HistoryQuery
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.history.retention import DEFAULT_KEEP_S
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    CLUSTER,
    PREFIX,
    a_clock,
    a_hold_key,
    a_hold_seen,
    a_revision_time,
    a_run,
)
from tests.support.factories.reports import NOON

RUNS = 40
EVERY_S = 60.0
DAY_S = 86_400.0


def checks(rng: Random) -> Iterator[tuple[RunRecord, bool]]:
    """Yield runs under two sets of limits as locks come and go, and whether each uses the cache."""
    holds: set[Hold] = set()
    for number in range(RUNS):
        at, revision = NOON + number * EVERY_S, 100 * (number + 1)
        holds = {hold for hold in holds if rng.random() < 0.9}
        holds |= {
            Hold(b"/my-lock/orders/%x" % (revision + n), revision - n)
            for n in range(rng.randrange(3))
        }
        run = a_run(
            at,
            revision_times=(a_revision_time(at, revision),),
            holds=[a_hold_seen(at, hold) for hold in sorted(holds)],
            judged_by=rng.choice(["check", "check", "other"]),
        )
        yield run, rng.random() < 0.8


def store(place: HistoryLocation, run: RunRecord, examined: Collection[bytes]) -> None:
    """Store a check that skips cached locks, except `examined`, and caches the other verdicts."""
    keys = tuple(a_hold_key(seen.hold) for seen in run.holds)
    query = HistoryQuery(
        cluster_id=CLUSTER,
        revision=run.revision_times[0].revision,
        raft_term=2,
        prefixes=(PREFIX,),
        judged_by=run.judged_by,
        keys=keys,
    )
    state = CachedVerdict(Kind.LOCK, VerdictKind.HEALTHY, run.started_at, -inf, inf, inf, 2)
    with open_history(place, a_clock(run.started_at)) as history:
        cache = history.load_cached_verdicts(query)
        kept = [lock for lock in cache.locks if lock[0].key not in examined]
        skipped = {key.key for key, _ in kept}
        stored = [key.key for key, _ in cache.locks]
        cached = CacheUpdate(
            turn=cache.turn,
            skipped=kept,
            dropped=(*cache.stale_keys, *(key for key in stored if key not in skipped)),
            added={key.key: (key, state) for key in keys if key.key not in skipped},
        )
        seen = [sight for sight in run.holds if sight.hold.key not in skipped]
        history.record(replace(run, holds=seen, cached=cached))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_cached_and_full_runs_store_the_same_holds(
    history_place: HistoryLocation, tmp_path: Path, seed: int
) -> None:
    rng, uncached = Random(seed), tmp_path / "whole"  # noqa: S311 - no secret
    for run, uses_cache in checks(rng):
        with open_history(uncached, a_clock(run.started_at)) as history:
            history.record(run)
        if uses_cache:
            keys = {seen.hold.key for seen in run.holds if rng.random() < 0.1}
            store(history_place, run, keys)
        else:
            with open_history(history_place, a_clock(run.started_at)) as history:
                history.record(run)

    now = a_clock(NOON + DAY_S)
    with open_reader(uncached, now) as one, open_reader(history_place, now) as other:
        expected, actual = (
            one.find_records(b"/my-lock/orders"),
            other.find_records(b"/my-lock/orders"),
        )

    assert len(expected.holds) > RUNS / 2
    assert actual.holds == expected.holds
    assert expected.usual
    assert actual.usual == expected.usual


def test_run_that_is_stored_late_keeps_the_sighting_of_a_check_that_skipped_the_lock(
    history_place: HistoryLocation,
) -> None:
    with open_history(history_place, a_clock(NOON)) as serve:
        for at in (NOON + 60, NOON + 240):
            store(history_place, a_run(at), examined=())
        serve.record(a_run(NOON, ended_at=NOON + 300, command="serve", judged_by="serve"))

    with open_reader(history_place, a_clock(NOON + DAY_S)) as reader:
        (hold,) = reader.find_records(b"/my-lock/orders").holds

    assert hold.last_asked_at == NOON + 240


def test_cached_hold_keeps_its_age_after_first_run_is_pruned(tmp_path: Path) -> None:
    place = tmp_path / "history"
    days = int(DEFAULT_KEEP_S / DAY_S) + 5
    for day in range(days):
        at = NOON + day * DAY_S
        store(place, a_run(at, revision_times=(a_revision_time(at, 100 + day),)), ())
        with open_history(place, a_clock(at + 2)) as history:
            history.prune()

    with open_reader(place, a_clock(NOON + days * DAY_S)) as reader:
        (hold,) = reader.find_records(b"/my-lock/orders").holds
        runs = reader.runs()

    assert len(runs) < days
    assert hold.first_answered_at == pytest.approx(NOON, abs=0.1)
    assert hold.last_asked_at == NOON + (days - 1) * DAY_S
    assert hold.runs == days
