"""The named SQL queries of the history."""

import re
from pathlib import Path

import pytest

from lockdoctor import history
from lockdoctor.history.database.queries import load_queries, sql

PACKAGE_DIR = Path(history.__file__).parent
QUERY_CALL = re.compile(
    r'(?:sql|_?ask|put|insert_row|holds|marks|usual|leases|findings)\(\s*(?:[\w.]+, )?"(\w+)"'
)


def test_defined_and_used_queries_match() -> None:
    code = "".join(path.read_text() for path in PACKAGE_DIR.rglob("*.py"))

    assert set(QUERY_CALL.findall(code)) == {*load_queries(), *load_queries("postgres.sql")}


@pytest.mark.parametrize("file", ["queries.sql", "postgres.sql"])
def test_every_query_has_a_description(file: str) -> None:
    text = (PACKAGE_DIR / "database" / file).read_text()
    sentences = re.findall(r"^-- name: (\w+)\n-- ([A-Z].*[.?])$", text, flags=re.MULTILINE)

    assert [name for name, _ in sentences] == list(load_queries(file))


def test_comments_are_stripped_from_queries() -> None:
    assert sql("count_tables") == "SELECT count(*) FROM sqlite_master;"
    assert not any("--" in query for query in load_queries().values())
