"""Copy a history from one place to another, and verify the copy."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from msgspec import Struct

from lockdoctor.errors import HistoryError
from lockdoctor.files.paths import HistoryPlace
from lockdoctor.history.database import migrations
from lockdoctor.history.database.connection import (
    add_tables,
    connect,
    connect_to_read,
    transaction,
    translating_errors,
)
from lockdoctor.history.database.queries import Connection, sql

WAIT_S = 5.0
"""The maximum time to wait for a run that is writing, in seconds."""

MAX_COPY_S = 3600.0
"""The maximum time for one transaction of a copy, in seconds."""

_as_json = json.JSONEncoder(default=bytes.hex).encode
"""Both databases give the same numbers, texts and bytes; their types for a row differ."""

Tables: TypeAlias = "Mapping[str, Sequence[str]]"
"""The columns of each table; the tables follow those to which their rows refer."""


class Copied(NamedTuple):
    """What a copy has."""

    runs: int
    rows: int
    """The rows of all tables."""
    was_begun: bool
    """Whether an interrupted copy had a part of them already."""


class _Fingerprint(NamedTuple):
    rows: int
    digests: int
    """The sum of the digests of the rows, whatever their order."""


class _Side(Struct, frozen=True, kw_only=True):
    """One of the two histories."""

    connection: Connection
    rows: Callable[[str], Iterable[Any]]
    """Runs a query, and returns the rows as they arrive."""
    begin: Callable[[], AbstractContextManager[None]]
    """Begins a transaction."""

    def fingerprints(self, tables: Tables) -> dict[str, _Fingerprint]:
        """Return the number of rows and a checksum for each table."""
        found = {}
        for table, columns in tables.items():
            rows = digests = 0
            for row in self.rows(_select(table, columns)):
                digest = blake2b(_as_json(tuple(row)).encode(), digest_size=8).digest()
                rows, digests = rows + 1, digests + int.from_bytes(digest, "big")
            found[table] = _Fingerprint(rows, digests)
        return found


def copy_history(source: HistoryPlace, target: HistoryPlace) -> Copied:
    """
    Copy all that is stored, one table in one transaction, and compare the two.

    An interrupted copy continues with the tables that are missing. The source is not changed.

    Raises:
        HistoryError: The target has other runs, or one of the two cannot be used.
    """
    with _opened(source, only_reads=True) as old, _opened(target) as new, old.begin():
        present = {row["name"] for row in old.connection.execute(sql("tables"))}
        tables = {name: columns for name, columns in _tables().items() if name in present}
        wanted = old.fingerprints(tables)
        with new.begin():
            found = new.fingerprints(tables)
        missing = [table for table in tables if found[table] != wanted[table]]
        if any(found[table].rows for table in missing):
            raise HistoryError(
                f"The history {target} has other runs than {source}. Copy to a new place."
            )
        for table in missing:
            with new.begin():
                new.connection.executemany(
                    _insert(table, tables[table]), old.rows(_select(table, tables[table]))
                )
        with new.begin():
            if not isinstance(target, Path):
                _continue_numbers(new.connection, tables)
            is_equal = new.fingerprints(tables) == wanted
    if not is_equal:
        raise HistoryError(
            f"The copy {target} differs from {source}: another run has written to it. Delete it,"
            " and copy again."
        )
    rows = sum(each.rows for each in wanted.values())
    return Copied(wanted["run"].rows, rows, any(each.rows for each in found.values()))


def _tables() -> Tables:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as model:
        migrations.migrate(model)
        add_tables(model)
        names = [name for (name,) in model.execute(sql("tables")).fetchall()]
        return {
            name: [column[1] for column in model.execute(f"PRAGMA table_info({name})")]
            for name in names
        }


@contextmanager
def _opened(place: HistoryPlace, *, only_reads: bool = False) -> Iterator[_Side]:
    if isinstance(place, Path):
        file = connect_to_read(place, WAIT_S) if only_reads else connect(place, WAIT_S)
        begin = partial(transaction, file, writes=not only_reads)
        with closing(file), translating_errors(place):
            yield _Side(connection=file, rows=file.execute, begin=begin)
        return
    from lockdoctor.history.database import postgres  # noqa: PLC0415  # an extra

    kind = "ISOLATION LEVEL REPEATABLE READ" + " READ ONLY" * only_reads
    with closing(postgres.connect(place, only_reads=only_reads)) as database:
        begin = partial(database.transaction, kind, answer_s=MAX_COPY_S)
        yield _Side(connection=database, rows=database.stream, begin=begin)


def _select(table: str, columns: Sequence[str]) -> str:
    return f"SELECT {', '.join(columns)} FROM {table}"  # noqa: S608 - names of our own tables


def _insert(table: str, columns: Sequence[str]) -> str:
    places = ", ".join("?" * len(columns))
    return f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({places})"  # noqa: S608 - as above


def _continue_numbers(connection: Connection, tables: Tables) -> None:
    """Let PostgreSQL number new rows after the copied ones; SQLite does so by itself."""
    for table in (table for table, columns in tables.items() if "id" in columns):
        connection.execute(
            f"SELECT setval(pg_get_serial_sequence('{table}', 'id'), max(id)) FROM {table}"  # noqa: S608 - as above
        )
