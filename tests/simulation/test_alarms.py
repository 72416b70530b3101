"""Alarms from cron: a leak keeps warning however it ends, and one answer quiets a job."""

from typing import NamedTuple

import pytest

from lockdoctor.core.locks.policy import Limits
from tests.simulation.alarms import format_tables, measure
from tests.simulation.companies import DAY_S, HOUR_S, MINUTE_S, NEVER, Habits, LockUse, Use, Work
from tests.simulation.cron_model import Seen, Team, predict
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
    wanted_s: float | None = None
    """The time until the first attempt, if it is not `attempt_s`."""
    settings: Limits | None = None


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


AFTER_JOBS = 4 * 45 * MINUTE_S
"""When four jobs of 30 minutes have passed."""

CASES = {
    "the reference leak": Case(leaks(1, 90, 0), [63], attempt_s=NEVER),
    "the per-request leak": Case(leaks(1, 30, 0), [13]),
    "a leak that a restart ends after each warning": Case(leaks(5, 40, 15 * MINUTE_S), [13] * 5),
    "a leak whose key is deleted after each warning": Case(
        leaks(5, 40, 15 * MINUTE_S), [13] * 5, closes=False
    ),
    "a crash loop with waiters": Case(leaks(5, 40, 0, has_lapsed=True), [13] * 5, patience_s=NEVER),
    "a deploy every 2h": Case(leaks(4, 105, 15 * MINUTE_S), [63] * 4, attempt_s=NEVER),
    "a leak after jobs, with a request every 10m": Case(
        [*jobs(4, 30), *leaks(1, 90, 0, after=AFTER_JOBS)], [23] * 5, attempt_s=10 * MINUTE_S
    ),
    "a queue of jobs that unlock": Case(jobs(4, 30, 0), [13] * 4, patience_s=NEVER, closes=False),
    "cron jobs whose hosts all try at one tick": Case(
        jobs(2, 30), [13] * 2, attempt_s=NEVER, wanted_s=0.5
    ),
    "a leak after jobs, with a limit": Case(
        [*jobs(1, 30), *leaks(1, 60, 0, after=45 * MINUTE_S)],
        [0, 48],
        settings=Limits(max_hold_s=40 * MINUTE_S),
    ),
    "a brief job, a long one and a leak, with a warning": Case(
        [*jobs(1, 6), *repeat(1, 12, 0, Work.JOB, after=900.0), *leaks(1, 20, 0, after=1800.0)],
        [0, 8, 8],
        attempt_s=NEVER,
        settings=Limits(suspect_after_s=2 * MINUTE_S),
    ),
    "a longer job without waiters": Case(
        [*jobs(3, 55), *repeat(1, 80, 0, Work.JOB, after=4 * HOUR_S)], [0] * 4, attempt_s=NEVER
    ),
    "a leak with a late waiter, after such jobs": Case(
        [*jobs(3, 55), *leaks(1, 90, 0, after=4 * HOUR_S)], [0, 0, 0, 63], attempt_s=HOUR_S
    ),
}
QUICK = {"the reference leak", "the per-request leak", "cron jobs whose hosts all try at one tick"}


def build_lock(case: Case) -> LockUse:
    habits = Habits(per_attempt=case.closes, leaves=False, ttl_s=60, processes=3, deploys=[])
    return LockUse(case.uses, habits, per_s=1 / case.attempt_s, patience_s=case.patience_s)


def predict_case(case: Case, team: Team = Team.SILENT, restart_s: float = NEVER):
    """Predict a case in a cluster in which no other lease expires."""
    holds = [Seen(use, case.wanted_s or case.attempt_s, restart_s=restart_s) for use in case.uses]
    return predict(build_lock(case), holds, team, case.settings)


def list_minutes(case: Case, warned_at: dict[Use, float]) -> list[int]:
    return [int((warned_at.get(use, use.start) - use.start) // MINUTE_S) for use in case.uses]


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in QUICK else pytest.mark.slow) for name in CASES]
)
def test_real_checks_warn_when_expected_and_as_predicted(name: str) -> None:
    case = CASES[name]
    checks = replay(build_lock(case), case.wanted_s or case.attempt_s, case.settings)
    warned_at = {
        use: next(at for at, warns in seen if warns)
        for use, seen in checks.items()
        if any(warns for _, warns in seen)
    }

    assert list_minutes(case, warned_at) == case.warns_min
    assert all(warns for use in warned_at for at, warns in checks[use] if at > warned_at[use])
    assert predict_case(case).warned_at == warned_at


@pytest.mark.parametrize("team", list(Team))
@pytest.mark.parametrize(("attempt_s", "minute"), [(60.0, 13), (NEVER, 63)])
def test_leak_that_is_restarted_after_each_warning_stays_on_time(team, attempt_s, minute):
    later = 8 if team is Team.ANSWERS else minute  # the second check that sees the hold
    case = Case(leaks(40, 4 * 60, 4 * HOUR_S), [minute] + [later] * 39, attempt_s=attempt_s)

    warned_at, limits_s = predict_case(case, team, restart_s=20 * MINUTE_S)

    assert (list_minutes(case, warned_at), limits_s) == (case.warns_min, [])


@pytest.mark.parametrize(
    ("team", "alarms"), [(Team.ANSWERS, 2), (Team.WRITES, 12), (Team.SILENT, 12)]
)
def test_only_an_answer_ends_the_alarms_of_a_job_with_waiters(team, alarms):
    warned_at, _ = predict_case(Case(jobs(12, 30, DAY_S), []), team)

    assert len(warned_at) == alarms


def test_init_writes_a_limit_for_brief_holds_that_reports_a_leak_without_waiters_sooner():
    brief = repeat(30, 1, 6 * HOUR_S - MINUTE_S, Work.JOB, after=200.0)
    case = Case([*brief, *leaks(1, 90, 0, after=8 * DAY_S)], [], attempt_s=NEVER)

    assert list_minutes(case, predict_case(case, Team.WRITES).warned_at)[-1] < 30


@pytest.mark.slow
def test_answers_remove_most_false_alarms_and_no_blocking_leak_is_late_without_them() -> None:
    results = measure(locks=100, leaking=20)
    silent, answering = results.teams[Team.SILENT], results.teams[Team.ANSWERS]

    assert answering.false_per_100(2, 100) * 10 < silent.false_per_100(2, 100)
    assert (silent.late_share, results.limited_by_design) == (0, 0)
    assert "".join(format_tables(results)).count(Team.ANSWERS.value) == 2
