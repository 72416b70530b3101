"""What `revoke` writes for people: whole, at the widths of a small and of a large terminal."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.locks.actions import Action, Result
from lockdoctor.remediation.messages import queue_after
from lockdoctor.remediation.plan.refusals import KeyGone, LeaseGoneAlready
from lockdoctor.remediation.render import plan_parts, undone_parts
from tests.support.factories.output import page
from tests.support.factories.plans import (
    a_plan,
    a_target,
    an_approved_hold,
    an_undone,
    everything_planned,
    everything_treated,
    hostile_plan,
    report_parts,
)
from tests.support.factories.reports import a_key


@pytest.mark.parametrize("width", [60, 80, 160])
def test_no_line_is_wider_than_the_terminal(width: int) -> None:
    """Nothing but a command line to copy is longer."""
    for parts in (plan_parts(everything_planned()), report_parts(everything_treated())):
        lines = page(parts, width).splitlines()
        assert all(len(line) <= width or "lockdoctor " in line for line in lines)


def test_a_quarantine_frees_its_lock_when_it_ends() -> None:
    """Until then the key keeps its place in the queue."""
    text = page(plan_parts(a_plan(a_target(Action.QUARANTINE))), 160)

    assert "1 key after 60s" in text


def test_the_result_names_the_lease_that_holds_the_lock_now() -> None:
    (queue,) = everything_treated().treated[0].queues

    assert queue_after(queue) == "Lease 00000000000000a1 acquired the lock."
    assert queue_after(replace(queue, holder=None), is_named=True) == "/my-lock/orders is free."


def test_a_key_that_the_row_does_not_imply_is_spelled_out() -> None:
    foreign = an_approved_hold(hold=a_key(b"/my-lock/orders/part/7"))

    assert "/my-lock/orders/part/7" in page(plan_parts(a_plan(a_target(approved_holds=(foreign,)))))
    assert "deletes:" not in page(plan_parts(a_plan()))


def test_nothing_of_a_key_reaches_the_terminal_raw() -> None:
    """No markup, no escape sequence, no line break of a key's is obeyed."""
    text = page(plan_parts(hostile_plan()), 160)

    assert "\x1b" not in text
    assert all(char.isprintable() for char in text.replace("\n", ""))
    assert "[red]" in text


def test_colours_are_colours_only() -> None:
    """The words are the same without them."""
    treated = everything_treated()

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
def test_what_came_of_an_undo(result: Result, fields: dict[str, Any], says: str) -> None:
    """The lock, and whether its hold is back."""
    text = page(undone_parts(an_undone(result, **fields)), 160)

    assert text.startswith("/my-lock/orders: ")
    assert says in text
