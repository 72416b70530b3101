"""Terminal output of `revoke`."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke.render import render_revoke_plan, render_undo_result
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.remediation.messages import describe_new_holder
from lockdoctor.remediation.plan.refusals import KeyGone, LeaseGoneAlready
from tests.support.factories.output import page
from tests.support.factories.plans import (
    a_plan,
    a_target,
    an_approved_hold,
    an_undo_result,
    full_plan,
    full_remediation_report,
    hostile_plan,
    report_parts,
)
from tests.support.factories.reports import a_key


@pytest.mark.parametrize("width", [60, 80, 160])
def test_only_command_lines_exceed_the_terminal_width(width: int) -> None:
    for parts in (render_revoke_plan(full_plan()), report_parts(full_remediation_report())):
        lines = page(parts, width).splitlines()
        assert all(len(line) <= width or "lockdoctor " in line for line in lines)


def test_plan_shows_how_many_waiters_gave_up_on_each_lock() -> None:
    holds = [replace(an_approved_hold(), waiters=1, gave_up=gave_up) for gave_up in (3, 0, 5)]
    plan = a_plan(*(replace(a_target(), approved_holds=(hold,)) for hold in holds))

    rows = page(render_revoke_plan(plan), 120).splitlines()[1:4]

    assert [re.split(r"\s{2,}", row)[-2] for row in rows] == ["1, 3+ gave up", "1", "1, 5+ gave up"]


def test_quarantine_plan_shows_when_the_key_is_deleted() -> None:
    text = page(render_revoke_plan(a_plan(a_target(Action.QUARANTINE))), 160)

    assert "1 key after 60s" in text


def test_result_names_the_new_holders_lease() -> None:
    (queue,) = full_remediation_report().results[0].queues

    assert describe_new_holder(queue, a_target()) == "Lease a1 acquired the lock."
    assert (
        describe_new_holder(replace(queue, holder=None), a_target(), is_named=True)
        == "/my-lock/orders is free."
    )


def test_plan_lists_a_key_that_its_row_does_not_imply() -> None:
    foreign = an_approved_hold(hold=a_key(b"/my-lock/orders/part/7"))

    assert "/my-lock/orders/part/7" in page(
        render_revoke_plan(a_plan(a_target(approved_holds=(foreign,))))
    )
    assert "deletes:" not in page(render_revoke_plan(a_plan()))


def test_control_characters_and_markup_in_keys_are_not_interpreted() -> None:
    text = page(render_revoke_plan(hostile_plan()), 160)

    assert "\x1b" not in text
    assert all(char.isprintable() for char in text.replace("\n", ""))
    assert "[red]" in text


def test_escape_sequences_appear_only_with_color() -> None:
    treated = full_remediation_report()

    assert "\x1b[" in page(report_parts(treated), color=True)
    assert "\x1b[" not in page(report_parts(treated))


@pytest.mark.parametrize(
    ("result", "fields", "says"),
    [
        (Result.DONE, {}, "back on lease 32698f1c0a1b2c3d"),
        (Result.ALREADY_GONE, {}, "Already undone"),
        (Result.REFUSED, {"changed": (LeaseGoneAlready(),)}, "The lease has expired"),
        (Result.REFUSED, {"changed": (KeyGone(b"/k"),)}, "/k has already been deleted"),
        (Result.PARTLY, {"failure": "no"}, "Only some of the keys"),
        (Result.DONE, {"unrecorded": "no room"}, "missing from the journal: no room."),
    ],
)
def test_undo_output_shows_lock_and_result(
    result: Result, fields: dict[str, Any], says: str
) -> None:
    text = page(render_undo_result(an_undo_result(result, **fields)), 160)

    assert text.startswith("/my-lock/orders: ")
    assert says in text
