"""Every sentence has a predicate, or a reason why no world can bring it."""

from __future__ import annotations

import enum
from typing import get_args

from lockdoctor.analysis.findings import CachedLocks
from lockdoctor.analysis.notes import Note
from lockdoctor.evidence.coverage import AnyPart, Part
from lockdoctor.model.verdict import Advice, UndeterminedReason, VerdictKind
from tests.simulation.judge import name_of
from tests.simulation.never import ASKS_ONLY, NEVER
from tests.simulation.predicates.reasons import REASON
from tests.simulation.predicates.registry import PREDICATES, Sentence
from tests.support.factories.kinds import EVIDENCE_KINDS

LINES = {"holder", "held since", "ended", "changed", CachedLocks, REASON}
"""What a report says outside of verdicts: who holds since when, what is settled, what ended."""


def _sentences() -> set[Sentence]:
    enums: list[type[enum.Enum]] = [VerdictKind, Advice, Part, UndeterminedReason]
    members: set[Sentence] = {member for each in enums for member in each}
    parts = {each for each in get_args(AnyPart) if each is not Part}
    return members | parts | LINES | EVIDENCE_KINDS | set(get_args(Note))


def test_every_sentence_has_a_predicate() -> None:
    """A new one fails here until it has one, or a line that says why no world can bring it."""
    known = set(PREDICATES) | ASKS_ONLY | set(NEVER)
    assert sorted(map(name_of, known ^ _sentences())) == []


def test_no_sentence_is_listed_twice() -> None:
    """What never occurs, and what claims nothing, has no predicate."""
    assert not set(PREDICATES) & set(NEVER)
    assert not set(PREDICATES) & ASKS_ONLY
    assert not set(NEVER) & ASKS_ONLY
