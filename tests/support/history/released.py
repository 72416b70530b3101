"""The histories that earlier releases wrote, in SQLite or PostgreSQL, not yet migrated."""

# ruff: noqa: S608  # the names are those of our own tables

import re
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.history.database.postgres import EXTRA_STATEMENTS, PostgresConnection
from lockdoctor.history.database.queries import schema_version, sql
from tests.support.paths import TESTS
from tests.support.postgres_server import PostgresServer

FILES = TESTS / "project" / "release" / "files"

FORMATS = (
    "c3bff93",
    *(f"0.{minor}.0" for minor in (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 13)),
    *("1.0.0", "2.0.0", "2.1.0", "3.0.0", "3.1.0"),
)
"""
The directories in FILES, oldest first, each named after the first release or commit of its formats.

The files of a release that is not listed have the same tables and fields as those before it.
"""

LAST_OF_FORMAT_11 = "1.0.0"
"""The files with the history that all 1.x releases wrote."""


def copy_released_history(release: str, directory: Path, script: str = "") -> Path:
    """Return a copy of a release's history, after running the SQL `script` on it."""
    path = Path(shutil.copy(FILES / release / "history.sqlite3", directory))
    with closing(sqlite3.connect(path)) as file:
        file.executescript(script)
    return path


def move_to_postgres(path: Path, server: PostgresServer) -> DatabaseAddress:
    """Return a database with a file's schema and rows. `history copy` would migrate them."""
    address = server.new_database()
    with (
        closing(sqlite3.connect(path)) as file,
        closing(PostgresConnection(address)) as database,
        database.transaction(),
    ):
        database.run_sql("add_schema")
        database.run_sql("add_layout")
        database.run_sql("take_step", step=schema_version(file))
        objects = "SELECT type, name, sql FROM sqlite_master WHERE name NOT LIKE 'sqlite%'"
        for kind, name, statement in file.execute(f"{objects} ORDER BY rowid").fetchall():
            database.execute(statement)
            if kind == "table" and (rows := file.execute(f"SELECT * FROM {name}").fetchall()):
                places = ", ".join("?" * len(rows[0]))
                database.executemany(f"INSERT INTO {name} VALUES ({places})", rows)
            if re.search(r"\bid INTEGER PRIMARY KEY", statement):
                sequence = f"pg_get_serial_sequence('{name}', 'id')"
                database.execute(f"SELECT setval({sequence}, max(id)) FROM {name}")
        for statement in EXTRA_STATEMENTS[1]:
            database.execute(statement)
    return address


def read_tables(place: HistoryLocation) -> dict[str, list[dict[str, Any]]]:
    """Return every row of every table as it is stored, without migrating anything."""

    def read(connection: Any, tables: Any) -> dict[str, list[dict[str, Any]]]:
        names = [name for (name,) in tables.fetchall()]
        return {
            name: sorted(map(dict, connection.execute(f"SELECT * FROM {name}")), key=repr)
            for name in names
        }

    if isinstance(place, Path):
        with closing(sqlite3.connect(place)) as file:
            file.row_factory = sqlite3.Row
            version = [{"step": schema_version(file)}]
            return read(file, file.execute(sql("tables"))) | {"layout": version}
    with closing(PostgresConnection(place)) as database, database.transaction():
        tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'lockdoctor'"
        return read(database, database.execute(tables))
