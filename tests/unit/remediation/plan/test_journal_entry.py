"""Journal entries: pairing intents with outcomes, and truncating values."""

from __future__ import annotations

import pytest

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.remediation.plan.journal_entry import (
    MAX_ENTRY_BYTES,
    MAX_VALUE_BYTES,
    Line,
    is_value_truncated,
    join_entries,
    truncate_line,
    truncate_values,
)
from tests.support.factories.reports import a_key, an_intent, an_outcome


def test_intent_without_outcome_has_unknown_result() -> None:
    (entry,) = join_entries([an_intent()])

    assert entry.outcome is None
    assert entry.result is Result.UNKNOWN
    assert entry.possibly_deleted_keys == entry.intent.keys


def test_last_outcome_wins() -> None:
    (entry,) = join_entries([an_intent(), an_outcome(result=Result.UNKNOWN), an_outcome()])

    assert entry.result is Result.DONE


def test_interleaved_lines_are_paired_by_entry_id() -> None:
    lines: list[Line] = [an_intent("a"), an_intent("b"), an_outcome("b"), an_outcome("c")]

    results = {entry.intent.entry_id: entry.result for entry in join_entries(lines)}

    assert results == {"a": Result.UNKNOWN, "b": Result.DONE}


@pytest.mark.parametrize("result", [Result.REFUSED, Result.FAILED, Result.ALREADY_GONE])
def test_refused_failed_and_already_gone_entries_deleted_nothing(result: Result) -> None:
    (entry,) = join_entries([an_intent(), an_outcome(result=result)])

    assert entry.possibly_deleted_keys == ()


@pytest.mark.parametrize("action", [Action.UNDO, Action.RESTORE])
def test_undo_and_restore_delete_nothing(action: Action) -> None:
    (entry,) = join_entries([an_intent(action=action), an_outcome()])

    assert entry.possibly_deleted_keys == ()


def test_partial_outcome_lists_the_deleted_keys() -> None:
    one, other = a_key(b"/one"), a_key(b"/other")
    lines = an_intent(keys=(one, other)), an_outcome(result=Result.PARTLY, deleted=(b"/other",))

    (entry,) = join_entries(lines)

    assert entry.possibly_deleted_keys == (other,)


def test_value_over_the_limit_is_truncated() -> None:
    whole, long = truncate_values(
        [a_key(value=bytes(MAX_VALUE_BYTES)), a_key(value=bytes(1 << 21))]
    )

    assert not is_value_truncated(whole)
    assert is_value_truncated(long)
    assert (len(long.value), long.value_size) == (MAX_VALUE_BYTES, 1 << 21)


def test_only_intents_are_truncated() -> None:
    keys, outcome = (a_key(value=bytes(MAX_VALUE_BYTES + 1)),), an_outcome()

    assert truncate_line(an_intent(keys=keys)) == an_intent(keys=truncate_values(keys))
    assert truncate_line(outcome) is outcome


def test_values_of_an_entry_share_a_size_limit() -> None:
    many = [a_key(value=bytes(MAX_VALUE_BYTES)) for _ in range(MAX_ENTRY_BYTES >> 20)]

    *first, last, empty = truncate_values([*many, a_key(value=b"x"), a_key()])

    assert not any(map(is_value_truncated, first))
    assert is_value_truncated(last)
    assert not is_value_truncated(empty)
