"""Copying a history between SQLite and PostgreSQL."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.run_record import FindingSeen, ListedLeases
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history import copying
from lockdoctor.history.copying import copy_history
from lockdoctor.history.reader import open_reader
from tests.support.factories.history import (
    ORDERS,
    a_clock,
    a_hold_seen,
    a_run,
    by_lease,
    load_prior_runs_at,
    stored,
)
from tests.support.factories.reports import NOON, a_lease_sample
from tests.support.postgres_server import PostgresServer


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A SQLite history with three runs and rows in most tables."""
    path = tmp_path / "old.sqlite3"
    for at in (NOON, NOON + 300, NOON + 600):
        run = a_run(
            at,
            holds=[a_hold_seen(at)],
            samples=by_lease(a_lease_sample(at=at)),
            findings=[FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)],
            listed=ListedLeases(lease_ids={LeaseId(1)}, sessions=[LeaseId(1)]),
        )
        stored(path, run)
    return path


def exported(place: HistoryLocation) -> list[dict[str, object]]:
    with open_reader(place, a_clock(NOON + 900)) as history:
        return list(history.export())


def test_round_trip_through_postgres_preserves_the_history(
    old: Path, postgres: PostgresServer, tmp_path: Path
) -> None:
    shared, back = postgres.new_database(), tmp_path / "back.sqlite3"

    there = copy_history(old, shared)
    again = copy_history(old, shared)
    copy_history(shared, back)

    assert (there.runs, there.was_begun, again) == (3, False, there._replace(was_begun=True))
    assert exported(old) == exported(shared) == exported(back)
    for place in (old, shared, back):
        stored(place, a_run(NOON + 900))
        prior_runs = load_prior_runs_at(place, NOON + 1200)
        assert (prior_runs.runs, [finding.runs for finding in prior_runs.findings]) == (4, [])


def test_interrupted_copy_resumes(
    old: Path, history_place: HistoryLocation, monkeypatch: pytest.MonkeyPatch
) -> None:
    insert = copying._insert

    def interrupted(table: str, columns: list[str]) -> str:
        if table == "hold":
            raise KeyboardInterrupt
        return insert(table, columns)

    monkeypatch.setattr(copying, "_insert", interrupted)
    with pytest.raises(KeyboardInterrupt):
        copy_history(old, history_place)
    monkeypatch.undo()

    assert copy_history(old, history_place).was_begun
    assert exported(history_place) == exported(old)


def test_copy_refuses_a_destination_with_other_runs(
    old: Path, history_place: HistoryLocation
) -> None:
    stored(history_place, a_run(cluster_id=1))
    before = exported(history_place)

    with pytest.raises(HistoryError, match="already contains other runs"):
        copy_history(old, history_place)

    assert exported(history_place) == before
