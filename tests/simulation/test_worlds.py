"""Tests the reports and plans on random worlds against the ground truth."""

from __future__ import annotations

import pytest

from tests.simulation.draw import smallest, world
from tests.simulation.judge import check_worlds
from tests.simulation.world import FAULTS, World

WORLDS = 20
"""Enough to catch an obvious regression. `python -m tests.simulation` runs more."""


@pytest.mark.slow
def test_random_worlds_have_no_false_statement_or_unsafe_target() -> None:
    tally = check_worlds(range(WORLDS))

    assert tally.first_false == []
    assert tally.worlds == WORLDS


def test_failing_world_shrinks_to_one_client_fault_and_run() -> None:

    def has_lost_lease(candidate: World) -> bool:
        return any(fault.what == "lost-lease" for fault in candidate.faults)

    failing = next(filter(has_lost_lease, map(world, range(1000))))
    shrunk = smallest(failing, has_lost_lease)

    assert (len(shrunk.clients), len(shrunk.faults), len(shrunk.looks)) == (1, 1, 1)
    assert shrunk.faults[0].what in FAULTS
