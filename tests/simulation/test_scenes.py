"""Known situations: nothing that is said of them is false, whatever else is said elsewhere."""

from __future__ import annotations

import pytest

from tests.simulation.judge import Tally
from tests.simulation.play import play
from tests.simulation.scenes import SCENES


@pytest.mark.parametrize("name", SCENES)
def test_no_sentence_is_false(name: str) -> None:
    """Nor is anything healthy planned or treated."""
    tally = Tally()
    tally.add(play(SCENES[name]))

    assert tally.first_false == []


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("the reference leak, on the lock's first acquisition", "WarnsAfter"),
        ("the per-request leak", "SessionLeak"),
        ("the per-request leak", "GaveUpEarlier"),
        ("locks with ever new names", "LocksPileUp"),
        ("a new name for each short job", "SimilarReleased"),
        ("one address that is registered again and again", "RegisteredRepeatedly"),
    ],
)
def test_a_scene_produces_its_statement(name: str, statement: str) -> None:
    """A predicate that is never asked proves nothing."""
    tally = Tally()
    tally.add(play(SCENES[name]))

    assert tally.checked[statement]
