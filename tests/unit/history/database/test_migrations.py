"""Schema migrations of the SQLite history."""

import contextlib
import sqlite3
from pathlib import Path

import pytest

from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.history.database.columns import encode_prefixes
from lockdoctor.history.database.queries import APPLICATION_ID, STEPS, migrate, schema_version
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    BOOT,
    CLUSTER,
    HOLD,
    ORDERS,
    PREFIX,
    SINCE_BOOT_S,
    a_clock,
    a_run,
    load_prior_runs_at,
    stored,
)
from tests.support.factories.reports import NOON


def schema(connection: sqlite3.Connection) -> list[tuple[str, str]]:
    rows = connection.execute("SELECT name, sql FROM sqlite_master WHERE sql NOT NULL")
    return sorted((name, sql) for name, sql in rows if not name.startswith("sqlite_"))


@pytest.mark.parametrize("taken", range(len(STEPS) + 1))
def test_every_schema_version_migrates_to_current(tmp_path: Path, taken: int) -> None:
    old, fresh = tmp_path / "old.sqlite3", tmp_path / "fresh.sqlite3"
    with contextlib.closing(sqlite3.connect(old, isolation_level=None)) as connection:
        migrate(connection, STEPS[:taken])
    for path in (old, fresh):
        stored(path, a_run())

    with (
        contextlib.closing(sqlite3.connect(old)) as one,
        contextlib.closing(sqlite3.connect(fresh)) as other,
    ):
        assert schema(one) == schema(other)
        assert schema_version(one) == schema_version(other) == len(STEPS)
    assert load_prior_runs_at(old, NOON + 300).runs == 1


def test_failed_step_undoes_the_steps_before_it() -> None:
    steps = (("CREATE TABLE one (id)",), ("CREATE TABLE two (id)", "CREATE TABLE one (id)"))
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        with pytest.raises(sqlite3.OperationalError):
            migrate(connection, steps)

        assert (schema(connection), schema_version(connection)) == ([], 0)
        assert not connection.in_transaction


def test_migrating_twice_is_a_no_op() -> None:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        migrate(connection)
        migrate(connection)

        assert schema_version(connection) == len(STEPS)


def test_new_database_sets_application_id_and_pragmas(tmp_path: Path) -> None:
    with open_history(tmp_path / "history.sqlite3", a_clock()) as history:
        pragmas = {
            name: history._connection.execute(f"PRAGMA {name}").fetchone()[0]
            for name in ("application_id", "auto_vacuum", "journal_mode", "synchronous")
        }

    incremental, normal = 2, 1
    assert pragmas == {
        "application_id": APPLICATION_ID,
        "auto_vacuum": incremental,
        "journal_mode": "wal",
        "synchronous": normal,
    }


def test_schema_1_findings_are_ignored_after_migration(tmp_path: Path) -> None:
    """Schema 1 stored neither a finding's subject nor the limits that produced it."""
    path = tmp_path / "history.sqlite3"
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as connection:
        migrate(connection, STEPS[:1])
        connection.execute("INSERT INTO clock VALUES (1, ?, ?)", (BOOT, NOON - SINCE_BOOT_S))
        connection.execute("INSERT INTO lineage VALUES (1, ?)", (f"{CLUSTER:016x}",))
        prefixes = encode_prefixes((PREFIX,))
        run = (1, 1, "check", prefixes, 1, NOON, NOON + 1, 5, 99, 2, 1, 1, 1, 4)
        connection.execute("INSERT INTO run VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?)", run)
        finding = (1, 1, "leaked-lock", "mutex", ORDERS.name, 1, NOON, 7, 1)
        connection.execute("INSERT INTO finding VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", finding)

    prior = load_prior_runs_at(path, NOON + 300)
    assert (prior.runs, prior.findings, prior.listings) == (1, (), ())

    leak = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS, hold=HOLD)
    stored(path, a_run(NOON + 300, findings=[leak]))
    prior = load_prior_runs_at(path, NOON + 600)
    assert (prior.runs, [finding.runs for finding in prior.findings]) == (2, [1])
