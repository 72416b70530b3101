"""
Measures both sides of the default alarms: leaks found, their delay, and false alarms.

Each lock has two weeks of holds from a simulated company, and `check` runs every five minutes with
no configuration. The clients leak no sessions, so every alarm is about the lock.

A few locks cause most false alarms, so it takes thousands to measure them, and real checks would
run for days. `predict` therefore works out what the checks see of each hold, and passes that to
lockdoctor's own record and rules. test_alarms.py compares it with real checks (cron_replay.py).
"""

from __future__ import annotations

import argparse
import enum
import heapq
import math
import statistics
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.analysis.outlier_rules import BLOCKING_WARNS_AFTER_S, compute_excused_age_s
from lockdoctor.evidence.queue import Ending
from lockdoctor.inference.holds import HoldAge
from lockdoctor.locks.locks import Hold, Lock, LockId
from lockdoctor.locks.policy import Thresholds
from lockdoctor.model.hold_lengths import (
    MAX_WATCH_JITTER_S,
    MIN_FREE_RUNS,
    HoldRecord,
    PastHold,
    select_kept_holds,
)
from lockdoctor.model.prior_runs import PriorHold, PriorRuns
from tests.simulation.companies import HOUR_S, MINUTE_S, SPAN_S, Company, LockUse, Use
from tests.support.factories.reports import a_key, a_lock
from tests.support.paths import ROOT

CRON_S = 5 * MINUTE_S
WEEK_S = SPAN_S / 2
LONG_LEAK_S = HOUR_S + 2 * CRON_S
"""A leak counts if checks can see it for an hour before a restart or a person ends it."""
READ_S = 0.001
"""A proven age falls short of the time between two checks by the duration of a read."""
THIN_AT = 150
"""The record is thinned out when it has this many holds, since that changes none of its figures."""
DOC_PATH = ROOT / "docs" / "how-it-decides.md"
BEGIN, END = "<!-- made by `python -m tests.simulation.alarms` -->\n", "<!-- end of alarms -->\n"


class Setup(enum.Enum):
    """The source of the lock's history."""

    NO_HISTORY = "no previous holds"
    NO_COUNTER = "`check`, without the count of expiries"
    CRON = "`check`"
    SERVE = "`serve`"


QUIET_SHARE = {Setup.CRON: 0.75, Setup.SERVE: 1.0}
"""
The share of closed sessions that are known to be releases.

For `check` that is a guess at how many intervals pass without an expiry anywhere in the cluster.
"""


class Seen(NamedTuple):
    """One hold as the checks see it. Checks are numbered from the start of the two weeks."""

    number: int
    use: Use
    first: int
    last: int
    """Less than `first` if no check sees the hold."""
    wanted_s: float
    """How long after its start another client first wants the lock."""
    luck: float
    """A uniform random number, which decides whether the count of expiries stands still."""

    @property
    def first_warning(self) -> float:
        """The check that warns about it unless it is excused."""
        blocks_from = _next_check(self.use.start + min(self.wanted_s, SPAN_S))
        blocking = blocks_from + math.ceil((BLOCKING_WARNS_AFTER_S + READ_S) / CRON_S)
        return min(blocking, self.check_at_age(Thresholds().suspect_after_s))

    def check_at_age(self, age_s: float) -> int:
        """Return the first check that proves this age."""
        return self.first + math.ceil((age_s + READ_S) / CRON_S)

    def age_at(self, check: int) -> HoldAge:
        """Return the bounds on its age at a check."""
        seen_s = (check - self.first) * CRON_S
        return HoldAge(at_least_s=max(0.0, seen_s - READ_S), at_most_s=seen_s + CRON_S)


def _next_check(moment: float) -> int:
    return int(moment // CRON_S) + 1


def observe(lock: LockUse, random: Random, wanted_s: float | None = None) -> list[Seen]:
    """Return a lock's holds as checks see them. `wanted_s` is drawn for each unless it is given."""
    return [
        Seen(
            number=number,
            use=use,
            first=_next_check(use.start),
            last=_next_check(min(use.end, SPAN_S)) - 1,
            wanted_s=random.expovariate(lock.per_s) if wanted_s is None else wanted_s,
            luck=random.random(),
        )
        for number, use in enumerate(lock.uses)
    ]


class Prediction(NamedTuple):
    """What the checks of one lock report and record."""

    warned_at: dict[Use, float]
    """The time of the first warning about each hold that gets one."""
    record: HoldRecord | None
    """The family's record after the last check."""


def predict(
    lock: LockUse, holds: Sequence[Seen], setup: Setup, until: float = SPAN_S
) -> Prediction:
    """Return what checks make of a lock's holds, up to a time."""
    free_runs = _count_free_runs(holds)
    # Each check first judges the current holds (False), and then stores the ended ones (True).
    agenda = [(seen.first_warning, False, seen.number) for seen in holds if seen.first < seen.last]
    if setup is not Setup.NO_HISTORY:
        ended = (seen for seen in holds if setup is Setup.SERVE or seen.first <= seen.last)
        agenda += [(seen.last + 1, True, seen.number) for seen in ended]
    heapq.heapify(agenda)
    warned_at: dict[Use, float] = {}
    past: list[PastHold] = []
    while agenda and agenda[0][0] * CRON_S <= until:
        check, has_ended, number = heapq.heappop(agenda)
        seen = holds[number]
        if has_ended:
            recorded = _record(lock, seen, setup)
            past.append(
                replace(recorded, was_reported=seen.use in warned_at, free_runs=free_runs[number])
            )
            past = select_kept_holds(past) if len(past) > THIN_AT else past
        elif check <= seen.last:
            unusual_at = seen.check_at_age(_compute_excused_age_s(seen, int(check), past))
            if unusual_at <= check:
                warned_at[seen.use] = check * CRON_S
            else:
                heapq.heappush(agenda, (unusual_at, False, number))
    return Prediction(warned_at, HoldRecord(tuple(past)) if past else None)


def _count_free_runs(holds: Sequence[Seen]) -> dict[int, int]:
    """Return for each hold how many checks then find its lock free."""
    next_seen_at: dict[int, float] = defaultdict(lambda: math.inf)
    free_runs = {}
    for seen in reversed(holds):
        free_runs[seen.number] = int(
            min(MIN_FREE_RUNS, next_seen_at[seen.use.name] - seen.last - 1)
        )
        if seen.first <= seen.last:
            next_seen_at[seen.use.name] = seen.first
    return free_runs


_MUTEX = a_lock()


def _identify(seen: Seen) -> tuple[LockId, Hold]:
    name = b"/l/orders-%d" % seen.use.name
    return _MUTEX.id._replace(name=name), Hold(b"%s/%x" % (name, seen.number), seen.number)


def _record(lock: LockUse, seen: Seen, setup: Setup) -> PastHold:
    """Return what the history stores when a hold has ended."""
    use, (lock_id, hold) = seen.use, _identify(seen)
    was_unlocked = not (use.has_lapsed or lock.own.per_attempt)
    is_released = was_unlocked or (not use.has_lapsed and seen.luck < QUIET_SHARE.get(setup, 0.0))
    seen_s = (seen.last - seen.first) * CRON_S
    at_least_s, at_most_s = seen_s - READ_S, seen_s + 2 * CRON_S + READ_S
    if setup is Setup.SERVE:
        length_s = use.end - use.start
        at_least_s, at_most_s = length_s - MAX_WATCH_JITTER_S, length_s + MAX_WATCH_JITTER_S
    return PastHold(
        lock=lock_id,
        hold=hold,
        ending=Ending.RELEASED if is_released else Ending.UNKNOWN,
        ended_at=(seen.last + 1) * CRON_S,
        at_least_s=max(0.0, at_least_s),
        at_most_s=at_most_s if use.start > 0 else None,
        was_unlocked=was_unlocked,
    )


def _compute_excused_age_s(seen: Seen, check: int, past: Sequence[PastHold]) -> float:
    if not past:
        return 0.0
    lock_id, hold = _identify(seen)
    holder = replace(a_key(), key=hold.key, create_revision=hold.create_revision)
    lock: Lock = replace(_MUTEX, name=lock_id.name, holder=holder)
    sighting = PriorHold(
        first_answered_at=_next_check(seen.use.start - seen.use.waited_s) * CRON_S,
        last_asked_at=check * CRON_S,
        held_first_answered_at=seen.first * CRON_S,
    )
    prior_runs = PriorRuns(holds={hold: sighting}, records={lock_id: HoldRecord(tuple(past))})
    return compute_excused_age_s(lock, seen.age_at(check), prior_runs, check * CRON_S)


@dataclass
class Alarms:
    """The results of one setup."""

    delays_s: list[tuple[float, bool]] = field(default_factory=list)
    """For each leak: the time to its first warning, or infinity, and whether it had waiters."""
    false: list[tuple[int, int]] = field(default_factory=list)
    """For each lock that had any: how many healthy jobs warned in the first and second week."""
    declared: int = 0
    """Locks that are held by design and warn until they are declared."""

    @property
    def detection_rate(self) -> float:
        """The fraction of leaks that got a warning."""
        return statistics.fmean(delay_s < math.inf for delay_s, _ in self.delays_s)

    def format_cells(self, locks: int) -> Iterator[str]:
        """Yield this setup's cells of the published table."""
        yield f"{self.detection_rate:.0%}"
        for is_blocking in (True, False):
            found = [s for s, blocks in self.delays_s if blocks is is_blocking and s < math.inf]
            yield f"{statistics.median(found) / MINUTE_S:.0f}m" if found else "-"
        first, second = ([weeks[week] for weeks in self.false] for week in (0, 1))
        error = math.sqrt(sum(count**2 for count in second) - sum(second) ** 2 / locks)
        yield f"{100 * sum(first) / locks:.0f}"
        yield f"{100 * sum(second) / locks:.0f} ± {100 * error / locks:.0f}"
        yield f"{100 * sum(map(bool, second)) / locks:.0f}"
        yield f"{max(second, default=0) / (sum(second) or 1):.0%}"


def measure(seeds: Iterable[int]) -> dict[Setup, Alarms]:
    """Draw one lock for each seed. Count its false alarms, and time one of its lasting leaks."""
    results = {setup: Alarms() for setup in Setup}
    for seed in seeds:
        random = Random(seed)  # noqa: S311  # no secret
        lock = next(Company(random).locks())
        holds = observe(lock, random)
        if all(seen.first_warning > seen.last for seen in holds):
            continue
        leaks = [seen for seen in holds if is_lasting_leak(seen.use)]
        leak = random.choice(leaks) if leaks else None
        for setup, alarms in results.items():
            warned_at = predict(lock, holds, setup).warned_at
            if leak is not None:
                delay_s = warned_at.get(leak.use, math.inf) - leak.use.start
                alarms.delays_s.append((delay_s, leak.wanted_s < CRON_S))
            weeks = [use.start > WEEK_S for use in warned_at if not use.work.is_leak]
            if lock.is_held_by_design:  # its first warning gets it declared
                alarms.declared += bool(weeks)
            elif weeks:
                alarms.false.append((weeks.count(False), weeks.count(True)))
    return results


def is_lasting_leak(use: Use) -> bool:
    return (
        use.work.is_leak and use.start > WEEK_S and min(use.end, SPAN_S) - use.start > LONG_LEAK_S
    )


def format_table(results: dict[Setup, Alarms], locks: int) -> Iterator[str]:
    """Yield the lines of the published table."""
    cron = results[Setup.CRON]
    yield (
        f"{locks:,} locks, of which {len(cron.delays_s):,} have a lasting leak in the second week."
        f" {cron.declared / locks:.0%} are leaders or the like, and warn until declared.\n\n"
        "| history from | leaks found | median delay, with waiters | without"
        " | false alarms per 100 locks, week 1 | week 2 | locks of 100 that cause them"
        " | share of the worst lock |\n"
        f"| --- |{' ---: |' * 7}\n"
    )
    for setup, alarms in results.items():
        yield f"| {' | '.join([setup.value, *alarms.format_cells(locks)])} |\n"


def main() -> None:
    """Print the table, and with --write, put it into the docs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=5_000)
    parser.add_argument("--write", action="store_true", help=f"update {DOC_PATH.name}")
    options = parser.parse_args()
    table = "".join(format_table(measure(range(options.locks)), options.locks))
    sys.stdout.write(table)
    if options.write:
        before, _, rest = DOC_PATH.read_text().partition(BEGIN)
        DOC_PATH.write_text(before + BEGIN + table + END + rest.partition(END)[2])


if __name__ == "__main__":
    main()
