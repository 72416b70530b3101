"""Only an explicit answer declares or limits a lock."""

from __future__ import annotations

import io

import pytest

from lockdoctor.init.families import Family
from lockdoctor.init.proposals import Doubt, Proposal
from lockdoctor.init.questions import Interview
from lockdoctor.init.tables import LEADER
from lockdoctor.locks.policy import Limits

QUESTION = Proposal(family=Family(subject=b"/a"), limit_s=3600.0, doubt=Doubt.NEVER_RELEASED)


@pytest.mark.parametrize(
    ("typed", "limits"),
    [
        ("l\n", [LEADER]),
        ("y\n Leader \n", [LEADER]),
        ("j\n\n", [Limits(max_hold_s=3600.0)]),
        ("j\n90\n0\n90m\n", [Limits(max_hold_s=5400.0)]),
        ("leaks\n2m\n", [Limits(max_hold_s=120.0)]),
        ("k\n\n", []),
        ("s\n", []),
        ("\n", []),
        ("", []),
        ("l", []),
        ("j\n", []),
    ],
)
def test_answer_decides_the_table_and_a_typo_asks_again(typed: str, limits: list[Limits]) -> None:
    tables = Interview(io.StringIO(typed), io.StringIO()).ask_about(
        [QUESTION], print, lambda _: None
    )

    assert [table.limits for table in tables] == limits


@pytest.mark.parametrize(("typed", "limits"), [("j\n\n", []), ("j\n2h\n", [{"max_hold_s": 7200}])])
def test_without_a_suggestion_enter_accepts_nothing(typed: str, limits: list[Limits]) -> None:
    question = Proposal(family=QUESTION.family, doubt=Doubt.NEVER_RELEASED)
    tables = Interview(io.StringIO(typed), io.StringIO()).ask_about(
        [question], print, lambda _: None
    )

    assert [table.limits for table in tables] == limits


@pytest.mark.parametrize(
    ("typed", "is_yes"), [("y\n", True), ("l\nYES\n", True), ("\n", False), ("", False)]
)
def test_only_yes_confirms(typed: str, *, is_yes: bool) -> None:
    assert Interview(io.StringIO(typed), io.StringIO()).confirm("Add?") is is_yes
