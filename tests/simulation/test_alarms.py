"""Tests that the `check` replay detects leaks and false alarms."""

from __future__ import annotations

import pytest

from tests.simulation.alarms import Alarms, Leak, Setup, measure, replay
from tests.simulation.companies import DAY_S, HOUR_S, MINUTE_S, NEVER, Habits, LockUse, Use, Work

BEGIN = 8 * DAY_S + 100


def first_warning_min(use, *, earlier=(), setup=Setup.NO_HISTORY, patience_s=None):
    """
    Return the minutes until `check`, run every 5m, first warns about a hold, or 0.

    Without `patience_s`, no other client wants the lock.
    """
    habits = Habits(per_attempt=True, leaves=False, ttl_s=60, processes=3, deploys=[])
    lock = LockUse([*earlier, use], habits, per_s=1 / 60, patience_s=patience_s or NEVER)
    wanted_at = use.start + (1.0 if patience_s else DAY_S)
    checks = range(int(use.start) + 60, int(use.end), 300)
    warnings = replay(lock, use, wanted_at, setup, checks)
    return min(((at - use.start) / MINUTE_S for at, warns in warnings.items() if warns), default=0)


@pytest.mark.parametrize(
    ("patience_s", "after_min"),
    [(None, 60), (NEVER, 10), (5.0, 10)],
    ids=["no waiters", "patient waiters", "waiters that time out"],
)
def test_leak_without_history_warns_after_10m_with_waiters_or_60m_without(patience_s, after_min):
    leak = Use(BEGIN, BEGIN + 2 * HOUR_S, Work.FORGOTTEN)

    assert after_min <= first_warning_min(leak, patience_s=patience_s) <= after_min + 6


@pytest.mark.parametrize(("has_lapsed", "warns"), [(False, False), (True, True)])
def test_long_job_warns_unless_similar_hold_was_released(has_lapsed, warns):
    yesterday = Use(BEGIN - DAY_S, BEGIN - DAY_S + HOUR_S, Work.JOB, has_lapsed)
    job = Use(BEGIN, BEGIN + 1.5 * HOUR_S, Work.JOB)

    assert bool(first_warning_min(job, earlier=[yesterday], setup=Setup.SERVE)) is warns


@pytest.mark.parametrize(
    ("setup", "leak", "problems"),
    [
        (Setup.NO_HISTORY, Leak(65 * MINUTE_S, is_blocking=False, flapped=False), 0),
        (Setup.NO_HISTORY, Leak(3 * HOUR_S, is_blocking=False, flapped=False), 1),
        (Setup.NO_HISTORY, Leak(None, is_blocking=True, flapped=False), 1),
        (Setup.SERVE, Leak(None, is_blocking=True, flapped=False), 0),
        (Setup.SERVE, Leak(HOUR_S, is_blocking=True, flapped=True), 1),
    ],
)
def test_late_or_flapping_alarm_fails_simulation(setup, leak, problems):
    assert len(list(Alarms(leaks=[(setup, leak)], locks=1).problems())) == problems


@pytest.mark.slow
def test_random_leaks_are_detected_in_time():
    alarms = measure(range(4))

    assert list(alarms.problems()) == []
    assert alarms.detection_rate(Setup.NO_HISTORY) == 1
