"""Only an explicit answer declares or limits a lock."""

from __future__ import annotations

import io
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.family import LEADER, Family, ReasonToAsk, SeenLock
from lockdoctor.commands.init.questions import ask_for_tables
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.locks.policy import Limits, Policy, Scope

QUESTION = Family(
    subject=b"/a", names=frozenset({b"/a"}), suggested_s=3600.0, doubt=ReasonToAsk.NEVER_RELEASED
)


def ask(typed, families, longest_s=None):
    file = ConfigFile(path=Path("/etc/lockdoctor.toml"), content=b"")
    dialog = Dialog(io.StringIO(typed), io.StringIO())
    holds = (longest_s or {b"/a": 0.0}).items()
    seen = {name: SeenLock(Recipe.GO_MUTEX, held_s) for name, held_s in holds}
    survey = SimpleNamespace(families=families, policy=Policy(), seen=seen)
    return ask_for_tables(dialog, survey, file, read_locks=lambda *_: [])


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
    tables = ask(typed, [QUESTION])

    assert [family.table for family in tables] == limits


@pytest.mark.parametrize(("typed", "limits"), [("j\n\n", []), ("j\n2h\n", [{"max_hold_s": 7200}])])
def test_without_a_suggestion_enter_accepts_nothing(typed: str, limits: list[Limits]) -> None:
    question = replace(QUESTION, suggested_s=None)
    tables = ask(typed, [question])

    assert [family.table for family in tables] == limits


@pytest.mark.parametrize("first", ["k\n\n", "s\n"], ids=["a leak", "not sure"])
@pytest.mark.parametrize(("neighbor", "subject"), [(b"/app/a", b"/app/b"), (b"/app/c", b"/app/*")])
def test_pattern_is_not_offered_if_it_would_silence_a_lock_that_was_left_to_warn(
    first: str, neighbor: bytes, subject: bytes
) -> None:
    questions = [
        replace(QUESTION, subject=name, names=frozenset({name})) for name in (b"/app/a", b"/app/b")
    ]
    tables = ask(f"{first}l\ny\n", questions, {b"/app/b": 900.0, neighbor: 900.0})

    assert [family.subject for family in tables] == [subject]


@pytest.mark.parametrize(
    ("typed", "is_yes"), [("y\n", True), ("l\nYES\n", True), ("\n", False), ("", False)]
)
def test_only_yes_confirms(typed: str, *, is_yes: bool) -> None:
    assert Dialog(io.StringIO(typed), io.StringIO()).confirm("Add?") is is_yes


def test_pattern_that_has_an_answer_is_not_offered_for_a_second_one() -> None:
    names = frozenset({b"/app/1", b"/app/2"})
    numbered = replace(QUESTION, subject=b"/app/*", scope=Scope.PATTERN, names=names)
    export = replace(QUESTION, subject=b"/app/export", names=frozenset({b"/app/export"}))
    longest_s = dict.fromkeys((*names, export.subject), 900.0)

    tables = ask("j\n90m\nj\n5m\ny\n", [numbered, export], longest_s)

    assert [family.subject for family in tables] == [b"/app/*", b"/app/export"]
