"""Thinning out a family's holds changes none of the figures that are taken from them."""

from random import Random

import pytest

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.model.hold_lengths import (
    KEPT_HOURS,
    KEPT_REPORTED,
    HoldRecord,
    PastHold,
    select_kept_holds,
)
from tests.support.factories.past_holds import a_past_hold

DAY_S = 86_400.0


def draw_holds(random: Random) -> list[PastHold]:
    """Draw up to a month of holds."""
    holds, now = [], 0.0
    for number in range(random.choice([5, 50, 600])):
        now += random.expovariate(random.choice([1.0, 1 / 9000]))
        length_s = random.lognormvariate(4, 3)
        holds.append(
            a_past_hold(
                number,
                length_s,
                ending=random.choices(list(Ending), [20, 2, 1, 4])[0],
                ended_at=now,
                at_most_s=random.choice([None, length_s + 2, length_s + 600, length_s + DAY_S]),
                was_reported=random.random() < 0.2,
            )
        )
    return holds


def figures(record: HoldRecord) -> tuple[object, ...]:
    return (
        (record.released, min(record.hours, KEPT_HOURS), record.last_ended_at),
        (record.usual_max_s, record.longest_s, record.healthy_lengths_s[:3]),
        [past.hold for past in record.reported[-KEPT_REPORTED:]],
        [record.measure(ending) for ending in Ending],
    )


@pytest.mark.parametrize("seed", range(20))
def test_kept_holds_are_few_and_give_the_same_figures(seed: int) -> None:
    random = Random(seed)  # noqa: S311  # no secret
    holds, kept = draw_holds(random), list[PastHold]()
    for start in range(0, len(holds), 7):
        kept = select_kept_holds([*kept, *holds[start : start + 7]])
    whole, thinned = HoldRecord(tuple(holds)), HoldRecord(tuple(kept))

    assert figures(thinned) == figures(whole)
    assert len(kept) < 300
