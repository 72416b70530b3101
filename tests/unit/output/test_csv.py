"""CSV output: stable columns, reversible escaping and no formula injection."""

import csv
import io
import re
from collections.abc import Callable, Iterable
from typing import Any, TextIO

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.commands.history import render as history
from lockdoctor.commands.journal import query as journal
from lockdoctor.output import csv as report
from lockdoctor.output.csv import write_rows
from lockdoctor.remediation.plan.journal_entry import Entry
from tests.project.docs.pages import SPAN
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.factories.stored import some_runs
from tests.support.paths import ROOT

DOCUMENTED = re.compile(rb"\\(?:x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8})|([nrt\\]))")
NAMED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"\\": b"\\"}


def raw(field: str) -> bytes:
    """Decode an escaped name as docs/reference/json.md describes."""

    def unescape(match: re.Match[bytes]) -> bytes:
        if match[4]:
            return NAMED[match[4]]
        return (
            bytes.fromhex(match[1].decode())
            if match[1]
            else chr(int(match[2] or match[3], 16)).encode()
        )

    return DOCUMENTED.sub(unescape, field.encode())


def lines(write: Callable[[Any, TextIO], None], what: Any) -> list[dict[str, str]]:
    out = io.StringIO(newline="")
    write(what, out)
    return list(csv.DictReader(io.StringIO(out.getvalue(), newline=""), strict=True))


def written(names: Iterable[Any], encoding: str = "utf-8") -> bytes:
    stream = io.TextIOWrapper(io.BytesIO(), encoding=encoding, newline="")
    write_rows(["name"], [{"name": name} for name in names], stream)
    stream.flush()
    return stream.buffer.getvalue()


@given(names=st.lists(st.binary() | st.text().map(str.encode), min_size=1))
@pytest.mark.parametrize("encoding", ["utf-8", "ascii", "latin-1"])
def test_every_name_round_trips_in_every_encoding(encoding: str, names: list[bytes]) -> None:
    text = written(names, encoding).decode(encoding)

    fields = [line["name"] for line in csv.DictReader(io.StringIO(text, newline=""), strict=True)]

    assert list(map(raw, fields)) == names


@pytest.mark.parametrize(
    "name", ["=1+1", "+1", "-1", "@SUM(1)", "\uff1d1", "/a;=1", "/a,=1", '/"=1']
)
def test_names_cannot_inject_spreadsheet_formulas(name: str) -> None:
    field = written([name]).decode().splitlines()[1]

    assert not re.search("(^|[;,|\"'])[=+@\uff1d-]", field)


def test_line_endings_and_quoting_follow_rfc_4180() -> None:
    assert written([b'a,"b']) == b'name\r\n"a,""b"\r\n'


def test_report_has_a_row_per_lock_and_per_lockless_finding() -> None:
    first, *others = lines(report.write_report, everything())

    assert first["lock"] == "/my-lock/orders"
    assert first["lease"] == "32698f1c0a1b2c3d"
    assert (first["verdict"], first["severity"]) == ("suspected-leak", "warning")
    assert others[-1]["verdict"] == "leaked-session"
    assert (others[-1]["lock"], others[-1]["waiters"]) == ("", "")


def test_history_and_journal_have_a_row_per_run_and_entry() -> None:
    runs = lines(history.write_runs_csv, some_runs())
    (entry,) = lines(journal.write_entries_csv, [Entry(an_intent(), an_outcome())])

    assert [run["number"] for run in runs] == [str(run.number) for run in some_runs()]
    assert (entry["entry"], entry["action"], entry["result"]) == ("e1", "revoke", "done")


@pytest.mark.parametrize(
    ("command", "columns"),
    [
        ("scan", report.COLUMNS),
        ("history runs", history.COLUMNS),
        ("journal list", journal.CSV_COLUMNS),
    ],
)
def test_columns_match_the_docs(command: str, columns: tuple[str, ...]) -> None:
    page = (ROOT / "docs/reference/json.md").read_text(encoding="utf-8")
    _, section = page.split("\n## CSV\n")
    (row,) = (line for line in section.splitlines() if line.startswith(f"| `{command}` |"))

    assert tuple(SPAN.findall(row.split("|")[3])) == columns
