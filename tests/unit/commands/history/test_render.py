"""Terminal output of the history."""

import pytest

from lockdoctor.commands.history.render import MAX_RUNS, render_runs, render_stored
from lockdoctor.commands.history.times import Times
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.history_rows import Stored, StoredRun
from lockdoctor.core.model.verdict import Severity
from tests.support.factories.output import page
from tests.support.factories.report_examples import HOSTILE
from tests.support.factories.reports import NOON
from tests.support.factories.stored import (
    HOUR,
    NAME,
    a_stored_finding,
    a_stored_hold,
    a_stored_lease,
    a_stored_run,
)


def text_of_runs(*runs: StoredRun, width: int = 80, color: bool = False) -> str:
    return page(render_runs(runs, Times(NOON + 24 * HOUR)), width, color=color)


def text_of(name: bytes, stored: Stored, width: int = 80) -> str:
    return page(render_stored(name, stored, Times(NOON + 4 * HOUR)), width)


def test_long_run_list_is_truncated_with_count() -> None:
    text = text_of_runs(*(a_stored_run(number) for number in range(MAX_RUNS + 9, 0, -1)))

    assert f"{MAX_RUNS + 9} runs since 2026-01-01 12:05 UTC" in text
    assert text.count("check") == MAX_RUNS
    assert text.endswith("\n… and 9 earlier runs; --format json has them all\n")


def test_lineage_is_hidden_for_clusters_never_restored() -> None:
    text = text_of_runs(a_stored_run(2, cluster_id=0xDEF, lineage=2), a_stored_run(1))

    assert "/my-lock/ in cluster def\n" in text
    assert "/my-lock/ in cluster abc\n" in text


def test_runs_dated_in_the_future_are_reported() -> None:
    ahead = a_stored_run(2, started_at=NOON + 48 * HOUR, ended_at=NOON + 49 * HOUR)

    text = " ".join(text_of_runs(ahead, a_stored_run(1)).split())

    assert "Dated after this machine's clock: 1 run." in text
    assert "Dated after" not in text_of_runs(a_stored_run(1))


def test_hold_without_lease_shows_none() -> None:
    text = text_of(b"/k", Stored(holds=(a_stored_hold(b"/k", b"/k", lease_id=LeaseId(0)),)))

    assert ["none", "10"] in [line.split()[:2] for line in text.splitlines()]
    assert text.count("/k") == 1


def test_long_tables_are_truncated_with_counts() -> None:
    holds = tuple(a_stored_hold(last_asked_at=NOON + 4 * HOUR + n) for n in range(60))
    leases = tuple(a_stored_lease(last_answered_at=NOON + n) for n in range(51))
    findings = tuple(a_stored_finding(last_at=NOON + n) for n in range(52))
    text = text_of(NAME, Stored(holds=holds, leases=leases, findings=findings))

    assert "… and 10 earlier holds; `lockdoctor history export`" in text
    assert "… and 1 earlier row; `lockdoctor history export`" in text
    assert "… and 2 earlier findings; `lockdoctor history export`" in text


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_names_are_escaped(name: bytes) -> None:
    verdict = "leak\x1b[31m\n[bold]ed"
    stored = Stored(
        holds=(a_stored_hold(name, name),), findings=(a_stored_finding(verdict=verdict),)
    )
    runs = (a_stored_run(prefixes=(name,), command="che\x1b[31mck\n[bold]"),)

    for text in (text_of(name, stored, width=400), text_of_runs(*runs, width=400)):
        assert all(char.isprintable() for char in text.replace("\n", ""))
        assert "[bold]" in text


def test_critical_is_red_only_with_color_enabled() -> None:
    colored = text_of_runs(a_stored_run(severity=Severity.CRITICAL), color=True)

    assert "\x1b[1;31mCRITICAL\x1b[0m" in colored
    assert "\x1b" not in text_of_runs(a_stored_run(severity=Severity.CRITICAL))
