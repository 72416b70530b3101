"""Journal entries: pairing intents with outcomes."""

import pytest

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.remediation.plan.journal_entry import (
    Line,
    join_entries,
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
