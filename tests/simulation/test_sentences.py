"""Tests that every statement a report can make has a predicate or a listed exemption."""

import enum
from typing import get_args

from lockdoctor.core.evidence.coverage import AnyPart, Part
from lockdoctor.core.model.verdict import Advice, UndeterminedReason, VerdictKind
from lockdoctor.core.report.findings import CachedLocks
from lockdoctor.core.report.notes import Note
from tests.simulation.judge import name_of
from tests.simulation.never import ASKS_ONLY, NEVER
from tests.simulation.predicates.reasons import REASON
from tests.simulation.predicates.registry import PREDICATES, Sentence
from tests.support.factories.kinds import EVIDENCE_KINDS

LINES = {"holder", "held since", "ended", "fixed", "changed", "keyless leases", CachedLocks, REASON}
"""Statements outside of verdicts, such as holders, cached locks and resolved findings."""


def _all_statements() -> set[Sentence]:
    enums: list[type[enum.Enum]] = [VerdictKind, Advice, Part, UndeterminedReason]
    members: set[Sentence] = {member for enum_type in enums for member in enum_type}
    parts = {part for part in get_args(AnyPart.__value__) if part is not Part}
    return members | parts | LINES | EVIDENCE_KINDS | set(get_args(Note.__value__))


def test_every_statement_has_predicate_or_exemption() -> None:
    """For a new statement, add a predicate or list it in never.py."""
    known = set(PREDICATES) | ASKS_ONLY | set(NEVER)
    assert sorted(map(name_of, known ^ _all_statements())) == []


def test_predicates_and_exemption_lists_are_disjoint() -> None:
    assert not set(PREDICATES) & set(NEVER)
    assert not set(PREDICATES) & ASKS_ONLY
    assert not set(NEVER) & ASKS_ONLY
