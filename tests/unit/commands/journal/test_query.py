"""Terminal output of `journal`. The complete output is in tests/golden/approved."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from lockdoctor.commands.history.times import Times
from lockdoctor.commands.journal.query import render_entry, render_entry_list
from lockdoctor.core.locks.actions import Result
from lockdoctor.core.report.user_flags import NO_USER_FLAGS
from lockdoctor.remediation.plan.journal_entry import Entry, Reason
from tests.support.factories.output import page
from tests.support.factories.reports import a_key, an_intent, an_outcome

HOSTILE = b"/x\x1b[31m\n[bold]|\xff"
DONE = Entry(an_intent("aaaa"), an_outcome("aaaa"))
UNFINISHED = Entry(an_intent("bbbb"), None)


def render_list(*shown: Entry, total: int | None = None, notes: Sequence[str] = ()) -> str:
    return page(
        render_entry_list(
            shown, len(shown) if total is None else total, notes, NO_USER_FLAGS, Times(now=0.0)
        ),
        100,
    )


def entry_text(entry: Entry, width: int = 80) -> str:
    return page(render_entry(entry, [], NO_USER_FLAGS, Times(now=0.0)), width)


def test_list_suggests_show_for_an_unknown_outcome() -> None:
    assert render_list(DONE, UNFINISHED).endswith("  lockdoctor journal show bbbb\n")
    assert "journal show" not in render_list(DONE)


@pytest.mark.parametrize("width", [20, 80, 160])
def test_control_characters_and_invalid_bytes_are_escaped(width: int) -> None:
    text = HOSTILE.decode("utf-8", "surrogateescape")
    intent = an_intent(
        text,
        locks=(HOSTILE,),
        keys=(a_key(HOSTILE, value=HOSTILE),),
        why=Reason(verdict=text, confidence=text, evidence=(text,)),
        of=text,
        treated_under=HOSTILE,
    )
    entry = Entry(intent, an_outcome(text, Result.DONE, detail=text))

    for shown in (entry_text(entry, width), render_list(entry, notes=[text])):
        assert "\x1b" not in shown
        assert "\udcff" not in shown
        assert r"\x1b[31m" in shown or width < 80


@pytest.mark.parametrize("length", [10, 25, 45])
def test_list_drops_columns_before_it_shortens_a_lock_name(length: int) -> None:
    name = "/".ljust(length, "x")
    entry = Entry(replace(DONE.intent, locks=(name.encode(),)), DONE.outcome)

    assert (
        page(render_entry_list([entry], 1, (), NO_USER_FLAGS, Times(now=0.0)), 80)
        .splitlines()[1]
        .startswith(f"{name} ")
    )
