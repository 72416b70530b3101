"""SQLite statements that are run for many rows, whose named parameters are bound by position."""

import re
import sqlite3
from contextlib import closing
from typing import Any

import pytest

from lockdoctor.history.database.paths import HistoryConnection
from lockdoctor.history.database.queries import load_queries


@pytest.mark.parametrize(
    ("values", "row", "stored"),
    [
        (":key_id, :key, :key_id", {"key": b"a", "unused": 0, "key_id": 7}, (7, b"a", 7)),
        (":key, 1, :key", {"key": b"ab"}, (b"ab", 1, b"ab")),
        ("?, ?, ?", (1, None, "c"), (1, None, "c")),
    ],
    ids=["several names", "one name", "no name"],
)
def test_each_parameter_gets_its_value(values: str, row: Any, stored: tuple[Any, ...]) -> None:
    with closing(sqlite3.connect(":memory:", factory=HistoryConnection)) as connection:
        connection.execute("CREATE TABLE t (a, b, c)")

        connection.executemany(f"INSERT INTO t VALUES ({values})", iter([row, row]))  # noqa: S608

        assert connection.execute("SELECT * FROM t").fetchall() == [stored, stored]


def test_no_string_or_comment_of_a_query_looks_like_a_parameter() -> None:
    found = {
        name
        for name, text in load_queries().items()
        for quoted in re.findall(r"'[^']*'|--.*", text)
        if re.search(r":\w", quoted)
    }

    assert found == {"begin_asking"}  # ':memory:', in a statement without rows
