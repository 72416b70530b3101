"""The audit can fail: it finds faults that are planted in the program."""

from __future__ import annotations

import pytest

from tests.simulation.judge import Tally
from tests.simulation.mutants import MUTANTS, Mutant
from tests.simulation.play import play
from tests.simulation.scenes import MUTANT_WORLDS


@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.what)
def test_a_planted_fault_is_found_by_its_predicate(
    mutant: Mutant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a few worlds, which are true without it."""
    sound, planted = Tally(), Tally()
    for world in MUTANT_WORLDS:
        sound.add(play(world))
    mutant.plant(monkeypatch)
    for world in MUTANT_WORLDS:
        planted.add(play(world))

    assert sound.first_false == []
    assert mutant.found_by in {each.split(":", 1)[0] for each in planted.first_false}
