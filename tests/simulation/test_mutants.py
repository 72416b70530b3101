"""Tests that the simulation catches bugs injected into lockdoctor."""

import pytest

from tests.simulation.judge import Tally
from tests.simulation.mutants import MUTANTS, Mutant
from tests.simulation.play import play
from tests.simulation.scenes import MUTANT_WORLDS


@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.what)
def test_injected_bug_is_caught_by_its_predicate(
    mutant: Mutant, monkeypatch: pytest.MonkeyPatch
) -> None:
    baseline, mutated = Tally(), Tally()
    for world in MUTANT_WORLDS:
        baseline.add(play(world))
    mutant.plant(monkeypatch)
    for world in MUTANT_WORLDS:
        mutated.add(play(world))

    assert baseline.first_false == []
    assert mutant.found_by in {failure.split(":", 1)[0] for failure in mutated.first_false}
