"""History files that lockdoctor cannot use."""

import contextlib
import sqlite3
from pathlib import Path

from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock


def a_newer_history(path: Path) -> None:
    with open_history(path, a_clock()):
        pass
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version = 999")
