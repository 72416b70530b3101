"""Only an explicit answer declares or limits a lock."""

import io
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.draft import Draft
from lockdoctor.commands.init.family import LEADER, Family, ReasonToAsk
from lockdoctor.commands.init.questions import Interview
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.core.locks.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.locks.policy import Limits, Policy, Scope

QUESTION = Family(
    subject=b"/a", names=frozenset({b"/a"}), suggested_s=3600.0, doubt=ReasonToAsk.NEVER_RELEASED
)


def ask(typed, families):
    file = ConfigFile(path=Path("/etc/lockdoctor.toml"), content=b"")
    dialog = Dialog(io.StringIO(typed), io.StringIO())
    seen = {name: 0.0 for family in families for name in family.names}
    survey = SimpleNamespace(
        families=families,
        policy=Policy(),
        seen=seen,
        used_as_locks=set(),
        flagged=set(),
        freed=set(),
    )
    return Interview(dialog, Draft(survey, file), read_locks=lambda *_: []).ask_for_tables()


def a_question(name):
    return replace(QUESTION, subject=name, names=frozenset({name}))


@pytest.mark.parametrize(
    ("typed", "limits"),
    [
        ("l\n", [LEADER]),
        ("y\n Leader \n", [LEADER]),
        ("j\n\n", [Limits(max_hold_s=3600.0)]),
        ("j\n90\n0\n90m\n", [Limits(max_hold_s=5400.0)]),
        ("leaks\n2m\n", [Limits(suspect_after_s=120.0)]),
        ("k\n\n", [Limits(suspect_after_s=120.0)]),
        ("k\nsoon\n0\n5m\n", [Limits(suspect_after_s=300.0)]),
        ("k\ns\n", []),
        ("k\n", []),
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


@pytest.mark.parametrize(
    ("typed", "limits"),
    [("j\n\n", []), ("j\n2h\n", [{"max_hold_s": 7200}]), ("j\n/a\n2h\n", [{"max_hold_s": 7200}])],
)
def test_without_a_suggestion_enter_accepts_nothing(typed: str, limits: list[Limits]) -> None:
    question = replace(QUESTION, suggested_s=None)
    tables = ask(typed, [question])

    assert [family.table for family in tables] == limits


@pytest.mark.parametrize("first", ["k", "s"], ids=["a leak", "not sure"])
@pytest.mark.parametrize(
    ("skipped", "subject"), [(b"/app/a/x", b"/app/b/x"), (b"/api/a/x", b"/app/*/*")]
)
def test_pattern_is_refused_if_it_would_silence_a_lock_that_was_left_to_warn(
    first: str, skipped: bytes, subject: bytes
) -> None:
    retyped = "9h\n" if subject == b"/app/b/x" else ""
    questions = [a_question(skipped), a_question(b"/app/b/x")]

    tables = ask(f"{first}\nj\n9h /app/*/*\n{retyped}s\n", questions)

    assert [family.subject for family in tables] == [subject]


@pytest.mark.parametrize(
    ("typed", "is_yes"), [("y\n", True), ("l\nYES\n", True), ("\n", False), ("", False)]
)
def test_only_yes_confirms(typed: str, *, is_yes: bool) -> None:
    assert Dialog(io.StringIO(typed), io.StringIO()).confirm("Add?") is is_yes


@pytest.mark.parametrize(
    ("default", "typed", "is_yes"),
    [
        (True, "\n", True),
        (True, "n\n", False),
        (True, "", False),
        (True, "y", False),
        (True, "maybe\n", False),
        (None, "\n\ny\n", True),
        (None, "\n\nn\n", False),
        (None, "\n\n", False),
    ],
)
def test_enter_takes_the_default_or_asks_again_and_end_of_input_declines(default, typed, is_yes):
    assert Dialog(io.StringIO(typed), io.StringIO()).confirm("Add?", default=default) is is_yes


def test_pattern_that_has_an_answer_is_refused_for_a_second_one() -> None:
    names = frozenset({b"/app/1", b"/app/2"})
    numbered = replace(QUESTION, subject=b"/app/*", scope=Scope.PATTERN, names=names)

    tables = ask("j\n90m\nj\n5m /app/*\n5m\n", [numbered, a_question(b"/app/export")])

    assert [family.subject for family in tables] == [b"/app/*", b"/app/export"]


@pytest.mark.parametrize(
    "mistake",
    [
        "0",
        "9",
        "y",
        "/app/*",
        "/api/*/*",
        "/*/*/*",
        "*",
        "/app/b/\x1b*",
        "\udcff*",
        "'",
        "/app/b/* /app/*/*",
    ],
)
def test_choice_that_misses_the_lock_or_reaches_every_team_is_asked_again(mistake: str) -> None:
    tables = ask(f"j\n9h {mistake}\n9 hours /app/*/x\n", [a_question(b"/app/b/x")])

    assert [family.subject for family in tables] == [b"/app/*/x"]


@pytest.mark.parametrize(
    ("choice", "subjects"), [("", [b"/app/a", b"/app/b"]), ("/app/*", [b"/app/*"])]
)
def test_chosen_pattern_replaces_the_proposals_that_it_covers(choice, subjects) -> None:
    proposal = replace(a_question(b"/app/a"), doubt=None, table=Limits(max_hold_s=600.0))

    tables = ask(f"j\n9h {choice}\n", [a_question(b"/app/b"), proposal])

    assert [family.subject for family in tables] == subjects


def test_leader_is_declared_without_its_neighbors() -> None:
    tables = ask("l\n/app/*\n", [a_question(b"/app/a"), a_question(b"/app/b")])

    assert [family.subject for family in tables] == [b"/app/a"]


def test_family_of_leaders_gets_its_pattern_although_one_was_freed() -> None:
    freed = build_released_lock(QueueId(b"/app/1", Recipe.LEASED_KEY), Policy())
    family = replace(a_question(freed.name), subject=b"/app/*", scope=Scope.PATTERN, freed=(freed,))

    assert [(one.subject, one.table) for one in ask("l\n", [family])] == [(b"/app/*", LEADER)]
