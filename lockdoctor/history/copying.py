"""Copy a history between SQLite files and PostgreSQL databases, and verify the copy."""

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.database import queries
from lockdoctor.history.database.queries import Connection, sql, transaction
from lockdoctor.history.database.sqlite import (
    connect,
    connect_read_only,
    read_format,
    translating_errors,
)
lazy from lockdoctor.history.database import postgres  # optional extra

COPY_WAIT_S = 5.0
"""How long a copy waits for another run's write lock."""

MAX_COPY_S = 3600.0
"""The timeout for one PostgreSQL transaction of a copy."""

_as_json = json.JSONEncoder(default=bytes.hex).encode
"""Normalizes a row for hashing: SQLite and PostgreSQL return the same values in other types."""

type Tables = Mapping[str, Sequence[str]]
"""Column names by table. Each table comes after those that its foreign keys refer to."""


class CopyResult(NamedTuple):
    """The outcome of a copy."""

    runs: int
    rows: int
    """The number of rows in all tables."""
    was_begun: bool
    """Whether the target already had rows from an interrupted copy."""


class _Fingerprint(NamedTuple):
    """A table's row count and checksum, for comparing it across databases."""

    rows: int
    digests: int
    """The sum of the rows' digests, which does not depend on their order."""


class _Database(Struct, frozen=True, kw_only=True):
    """The source or the target of a copy, in either SQLite or PostgreSQL."""

    connection: Connection
    rows: Callable[[str], Iterable[Any]]
    """Runs a query, and returns the rows as they arrive."""
    begin: Callable[[], AbstractContextManager[None]]
    """Begins a transaction."""

    def fingerprints(self, tables: Tables) -> dict[str, _Fingerprint]:
        """Return the number of rows and a checksum for each table."""
        fingerprints = {}
        for table, columns in tables.items():
            rows = digests = 0
            for row in self.rows(_select(table, columns)):
                digest = blake2b(_as_json(tuple(row)).encode(), digest_size=8).digest()
                rows, digests = rows + 1, digests + int.from_bytes(digest, "big")
            fingerprints[table] = _Fingerprint(rows, digests)
        return fingerprints


def copy_history(source: HistoryLocation, target: HistoryLocation) -> CopyResult:
    """
    Copy a history, one table per transaction, and verify the result.

    An interrupted copy resumes with the missing tables. The source is not changed.

    Raises:
        HistoryError: The target contains other runs, it differs after the copy, or either side is
            unusable.
    """
    # Opening the target would migrate it, and it may be the backup for going back to that release.
    if 0 < _read_format(target) < len(queries.STEPS):
        raise HistoryError(
            f"{target} is from an older lockdoctor. Copy to a new file or an empty database."
        )
    with (
        _open_database(source, only_reads=True) as source_db,
        _open_database(target) as target_db,
        source_db.begin(),
    ):
        tables = _schema_tables()
        expected = source_db.fingerprints(tables)
        with target_db.begin():
            existing = target_db.fingerprints(tables)
        missing = [table for table in tables if existing[table] != expected[table]]
        # Tables are copied atomically, so an interrupted copy leaves each one complete or empty.
        if any(existing[table].rows for table in missing):
            raise HistoryError(
                f"{target} already contains other runs. Copy to a new file or an empty database."
            )
        for table in missing:
            with target_db.begin():
                target_db.connection.executemany(
                    _insert(table, tables[table]), source_db.rows(_select(table, tables[table]))
                )
        with target_db.begin():
            if not isinstance(target, Path):
                _advance_sequences(target_db.connection, tables)
            is_equal = target_db.fingerprints(tables) == expected
    if not is_equal:
        raise HistoryError(
            f"The copy {target} differs from {source}: another run wrote to it. Delete it and"
            " copy again."
        )
    rows = sum(table.rows for table in expected.values())
    return CopyResult(expected["run"].rows, rows, any(table.rows for table in existing.values()))


def _read_format(place: HistoryLocation) -> int:
    """Return a history's schema version; 0 if it is missing or unusable."""
    with suppress(HistoryError):
        if isinstance(place, Path):
            return read_format(place, COPY_WAIT_S)
        with closing(postgres.connect_read_only(place, 0)) as database:
            return postgres.read_schema_version(database)
    return 0


def _schema_tables() -> Tables:
    """Return the current schema's tables and columns, read from an in-memory database."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as model:
        queries.migrate(model)
        names = [name for (name,) in model.execute(sql("tables")).fetchall()]
        return {
            name: [column[1] for column in model.execute(f"PRAGMA table_info({name})")]
            for name in names
        }


@contextmanager
def _open_database(place: HistoryLocation, *, only_reads: bool = False) -> Iterator[_Database]:
    if isinstance(place, Path):
        connection = (
            connect_read_only(place, COPY_WAIT_S) if only_reads else connect(place, COPY_WAIT_S)
        )
        begin = partial(transaction, connection, writes=not only_reads)
        with closing(connection), translating_errors(place):
            yield _Database(connection=connection, rows=connection.execute, begin=begin)
        return
    kind = "ISOLATION LEVEL REPEATABLE READ" + " READ ONLY" * only_reads
    # Rows are copied as they are, so the source needs the current schema too.
    database = (
        postgres.connect_read_only(place, len(queries.STEPS))
        if only_reads
        else postgres.connect(place, COPY_WAIT_S)
    )
    with closing(database):
        begin = partial(database.transaction, kind, timeout_s=MAX_COPY_S)
        yield _Database(connection=database, rows=database.stream, begin=begin)


def _select(table: str, columns: Sequence[str]) -> str:
    return f"SELECT {', '.join(columns)} FROM {table}"  # noqa: S608 - names of our own tables


def _insert(table: str, columns: Sequence[str]) -> str:
    places = ", ".join("?" * len(columns))
    return f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})"  # noqa: S608 - as above


def _advance_sequences(connection: Connection, tables: Tables) -> None:
    """Advance PostgreSQL's ID sequences past the copied rows. SQLite does that by itself."""
    for table in (table for table, columns in tables.items() if "id" in columns):
        connection.execute(
            f"SELECT setval(pg_get_serial_sequence('{table}', 'id'), max(id)) FROM {table}"  # noqa: S608 - as above
        )
