"""Bounding a hold's age from key reads, prior runs and revision times."""

import time
import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.inference.holds import (
    HoldTimes,
    WriteRate,
    hold_age_bounds,
    min_key_age_s,
    was_seen_waiting,
)
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.locks.recipes.values import uuid1_written_at
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings, PriorRuns, RevisionTime

HOLD = Hold(b"/l/q/7", 100)
NOW = 10_000.0
ONCE = HoldTimes(
    hold=HOLD,
    first_asked_at=NOW,
    first_answered_at=NOW + 1,
    last_asked_at=NOW,
    last_answered_at=NOW + 1,
    held_throughout=True,
    can_wait=True,
)
TWICE = ONCE._replace(last_asked_at=NOW + 43, last_answered_at=NOW + 44)


def a_revision_time(at: float, revision: int) -> RevisionTime:
    return RevisionTime(asked_at=at, answered_at=at + 1, revision=revision)


def seen_before(first: float, last: float, held: float | None) -> PriorRuns:
    known = KeySightings(first_answered_at=first, last_asked_at=last, held_first_answered_at=held)
    return PriorRuns(runs=2, holds={HOLD: known})


def test_one_key_read_without_history_gives_no_bounds() -> None:
    assert hold_age_bounds(ONCE, NO_PRIOR_RUNS) == (0.0, None)


def test_hold_in_both_key_reads_is_at_least_as_old_as_the_gap() -> None:
    """The gap runs from the first response to the last request."""
    assert hold_age_bounds(TWICE, NO_PRIOR_RUNS) == (42.0, None)


def test_hold_missing_from_the_first_key_read_is_younger_than_the_run() -> None:
    assert hold_age_bounds(TWICE._replace(held_throughout=False), NO_PRIOR_RUNS) == (0.0, 44.0)


def test_hold_seen_by_a_prior_run_is_at_least_that_old() -> None:
    prior_runs = seen_before(NOW - 3600, NOW - 3600, NOW - 3600)

    assert hold_age_bounds(ONCE, prior_runs) == (3600.0, None)


def test_hold_seen_waiting_by_a_prior_run_is_younger_than_that_run() -> None:
    prior_runs = seen_before(NOW - 3600, NOW - 300, None)

    assert hold_age_bounds(ONCE, prior_runs) == (0.0, 301.0)
    assert min_key_age_s(ONCE, prior_runs) == 3600.0


def test_was_seen_waiting_stays_true_after_the_key_acquires_the_lock() -> None:
    assert was_seen_waiting(HOLD, seen_before(first=100.0, last=900.0, held=None))
    assert was_seen_waiting(HOLD, seen_before(first=100.0, last=900.0, held=500.0))
    assert not was_seen_waiting(HOLD, seen_before(first=100.0, last=900.0, held=100.0))
    assert not was_seen_waiting(HOLD, NO_PRIOR_RUNS)


def test_revision_times_bound_the_age_of_a_key_no_run_has_seen() -> None:
    prior_runs = PriorRuns(
        revision_times=(a_revision_time(NOW - 600, 50), a_revision_time(NOW - 300, 120))
    )
    single = ONCE._replace(can_wait=False)

    assert hold_age_bounds(single, prior_runs) == (299.0, 601.0)
    assert min_key_age_s(ONCE, prior_runs) == 299.0


def test_revision_times_give_no_lower_bound_for_a_key_that_can_wait() -> None:
    """The key may be old while its hold is recent."""
    prior_runs = PriorRuns(
        revision_times=(a_revision_time(NOW - 600, 50), a_revision_time(NOW - 300, 120))
    )

    assert hold_age_bounds(ONCE, prior_runs) == (0.0, 601.0)


@given(
    created_at=st.floats(0.0, NOW),
    runs=st.lists(st.floats(0.0, NOW), max_size=8),
    per_s=st.integers(1, 1000),
)
def test_true_age_is_always_within_the_bounds(
    created_at: float, runs: list[float], per_s: int
) -> None:

    def revision(at: float) -> int:
        return 1 + int(at * per_s)

    single = ONCE._replace(hold=Hold(b"/k", revision(created_at)), can_wait=False)
    revision_times = [
        RevisionTime(asked_at=at, answered_at=at + 0.5, revision=revision(at + 0.25))
        for at in sorted(runs)
    ]
    at_least, at_most = hold_age_bounds(single, PriorRuns(revision_times=tuple(revision_times)))

    assert at_least <= NOW + 1 - created_at
    assert at_most is None or at_most >= NOW - created_at - 1 / per_s


def test_age_estimate_needs_at_least_ten_writes() -> None:
    assert WriteRate(end_revision=1000, revision_count=9, over_s=9.0).age_s(100) is None
    assert WriteRate(end_revision=1000, revision_count=90, over_s=9.0).age_s(100) == pytest.approx(
        90.0
    )


def test_only_a_uuid1_value_has_a_write_time() -> None:
    """python-etcd3 stores a UUID1, which embeds the client's time."""
    written_at = uuid1_written_at(uuid.uuid1().bytes)

    assert written_at is not None
    assert abs(written_at - time.time()) < 60
    assert uuid1_written_at(uuid.uuid4().bytes) is None
    assert uuid1_written_at(b"short") is None


def test_key_from_another_queue_is_bounded_only_by_revision_times() -> None:
    seen = TWICE._replace(held_throughout=False)
    moved = seen._replace(was_elsewhere=True)
    prior_runs = PriorRuns(revision_times=(a_revision_time(NOW - 60, 50),))

    assert hold_age_bounds(seen, NO_PRIOR_RUNS) == (0.0, 44.0)
    assert hold_age_bounds(moved, NO_PRIOR_RUNS) == (0.0, None)
    assert hold_age_bounds(moved, prior_runs) == (0.0, 104.0)
