"""The table, CSV and JSON agree about a lock's status, waiters and give-ups."""

import csv
import io
import json

import pytest
from msgspec.structs import replace

from lockdoctor.output.csv import write_report
from lockdoctor.output.json.report import write_document
from lockdoctor.output.lock_facts import LockFacts
from lockdoctor.output.rows import report_rows
from tests.support.factories.reports import a_lock, a_lock_report, a_report

FIELDS = ("status", "waiter_count", "gave_up_at_least")


def write(writer, report):
    out = io.StringIO(newline="")
    writer(report, out)
    return out.getvalue()


@pytest.mark.parametrize(
    ("lock", "cell", "counts"),
    [
        (replace(a_lock_report(), gave_up_earlier=7), "0 now, 7+ gave up", (0, 7)),
        (a_lock_report(replace(a_lock(), has_queue=False)), "?", (None, None)),
    ],
    ids=["gave up before the scan", "one key"],
)
def test_csv_and_json_have_the_facts_of_the_table(lock, cell, counts):
    report = a_report(lock)
    (row,) = report_rows(report)
    (line,) = csv.DictReader(io.StringIO(write(write_report, report)))
    (entry,) = json.loads(write(write_document, report))["locks"]

    assert row.facts.waiters_text == cell
    assert [entry[field] for field in FIELDS] == [row.status, *counts]
    assert [line[field] for field in FIELDS] == [
        row.status,
        *("" if count is None else str(count) for count in counts),
    ]
    assert (line["waiters"], line["gave_up"]) == ("0", "0")  # the older columns keep their meaning


@pytest.mark.parametrize(("waiters", "cell"), [(0, "?"), (2, "2")])
def test_folded_row_never_counts_hidden_waiters_as_none(waiters, cell):
    hidden = LockFacts(status="ok", waiter_count=None, gave_up_at_least=None)
    counted = LockFacts(status="ok", waiter_count=waiters)

    assert hidden.add(counted).waiters_text == counted.add(hidden).waiters_text == cell


@pytest.mark.parametrize("field", LockFacts.__struct_fields__)
def test_folded_row_keeps_every_fact(field):
    """For a new field, say in `LockFacts.add` what a row of several locks shows."""
    plain = LockFacts.of(a_lock_report())
    other = replace(plain, **{field: 7})

    assert other.add(other) != plain.add(plain)
