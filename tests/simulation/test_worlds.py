"""Worlds drawn at random: nothing that is said of them is false, and nothing healthy is touched."""

from __future__ import annotations

import pytest

from tests.simulation.draw import smallest, world
from tests.simulation.judge import judged
from tests.simulation.world import FAULTS, World

WORLDS = 20
"""Enough for a fault that any change makes at once; `make audit-short` has 1,000."""


@pytest.mark.slow
def test_no_sentence_is_false_in_any_world() -> None:
    """Nor is a registration, or a holder within its stated limit, ever planned or treated."""
    tally = judged(range(WORLDS))

    assert tally.first_false == []
    assert tally.worlds == WORLDS


def test_a_world_that_is_wrong_is_made_smaller() -> None:
    """Until nothing can be left out."""

    def has_lost_lease(found: World) -> bool:
        return any(fault.what == "lost-lease" for fault in found.faults)

    found = next(filter(has_lost_lease, map(world, range(1000))))
    least = smallest(found, has_lost_lease)

    assert (len(least.clients), len(least.faults), len(least.looks)) == (1, 1, 1)
    assert least.faults[0].what in FAULTS
