"""Lease listings across runs: which leases are new, and which sessions ended."""

from collections.abc import Iterable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.model.run_record import ListedLeases
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.records.lease_lists import MAX_LISTINGS
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    a_clock,
    a_run,
    by_lease,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.reports import NOON, a_lease_sample

EVERY_S = 300.0


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    return history_place


def listed(*leases: int, sessions: Iterable[int] = ()) -> ListedLeases:
    ids = tuple(map(LeaseId, leases))
    return ListedLeases(lease_ids=ids, sessions=tuple(map(LeaseId, sessions)))


def added(prior: PriorRuns) -> list[tuple[set[int], int]]:
    """Return each listing's new leases and its number of ended sessions."""
    return [(set(listing.new), listing.ended) for listing in prior.listings]


def test_lease_is_new_only_in_first_listing(path: HistoryLocation) -> None:
    for number, leases in enumerate([(1, 2), (1, 2, 3), (1, 2, 3), (2, 3, 4)]):
        stored(path, a_run(NOON + EVERY_S * number, listed=listed(*leases)))

    prior = load_prior_runs_at(path, NOON + 1200, lease_ids=(2, 3, 4, 5))

    assert added(prior) == [(set(), 0), ({3}, 0), (set(), 0), ({4}, 0), ({5}, 0)]
    assert [listing.at for listing in prior.listings] == [
        *(NOON + EVERY_S * number for number in range(4)),
        NOON + 1200,
    ]


def test_ended_session_is_counted_by_first_run_that_misses_it(path: HistoryLocation) -> None:
    """Only leases seen kept alive and keyless count; others come and go with their locks."""
    stored(path, a_run(listed=listed(1, 2, 3, 4, sessions=[1, 2, 4])))
    stored(path, a_run(NOON + 300, listed=listed(1, 2, sessions=[1])))

    assert added(load_prior_runs_at(path, NOON + 600, lease_ids=(2,))) == [
        (set(), 0),
        (set(), 1),
        (set(), 1),
    ]
    assert added(load_prior_runs_at(path, NOON + 600, lease_ids=())) == [
        (set(), 0),
        (set(), 1),
        (set(), 2),
    ]


def test_run_without_listing_ends_no_sessions(path: HistoryLocation) -> None:
    stored(path, a_run())
    assert load_prior_runs_at(path, NOON + 60).listings == ()

    stored(path, a_run(NOON + 300, listed=listed(1, sessions=[1])))
    stored(path, a_run(NOON + 600))

    assert added(load_prior_runs_at(path, NOON + 900, lease_ids=(1,))) == [(set(), 0), (set(), 0)]


def test_listing_with_other_prefixes_or_limits_is_not_comparable(path: HistoryLocation) -> None:
    stored(path, a_run(listed=listed(1)))
    stored(path, a_run(NOON + 60, prefixes=(b"/other/",), listed=listed(1)))
    stored(path, a_run(NOON + 120, judged_by="scan", listed=listed(1)))

    listings = load_prior_runs_at(path, NOON + 300, lease_ids=(1,)).listings

    assert [listing.is_comparable for listing in listings] == [True, False, False, True]


def test_older_listing_stored_late_is_ignored(path: HistoryLocation) -> None:
    """A slow scan must not make leases that a newer check listed look ended."""
    stored(path, a_run(listed=listed(1)))
    stored(path, a_run(NOON + 30, listed=listed(1, 2, sessions=[2])))
    stored(path, a_run(NOON + 10, ended_at=NOON + 70, listed=listed(1)))

    assert added(load_prior_runs_at(path, NOON + 300, lease_ids=(1, 2))) == [
        (set(), 0),
        ({2}, 0),
        (set(), 0),
    ]


def test_future_listing_is_merged_into_the_next(path: HistoryLocation) -> None:
    stored(path, a_run(listed=listed(1, sessions=[1])))
    wrong = a_run(NOON + 86_400, listed=listed(2))
    stored(path, wrong, a_clock(NOON + 86_400, boot_id="b"))

    prior = load_prior_runs_at(path, a_clock(NOON + 300, boot_id="c"), lease_ids=(2, 3))

    assert added(prior) == [(set(), 0), ({2, 3}, 1)]


def test_restore_discards_earlier_listings(path: HistoryLocation) -> None:
    stored(path, a_run(listed=listed(1)))

    assert load_prior_runs_at(path, NOON + 300, revision=5, lease_ids=(1, 2)).listings == ()


def test_loaded_listings_are_capped(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite3"  # SQLite only: hundreds of runs are slow in PostgreSQL
    with open_history(path, a_clock()) as history:
        for number in range(MAX_LISTINGS + 5):
            history.record(a_run(NOON + number, listed=listed(*range(1, number + 2))))
    lease_ids = range(1, MAX_LISTINGS + 6)
    with open_history(path, a_clock(NOON + 900)) as history:
        listings = query_prior_runs(history, lease_ids=lease_ids).listings

    assert len(listings) == MAX_LISTINGS + 1
    assert not listings[0].new
    assert all(len(listing.new) == 1 for listing in listings[1:-1])


def test_lease_no_longer_seen_keyless_resets_keyless_since(path: HistoryLocation) -> None:
    """Its key may be outside the scanned prefixes, where only the listing shows the lease."""
    sample = a_lease_sample(lease_id=1, attached_keys=())
    stored(path, a_run(samples=by_lease(sample), listed=listed(1)))
    assert load_prior_runs_at(path, NOON + 60, lease_ids=(1,)).keyless_since == {1: NOON}

    stored(path, a_run(NOON + 300, listed=listed(1)))
    assert load_prior_runs_at(path, NOON + 360, lease_ids=(1,)).keyless_since == {}


def test_sessions_of_an_earlier_version_are_no_count_of_keyless_leases(history_place):
    listed = ListedLeases(lease_ids=(), sessions=())
    stored(history_place, a_run(sessions=3, listed=listed))
    stored(
        history_place, a_run(NOON + 60, sessions=9, listed=replace(listed, counted_at=NOON + 61))
    )

    assert load_prior_runs_at(history_place, NOON + 120).keyless_counts == ((NOON + 61, 9),)
