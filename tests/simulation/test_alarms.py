"""What `check` learns from cron: healthy jobs stop warning, and leaks that return keep warning."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

import pytest

from tests.simulation.alarms import Setup, format_table, measure, observe, predict
from tests.simulation.companies import DAY_S, HOUR_S, MINUTE_S, NEVER, Habits, LockUse, Use, Work
from tests.simulation.cron_replay import replay

BEGIN = 70.0


class Case(NamedTuple):
    """The holds of one lock, and the minute of each at which it must warn; 0 for never."""

    uses: list[Use]
    warns_min: list[int]
    attempt_s: float = 60.0
    """The time between other clients' attempts; NEVER if there are none."""
    patience_s: float = 5.0
    closes: bool = True
    """Each hold has its own session."""


def repeat(
    times: int, length_min: float, gap_s: float, work: Work, *, after: float = 0.0, **fields: object
) -> list[Use]:
    """Return equal holds with a gap between them. Without one, each has waited for the last."""
    period_s, uses = length_min * MINUTE_S + gap_s, list[Use]()
    for number in range(times):
        start = BEGIN + after + number * period_s
        waited_s = period_s - 30.0 if number and not gap_s else 0.0
        uses.append(
            Use(start, start + length_min * MINUTE_S, work, waited_s=waited_s)._replace(**fields)
        )
    return uses


def jobs(times: int, length_min: float, gap_s: float = 15 * MINUTE_S) -> list[Use]:
    return repeat(times, length_min, gap_s, Work.JOB)


def leaks(times: int, length_min: float, gap_s: float, **fields) -> list[Use]:
    return repeat(times, length_min, gap_s, Work.FORGOTTEN, **fields)


LEARNED = 4 * 45 * MINUTE_S
"""When four jobs of 30 minutes have passed."""

CASES = {
    "the reference leak": Case(leaks(1, 90, 0), [68], attempt_s=NEVER),
    "the per-request leak": Case(leaks(1, 30, 0), [18]),
    "a crash loop with waiters": Case(leaks(6, 40, 0, has_lapsed=True), [18] * 6, patience_s=NEVER),
    "a crash loop with requests": Case(leaks(6, 40, 1e-3, has_lapsed=True), [18] * 6),
    "a deploy every 4h": Case(leaks(4, 225, 15 * MINUTE_S), [68] * 4, attempt_s=NEVER),
    "a deploy every 2h, with standbys": Case(leaks(5, 120, 0), [18] * 5, patience_s=NEVER),
    "a crash loop after healthy jobs, with standbys": Case(
        [*jobs(4, 30), *leaks(7, 40, 0, has_lapsed=True, after=LEARNED)],
        [18, 18, 18, 0, *[0] * 5, 18, 18],
        patience_s=NEVER,
    ),
    "a crash loop after healthy jobs, with a request every 10m": Case(
        [*jobs(4, 30), *leaks(7, 40, 10 * MINUTE_S, has_lapsed=True, after=LEARNED)],
        [28, 28, 28, 0, *[0] * 5, 28, 28],
        attempt_s=10 * MINUTE_S,
    ),
    "a leak after healthy jobs": Case(
        [*jobs(4, 30), *leaks(1, 90, 0, after=LEARNED)], [18, 18, 18, 0, 53]
    ),
    "jobs that close their sessions": Case(jobs(5, 30), [18, 18, 18, 0, 0]),
    "a queue of jobs that unlock": Case(
        jobs(5, 30, 0), [18, 18, 18, 0, 0], patience_s=NEVER, closes=False
    ),
    "jobs without waiters": Case(jobs(4, 80), [68, 68, 68, 0], attempt_s=NEVER),
}
QUICK = {"the reference leak", "the per-request leak", "jobs that close their sessions"}


def build_lock(case: Case) -> LockUse:
    habits = Habits(per_attempt=case.closes, leaves=False, ttl_s=60, processes=3, deploys=[])
    return LockUse(case.uses, habits, per_s=1 / case.attempt_s, patience_s=case.patience_s)


def predict_warnings(case: Case, setup: Setup = Setup.CRON) -> dict[Use, float]:
    """Return the first warnings in a cluster in which no other lease expires."""
    lock = build_lock(case)
    holds = observe(lock, Random(0), wanted_s=case.attempt_s)  # noqa: S311  # no secret
    return predict(lock, [seen._replace(luck=0.0) for seen in holds], setup).warned_at


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in QUICK else pytest.mark.slow) for name in CASES]
)
def test_real_checks_warn_when_expected_and_as_predicted(name: str) -> None:
    case = CASES[name]
    checks = replay(build_lock(case), wanted_s=case.attempt_s)
    warned_at = {
        use: next(at for at, warns in seen if warns)
        for use, seen in checks.items()
        if any(warns for _, warns in seen)
    }

    assert [int((warned_at.get(use, use.start) - use.start) // MINUTE_S) for use in case.uses] == (
        case.warns_min
    )
    assert all(warns for use in warned_at for at, warns in checks[use] if at > warned_at[use])
    assert predict_warnings(case) == warned_at


@pytest.mark.parametrize("setup", list(Setup))
@pytest.mark.parametrize("gap_s", [0.0, 10.0, HOUR_S])
def test_leak_that_returns_after_each_daily_deploy_keeps_warning(
    setup: Setup, gap_s: float
) -> None:
    case = Case(leaks(10, DAY_S / MINUTE_S, gap_s), [], attempt_s=NEVER)
    warned_at = predict_warnings(case, setup)

    assert all(warned_at[use] - use.start < 70 * MINUTE_S for use in case.uses)


def test_leak_that_frequent_deploys_end_while_requests_are_rare_looks_like_a_job() -> None:
    """The known gap: each hold is released, and the lock is then free for two checks."""
    random, uses, now = Random(0), list[Use](), 0.0  # noqa: S311  # no secret
    while now < 14 * DAY_S:
        start = now + random.expovariate(1 / (10 * MINUTE_S))
        now += 2 * HOUR_S * random.uniform(0.9, 1.1)
        uses.append(Use(start, now, Work.FORGOTTEN))
    lock = build_lock(Case(uses, [], attempt_s=10 * MINUTE_S))
    warned_at = predict(lock, observe(lock, random), Setup.CRON).warned_at
    second_week = [use in warned_at for use in uses if 7 * DAY_S < use.start < 13.5 * DAY_S]

    assert sum(second_week) / len(second_week) < 0.1  # as docs/how-it-decides.md admits


@pytest.mark.slow
def test_learning_removes_most_false_alarms_and_keeps_the_leaks() -> None:
    results = measure(range(100))
    second_week = {setup: sum(week for _, week in results[setup].false) for setup in Setup}

    assert second_week[Setup.CRON] * 5 < second_week[Setup.NO_HISTORY]
    assert results[Setup.NO_HISTORY].detection_rate == 1
    assert len("".join(format_table(results, 100)).splitlines()) == 4 + len(Setup)
