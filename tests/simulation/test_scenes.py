"""Tests the reports on the fixed worlds against the ground truth."""

import pytest

from tests.simulation.judge import Tally
from tests.simulation.play import play
from tests.simulation.scenes import SCENES


@pytest.mark.parametrize("name", SCENES)
def test_scene_has_no_false_statement_or_unsafe_target(name: str) -> None:
    tally = Tally()
    tally.add(play(SCENES[name]))

    assert tally.first_false == []


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("the reference leak, on the lock's first acquisition", "WarnsAfter"),
        ("the per-request leak", "SessionLeak"),
        ("the per-request leak, followed up", "SamplesReused"),
        ("the reference leak, followed up", "SamplesReused"),
        ("the per-request leak", "GaveUpEarlier"),
        ("a leak that a restart ends, and healthy workers after it", "fixed"),
        ("waiters that are not kept alive", "WaitersNotRenewed"),
        ("a leak without keepalives beside short holds", "ShortHolds"),
        ("a leak without keepalives over its limit", "SlowExpiry"),
        ("a leak without keepalives that blocks a waiter", "SlowExpiry"),
        ("a leaked key of unknown kind beside short holds", "ShortHolds"),
        ("locks with ever new names", "LocksPileUp"),
        ("a new name for each short job", "SimilarReleased"),
        ("one address that is registered again and again", "RegisteredRepeatedly"),
    ],
)
def test_scene_produces_expected_statement(name: str, statement: str) -> None:
    """A predicate that never runs proves nothing."""
    tally = Tally()
    tally.add(play(SCENES[name]))

    assert tally.checked[statement]
