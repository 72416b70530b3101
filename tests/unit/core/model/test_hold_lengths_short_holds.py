"""Which holds are short holds, which cancel them, and that the history keeps the answer."""

from random import Random

import pytest

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.model.hold_lengths import select_kept_holds, select_short_holds
from tests.support.factories.past_holds import a_past_hold


def timed(number, length_s, **fields):
    bounds = {"at_least_s": max(0.0, length_s - 1), "at_most_s": length_s + 1}
    return a_past_hold(number, **{"watch_revision": number + 2, **bounds, **fields})


@pytest.mark.parametrize(
    ("length_s", "fields", "short_holds"),
    [
        (4.9, {}, 2),
        (5.0, {}, 0),
        (3.0, {"ending": Ending.EXPIRED}, 1),
        (3.0, {"watch_revision": 0}, 1),
        (3.0, {"at_most_s": None}, 1),
        (60.0, {"ending": Ending.EXPIRED}, 0),
        (60.0, {"ending": Ending.FORCE_RELEASED}, 1),
        (60.0, {"was_reported": True}, 1),
    ],
)
def test_next_hold_adds_a_turn_cancels_them_or_says_nothing(length_s, fields, short_holds):
    assert len(select_short_holds([timed(0, 0.3), timed(1, length_s, **fields)])) == short_holds


@pytest.mark.parametrize("seed", range(20))
def test_thinning_out_neither_loses_turns_nor_revives_canceled_ones(seed):
    random, every, kept = Random(seed), [], []  # noqa: S311
    for number in range(150):
        choices = timed(number, 0.3), timed(number, random.uniform(6, 60)), a_past_hold(number, 0.0)
        every += random.choices(choices, weights=(3, 1, 20))
        kept = select_kept_holds([*kept, every[-1]])

        assert min(3, len(select_short_holds(kept))) == min(3, len(select_short_holds(every)))
