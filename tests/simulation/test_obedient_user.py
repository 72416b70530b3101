"""Tests that following lockdoctor's printed steps never ends a healthy hold, or hides a leak."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation.obedient.story import Story

WORLDS = 18
WORLDS_PER_TEST = 3

MUST_OCCUR = {
    "printed steps",
    "limits",
    "writes",
    "checks during a leak",
    "scans during a leak",
    "revokes during a leak",
}
"""Otherwise the test would pass once the user no longer understands a screen or a prompt."""


@pytest.mark.slow
@pytest.mark.parametrize("first", range(1, WORLDS, WORLDS_PER_TEST))
def test_obedient_user_ends_nothing_healthy_and_hears_of_every_leak(first: int) -> None:
    exercised: Counter[str] = Counter()
    for seed in range(first, first + WORLDS_PER_TEST):
        story = Story(seed)
        story.play()
        exercised += story.exercised

        replay = f"python -m tests.simulation.obedient --first {seed} --transcript"
        assert story.violations == [], replay

    assert exercised.keys() >= MUST_OCCUR
