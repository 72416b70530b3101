"""`history` and `journal` give relative times on a terminal, and dates in a pipe."""

import re

import pytest

from lockdoctor.commands.history.times import Times

DATE = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d")


def test_time_in_the_future_is_a_date_even_on_a_terminal():
    assert DATE.match(Times(now=1e9, is_relative=True).format(1e9 + 7200))


@pytest.fixture
def entry(incident):
    """The ID of a journal entry that is three hours old, as is the history."""
    incident.lock("/jobs/a")
    incident.run("revoke /jobs/a --force --yes")
    incident.cluster.clock.advance(3 * 3600 + 60)
    return incident.json("journal")["entries"][0]["entry"]


@pytest.mark.usefixtures("entry")
@pytest.mark.parametrize("line", ["journal", "history runs", "history show /jobs/a"])
def test_table_has_relative_times_only_on_a_terminal(incident, line):
    piped, shown = incident.run(line), incident.run(line, typed="")
    piped_rows, shown_rows = (re.findall(r"(?m)^.*\S  +\S.*$", text) for text in (piped, shown))

    assert any(map(DATE.search, piped_rows))
    assert "hours ago" not in piped
    assert not any(map(DATE.search, shown_rows))
    assert any("3 hours ago" in row for row in shown_rows)


def test_one_journal_entry_keeps_its_date_on_a_terminal(incident, entry):
    assert re.search(rf"3 hours ago \({DATE.pattern}", incident.run(f"journal show {entry}", ""))
