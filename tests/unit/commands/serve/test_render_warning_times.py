"""A page gives no suspect the warning time of another."""

import re

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import WarnsAfter
from tests.support.factories.checks import a_suspect
from tests.support.factories.reports import a_report
from tests.support.scan.cycles import scan_cycle


def warning_after(name, after_s, *, held_s):
    suspect = a_suspect(name, held_s=held_s)
    facts = (fact for fact in suspect.verdict.evidence if not isinstance(fact, WarnsAfter))
    verdict = replace(suspect.verdict, evidence=(WarnsAfter(after_s), *facts))
    return replace(suspect, verdicts=(verdict,))


@pytest.mark.parametrize(("urgent", "other"), [("/bins/1", "/bins/2"), ("/bins/2", "/bins/1")])
def test_note_and_family_row_give_the_first_warning_and_only_count_the_rest(site, urgent, other):
    older = warning_after(other.encode(), 3600.0, held_s=600.0)
    site.show(a_report(older, warning_after(urgent.encode(), 300.0, held_s=60.0)))

    page = site.get("/").text

    notes = re.findall(r"<li>(\S+) is suspect: .* warns in (\w+)\. (.*?)</li>", page)
    assert notes == [(urgent, "4m", "1 more lock is suspect.")]
    family, *locks = re.findall(r"<small>warns in (\w+)", page)
    assert (family, sorted(locks)) == ("4m", ["4m", "50m"])


@pytest.mark.parametrize("names", [(b"/bins/1", b"/bins/2"), (b"/bins", b"/orders")])
def test_lock_that_already_has_a_finding_gets_no_warning_time(site, names):
    deadlock = scan_cycle(names)
    suspect = warning_after(b"/young", 3600.0, held_s=600.0)
    locks = (
        replace(lock, verdicts=(lock.verdict, suspect.verdict)) for lock in deadlock.lock_groups
    )
    site.show(replace(deadlock, lock_groups=(*locks, suspect)))

    page = site.get("/").text

    assert "<strong>CRITICAL" in page
    assert re.findall(r"<small>warns in (\w+)", page) == ["50m"]
    assert "warns in" not in site.get(f"/locks/?name={names[0].decode()}").text
