"""A lock's page lists its previous holds, and the overview says that a finding has recurred."""

import re

from msgspec.structs import replace

from lockdoctor.commands.serve.hold_bars import MAX_HOLDS, LockHistory, holds_section
from lockdoctor.core.evidence.holds import ReportedBefore
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.hold_lengths import PastHold
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import NOON, a_lock, a_report
from tests.support.factories.stored import a_stored_hold


def ended(number, ending=Ending.RELEASED, **fields):
    fields = {"at_least_s": 1800.0, "at_most_s": 2400.0, **fields}
    hold = Hold(b"/my-lock/orders/1", number)
    return PastHold(lock=a_lock().id, hold=hold, ending=ending, ended_at=NOON + number, **fields)


def rows(history, current=()):
    page = "".join(holds_section(history, current))
    return [
        [re.sub("<.*?>", "", cell) for cell in re.findall("<td.*?>(.*?)</td>", row)]
        for row in re.findall("<tr>(.*?)</tr>", page)[1:]
    ]


def test_holds_are_listed_newest_first_with_length_ending_and_whether_reported():
    holds = [
        ended(1, Ending.EXPIRED, at_most_s=None, was_reported=True),
        ended(2, at_least_s=4.0, at_most_s=6.0, watch_revision=9),
        ended(3, Ending.FORCE_RELEASED, was_reported=True),
    ]

    assert rows(LockHistory(ended=holds)) == [
        ["by 2026-01-01 12:00:03", "reported", "30m to 40m", "force-released"],
        ["2026-01-01 12:00:02", "-", "5s", "released"],
        ["by 2026-01-01 12:00:01", "reported", "30m+", "expired"],
    ]


def test_each_hold_is_listed_once_and_the_current_one_not_at_all():
    recorded, thinned_out, current = (a_stored_hold(hold=ended(n).hold) for n in (1, 2, 3))

    listed = rows(LockHistory([recorded, thinned_out, current], [ended(1)]), {current.hold})

    assert sorted(row[2] for row in listed) == ["-", "released"]


def test_an_old_reported_hold_outlasts_later_healthy_ones():
    holds = [ended(0, was_reported=True), *map(ended, range(1, 2 * MAX_HOLDS))]

    listed = rows(LockHistory(ended=holds))

    assert (len(listed), listed[-1][1]) == (MAX_HOLDS, "reported")


def test_banner_and_table_say_that_a_finding_has_recurred(site):
    leak = a_leak()
    before = ReportedBefore(4, 7 * 86400.0, is_exact=True, shortest_s=60.0, longest_s=90.0)

    for verdict, times in ((leak.verdict, 0), (leak.verdict.with_evidence(before), 2)):
        site.show(a_report(replace(leak, verdicts=(verdict,))))
        assert site.get("/").text.partition("Findings")[0].count("4th time in 7d") == times
