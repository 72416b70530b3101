"""Lists as comma-separated values: stable columns, names that can be read back, no formula."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Callable, Iterable
from typing import Any, TextIO

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.history import render as history
from lockdoctor.output import csv as report
from lockdoctor.output.csv import write_rows
from lockdoctor.remediation import journal_query as journal
from lockdoctor.remediation.plan.journal_entry import Entry
from tests.project.docs.pages import SPAN
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.factories.stored import some_runs
from tests.support.paths import ROOT

DOCUMENTED = re.compile(rb"\\(?:x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8})|([nrt\\]))")
NAMED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"\\": b"\\"}


def raw(field: str) -> bytes:
    """Read a name back, as docs/json.md says."""

    def meant(found: re.Match[bytes]) -> bytes:
        if found[4]:
            return NAMED[found[4]]
        return (
            bytes.fromhex(found[1].decode())
            if found[1]
            else chr(int(found[2] or found[3], 16)).encode()
        )

    return DOCUMENTED.sub(meant, field.encode())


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
def test_every_name_can_be_read_back(encoding: str, names: list[bytes]) -> None:
    """Whatever its bytes are, and whatever the terminal can encode."""
    text = written(names, encoding).decode(encoding)

    found = [line["name"] for line in csv.DictReader(io.StringIO(text, newline=""), strict=True)]

    assert list(map(raw, found)) == names


@pytest.mark.parametrize(
    "name", ["=1+1", "+1", "-1", "@SUM(1)", "\uff1d1", "/a;=1", "/a,=1", '/"=1']
)
def test_no_name_is_a_formula(name: str) -> None:
    """Neither the field, nor a part that a spreadsheet makes of it; the bytes stay the same."""
    field = written([name]).decode().splitlines()[1]

    assert not re.search("(^|[;,|\"'])[=+@\uff1d-]", field)


def test_a_line_ends_as_in_the_standard() -> None:
    """RFC 4180: a carriage return and a line feed, and quotes around a separator."""
    assert written([b'a,"b']) == b'name\r\n"a,""b"\r\n'


def test_a_report_has_a_row_for_each_lock_and_for_findings_without_one() -> None:
    """The worst lock first; null is an empty field."""
    first, *others = lines(report.write_report, everything())

    assert first["lock"] == "/my-lock/orders"
    assert first["lease"] == "32698f1c0a1b2c3d"
    assert (first["verdict"], first["severity"]) == ("suspected-leak", "warning")
    assert others[-1]["verdict"] == "leaked-session"
    assert (others[-1]["lock"], others[-1]["waiters"]) == ("", "")


def test_the_history_and_the_journal_have_a_row_for_each_run_and_entry() -> None:
    """With the fields of their JSON."""
    runs = lines(history.write_runs_csv, some_runs())
    (entry,) = lines(journal.write_entries_csv, [Entry(an_intent(), an_outcome())])

    assert [run["number"] for run in runs] == [str(run.number) for run in some_runs()]
    assert (entry["entry"], entry["action"], entry["result"]) == ("e1", "revoke", "done")


@pytest.mark.parametrize(
    ("command", "columns"),
    [
        ("scan", report.COLUMNS),
        ("history runs", history.COLUMNS),
        ("journal list", journal.COLUMNS),
    ],
)
def test_the_columns_are_those_of_the_documentation(command: str, columns: tuple[str, ...]) -> None:
    """docs/json.md promises their names and their order."""
    page = (ROOT / "docs" / "json.md").read_text(encoding="utf-8")
    _, section = page.split("\n## CSV\n")
    (row,) = (line for line in section.splitlines() if line.startswith(f"| `{command}` |"))

    assert tuple(SPAN.findall(row.split("|")[3])) == columns
