"""Folding of repeated events."""

import random

from lockdoctor.core.analysis.live_events import EventKind
from lockdoctor.output.events import fold_events
from tests.support.factories.live_states import an_event

KINDS = [EventKind.WAITING, EventKind.GAVE_UP]


def test_repeats_fold_even_when_they_alternate():
    events = [an_event(KINDS[number % 2], number) for number in range(28)]

    assert [fold.text() for fold in fold_events(events)] == [
        "/my-lock/orders: waiter joined x14",
        "/my-lock/orders: waiter gave up x14",
    ]


def test_other_locks_and_repeats_after_gap_are_not_folded():
    events = [an_event(number=1), an_event(number=2, lock=b"/b"), an_event(number=100)]

    assert [fold.count for fold in fold_events(events)] == [1, 1, 1]


def test_folding_in_batches_equals_folding_at_once_and_loses_no_event():
    rng = random.Random(1)  # noqa: S311  # test data
    for _ in range(200):
        times = sorted(rng.sample(range(600), 30))
        events = [an_event(rng.choice(KINDS), at, rng.choice([b"/a", b"/b"])) for at in times]
        cut, whole = rng.randrange(30), fold_events(events)

        assert fold_events(events[cut:], fold_events(events[:cut])) == whole
        assert sum(fold.count for fold in whole) == len(events)
        assert [fold.last.at for fold in whole] == sorted(fold.last.at for fold in whole)
