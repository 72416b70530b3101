"""
Predicts what `check` from cron reports about one lock, and what the people who read it do.

A few locks cause most false alarms, so it takes thousands to measure them, and real checks would
run for days. `predict` therefore works out what the checks see of each hold, and passes that to
lockdoctor's own record, rules and `init`. test_alarms.py compares it with real checks.
"""

import enum
import heapq
import math
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.proposals import propose, suggest_warning_s
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.locks.policy import Limits, Policy, Thresholds
from lockdoctor.core.model.hold_lengths import HoldRecord, PastHold, select_kept_holds
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S, compute_usual_max_s
from lockdoctor.core.rules.warning_age import compute_suspect_warning_age_s, subtract_slack
from tests.simulation.companies import MINUTE_S, SPAN_S, LockUse, Use
from tests.support.factories.reports import a_lock, a_lock_report

CRON_S = 5 * MINUTE_S
WEEK_S = SPAN_S / 2
READ_S = 0.001
"""A proven age falls short of the time between two checks by the duration of a read."""
THIN_AT = 200
"""The record is thinned out when it has this many holds, since that changes none of its figures."""
QUIET_SHARE = 0.75
"""
The share of closed sessions that are known to be releases.

It is a guess at how many intervals between checks pass without an expiry anywhere in the cluster.
"""
RESTART_AFTER_S = (10 * MINUTE_S, 60 * MINUTE_S)
"""How long after the warning about a leak somebody restarts its service."""
ANSWERS_FROM = 2
"""From this false alarm on, somebody runs `init` after each."""


class Team(enum.Enum):
    """What a team does after an alarm. Every team restarts a service that is seen to leak."""

    ANSWERS = "answers `init` with `j` or `k`, and Enter"
    WRITES = "runs `init --write` once, after a week"
    SILENT = "never runs `init`"


class Seen(NamedTuple):
    """One hold as the checks see it. Checks are numbered from the start of the two weeks."""

    use: Use
    wanted_s: float
    """How long after its start another client first wants the lock."""
    is_quiet: bool = True
    """No lease in the cluster expires between the checks around its end."""
    restart_s: float = math.inf
    """If it is a leak: how long after its warning the service is restarted."""

    @property
    def first(self) -> int:
        """The first check that sees it."""
        return _next_check(self.use.start)

    @property
    def last(self) -> int:
        """The last check that sees it; less than `first` if none does."""
        return _next_check(min(self.use.end, SPAN_S)) - 1

    @property
    def can_warn(self) -> bool:
        """Whether it lasts long enough to warn on a lock that has not leaked before."""
        return self.first + _checks_to_prove(subtract_slack(BLOCKING_WARNS_AFTER_S)) <= self.last

    def blocking_s(self, check: int) -> float:
        """Return for how long it is proven to have blocked others; negative if it has not."""
        return (check - _next_check(self.use.start + min(self.wanted_s, SPAN_S))) * CRON_S

    def age_at(self, check: int) -> HoldAge:
        """Return the bounds on its age at a check."""
        seen_s = (check - self.first) * CRON_S
        at_most_s = seen_s + CRON_S if self.use.start > 0 else None
        return HoldAge(at_least_s=max(0.0, seen_s - READ_S), at_most_s=at_most_s)


def _next_check(moment: float) -> int:
    return int(moment // CRON_S) + 1


def _checks_to_prove(age_s: float) -> int:
    return math.ceil((age_s + READ_S) / CRON_S)


def observe(lock: LockUse, random: Random) -> list[Seen]:
    """Return those of a lock's holds that a check sees, and draw what happens around each."""
    return [
        Seen(
            use,
            wanted_s=0.0 if lock.is_tried_at_once else random.expovariate(lock.per_s),
            is_quiet=random.random() < QUIET_SHARE,
            restart_s=random.uniform(*RESTART_AFTER_S),
        )
        for use in lock.uses
        if _next_check(use.start) < _next_check(min(use.end, SPAN_S))
    ]


class Prediction(NamedTuple):
    """What became of one lock."""

    warned_at: dict[Use, float]
    """The time of the first warning about each hold that gets one."""
    limits_s: list[float]
    """The limits that `init` wrote, in order."""


def predict(
    lock: LockUse, holds: Sequence[Seen], team: Team, settings: Limits | None = None
) -> Prediction:
    """Return what checks and a team make of a lock's holds. It may have settings from the start."""
    return _Checks(lock, holds, team, settings or Limits()).run()


class _Step(enum.IntEnum):
    """What happens at one check, in this order."""

    JUDGE = 0
    STORE = 1
    INIT = 2


_MUTEX = a_lock()


class _Checks:
    """The checks of one lock, with its history and its config."""

    def __init__(self, lock: LockUse, holds: Sequence[Seen], team: Team, settings: Limits) -> None:
        self._lock, self._team = lock, team
        self._open = dict(enumerate(holds))
        """The holds that have not been stored yet, by number."""
        self._past: list[PastHold] = []
        self._settings = settings.copy()
        self._warned: set[int] = set()
        self._false_alarms = 0
        self._result = Prediction({}, [])
        self._agenda = [(seen.last + 1, _Step.STORE, number) for number, seen in enumerate(holds)]
        self._agenda += [
            (seen.first + 1, _Step.JUDGE, number)
            for number, seen in enumerate(holds)
            if seen.first < seen.last
        ]
        if team is Team.WRITES:
            self._agenda.append((int(WEEK_S / CRON_S), _Step.INIT, -1))
        heapq.heapify(self._agenda)

    def run(self) -> Prediction:
        while self._agenda and self._agenda[0][0] * CRON_S <= SPAN_S:
            check, step, number = heapq.heappop(self._agenda)
            if step is _Step.INIT:
                self._run_init(check)
            elif number in self._open:  # else a restart has ended it early
                (self._judge if step is _Step.JUDGE else self._store)(number, check)
        return self._result

    def _judge(self, number: int, check: int) -> None:
        seen = self._open[number]
        if not self._warns(seen, check):
            if check < seen.last:
                heapq.heappush(self._agenda, (check + 1, _Step.JUDGE, number))
            return
        self._warned.add(number)
        self._result.warned_at[seen.use] = check * CRON_S
        restarted_at = check * CRON_S + seen.restart_s
        if seen.use.work.is_leak and restarted_at < seen.use.end:
            # A graceful restart closes the session, just as the end of a job does.
            seen = seen._replace(use=seen.use._replace(end=restarted_at, has_lapsed=False))
            self._open[number] = seen
            heapq.heappush(self._agenda, (seen.last + 1, _Step.STORE, number))

    def _warns(self, seen: Seen, check: int) -> bool:
        age, thresholds = seen.age_at(check), Thresholds(**self._settings)
        blocking_s = seen.blocking_s(check)
        is_long_blocking = blocking_s - READ_S >= subtract_slack(BLOCKING_WARNS_AFTER_S)
        if is_long_blocking and thresholds.configured_limit_s is None:
            return True
        if age.at_least_s < compute_suspect_warning_age_s(thresholds, 0.0):
            return False
        if blocking_s >= 0 or not self._past:
            return True
        prior_runs = PriorRuns(records={_MUTEX.id: HoldRecord(tuple(self._past))})
        usual_max_s = compute_usual_max_s(_MUTEX, age, prior_runs)
        return age.at_least_s >= compute_suspect_warning_age_s(thresholds, usual_max_s)

    def _store(self, number: int, check: int) -> None:
        seen = self._open.pop(number)
        is_proven = seen.is_quiet or not self._lock.own.per_attempt  # else its lease is gone too
        is_released = is_proven and not seen.use.has_lapsed
        age = seen.age_at(seen.last)
        past = PastHold(
            lock=_MUTEX.id._replace(name=b"/l/orders-%d" % seen.use.name),
            hold=Hold(b"%x" % number, number),
            ending=Ending.RELEASED if is_released else Ending.UNKNOWN,
            ended_at=check * CRON_S,
            at_least_s=age.at_least_s,
            at_most_s=age.at_most_s and age.at_most_s + CRON_S + READ_S,
            was_reported=number in self._warned,
        )
        self._past.append(past)
        if len(self._past) > THIN_AT:
            self._past = select_kept_holds(self._past)
        if past.was_reported and not seen.use.work.is_leak:
            self._false_alarms += 1
            if self._team is Team.ANSWERS and self._false_alarms >= ANSWERS_FROM:
                heapq.heappush(self._agenda, (check, _Step.INIT, -1))
        elif past.was_reported and self._team is Team.ANSWERS and not self._settings:
            # `k` and Enter. With a limit `init` does not ask, and Enter keeps an earlier warning.
            self._settings = Limits(suspect_after_s=suggest_warning_s(self._past))

    def _run_init(self, check: int) -> None:
        """Write the limit that `init` sets unasked, or that `j` and Enter accept."""
        held = (seen for seen in self._open.values() if seen.first <= check <= seen.last)
        oldest = min(held, key=lambda seen: seen.first, default=None)
        record = HoldRecord(tuple(select_kept_holds(self._past))) if self._past else None
        family = Family(
            subject=b"/l",
            names=frozenset(hold.lock.name for hold in self._past),
            held=(a_lock_report(age=oldest.age_at(check)),) if oldest else (),
            holds=record.holds if record else (),
            history_s=check * CRON_S - record.since_at if record else 0.0,
            settings=self._settings,
        )
        proposed = propose(family, Policy())
        accepted_s = proposed.suggested_s if self._team is Team.ANSWERS else None
        if self._lock.is_family and "suspect_after_s" in self._settings:
            return  # Enter limits only the job's own name, which no later hold has
        if limit_s := proposed.table.get("max_hold_s", accepted_s):
            self._settings = self._settings | Limits(max_hold_s=limit_s)
            self._result.limits_s.append(limit_s)
