"""
Measures both sides of the alarms from cron: how late leaks are reported, and false alarms.

Each lock has two weeks of holds from a simulated company, and `check` runs every five minutes,
at first with no configuration. The clients leak no sessions, so every alarm is about the lock.
"""

import argparse
import math
import statistics
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count, islice
from random import Random

from tests.simulation.companies import (
    HOUR_S,
    MAX_ATTEMPTS,
    MINUTE_S,
    SPAN_S,
    Company,
    LockUse,
    Use,
    Work,
)
from tests.simulation.cron_model import CRON_S, WEEK_S, Seen, Team, observe, predict
from tests.support.paths import ROOT

LASTING_S = HOUR_S + 2 * CRON_S
"""A leak counts if checks could see it for an hour, were it never reported."""
LATE_S = 30 * MINUTE_S
RECURRING_FROM = 4
DOC_PATH = ROOT / "docs/concepts/accuracy.md"
BEGIN, END = "<!-- made by `python -m tests.simulation.alarms` -->\n", "<!-- end of alarms -->\n"


@dataclass
class Alarms:
    """The results of one team. A delay runs from a leak's start to its warning, or is infinite."""

    blocking_s: list[float] = field(default_factory=list)
    """The delays of leaks with waiters."""
    recurring_s: list[float] = field(default_factory=list)
    """The same for leaks that follow RECURRING_FROM - 1 others on their lock."""
    alone_s: list[float] = field(default_factory=list)
    """The delays of leaks that nobody waits for at first."""
    false: list[tuple[int, int]] = field(default_factory=list)
    """For each lock that had any: how many healthy jobs warned in the first and second week."""

    @property
    def late_share(self) -> float:
        """The share of leaks with waiters that were reported late, or never."""
        return _share_over(self.blocking_s, LATE_S)

    def false_per_100(self, week: int, locks: int) -> float:
        """Return the false alarms per 100 locks in week 1 or 2."""
        return 100 * sum(weeks[week - 1] for weeks in self.false) / locks


@dataclass
class Results:
    """The results of all teams."""

    locks: int
    teams: dict[Team, Alarms] = field(default_factory=lambda: {team: Alarms() for team in Team})
    by_design: int = 0
    """Locks that are held by design, and warn until they are declared."""
    limited_by_design: int = 0
    """Those of them that `init --write` gave a limit."""


def measure(locks: int, leaking: int) -> Results:
    """Count the false alarms of `locks` locks, and time the leaks of `leaking` others."""
    results = Results(locks)
    for random in map(Random, range(locks)):
        _count_false_alarms(next(Company(random).locks()), random, results)
    for lock, random in islice(_draw_leaking(), leaking):
        _time_leaks(lock, random, results)
    return results


def _count_false_alarms(lock: LockUse, random: Random, results: Results) -> None:
    if not any(seen.can_warn for seen in observe(lock, random)):
        return
    holds = observe(_add_brief_holds(lock, random), random)
    if lock.is_held_by_design:  # its first warning gets it declared
        warned_at, limits_s = predict(lock, holds, Team.WRITES)
        results.by_design += bool(warned_at)
        results.limited_by_design += bool(limits_s)
        return
    for team, alarms in results.teams.items():
        warned = predict(lock, holds, team).warned_at
        if weeks := [use.start > WEEK_S for use in warned if not use.work.is_leak]:
            alarms.false.append((weeks.count(False), weeks.count(True)))


def _draw_leaking() -> Iterator[tuple[LockUse, Random]]:
    """Yield locks that have a lasting leak in their second week. Few of all locks do."""
    for random in map(Random, count(1 << 32)):
        company = Company(random)
        company.leaky, company.leaders = 1.0, 0.0
        lock = next(company.locks())
        if any(map(_is_lasting_leak, lock.uses)):
            yield lock, random


def _is_lasting_leak(use: Use) -> bool:
    return use.work.is_leak and use.start > WEEK_S and min(use.end, SPAN_S) - use.start > LASTING_S


def _time_leaks(lock: LockUse, random: Random, results: Results) -> None:
    """Time one of a lock's lasting leaks, and one that recurs, so that all locks weigh alike."""
    holds = observe(_add_brief_holds(lock, random), random)
    leaks = [seen for seen in holds if seen.use.work.is_leak and seen.can_warn]
    leak = random.choice([seen for seen in leaks if _is_lasting_leak(seen.use)])
    later = [seen for seen in leaks[RECURRING_FROM - 1 :] if _is_lasting_leak(seen.use)]
    recurring = random.choice(later) if later else None
    for team, alarms in results.teams.items():
        warned_at = predict(lock, holds, team).warned_at
        delays_s = {seen: warned_at.get(seen.use, math.inf) - seen.use.start for seen in leaks}
        (alarms.blocking_s if _has_waiters(leak) else alarms.alone_s).append(delays_s[leak])
        if recurring and _has_waiters(recurring):
            alarms.recurring_s.append(delays_s[recurring])


def _has_waiters(seen: Seen) -> bool:
    return seen.wanted_s < CRON_S


def _add_brief_holds(lock: LockUse, random: Random) -> LockUse:
    """Add the holds of a busy lock that checks happen to meet. The generator caps their number."""
    uses = lock.uses = sorted(lock.uses, key=lambda use: use.start)
    is_capped = len(uses) > MAX_ATTEMPTS / 2 and not lock.is_held_by_design
    if not is_capped or statistics.median(use.end - use.start for use in uses) > MINUTE_S:
        return lock
    long_holds = [] if lock.is_family else [use for use in uses if use.end - use.start > MINUTE_S]
    share = Company(random).log_uniform(0.001, 0.5)  # of the time that it is held, as drawn there
    moments = (CRON_S * n for n in range(1, int(SPAN_S / CRON_S)) if random.random() < share)
    free = (at for at in moments if not any(use.start < at < use.end for use in long_holds))
    brief = (Use(at - 2.0, at + 2.0, Work.JOB) for at in free)
    lock.uses = sorted([*uses, *brief], key=lambda use: use.start)
    return lock


def _share_over(delays_s: Sequence[float], limit_s: float) -> float:
    return statistics.fmean(delay_s > limit_s for delay_s in delays_s)


def _format_median(delays_s: Sequence[float]) -> str:
    return f"{statistics.median(delays_s) / MINUTE_S:.0f}m" if delays_s else "-"


def format_tables(results: Results) -> Iterator[str]:
    """Yield the lines of the published tables."""
    locks, some = results.locks, results.teams[Team.SILENT]
    yield (
        f"False alarms per 100 locks, of {locks:,} locks. Not counted are the"
        f" {results.by_design / locks:.0%} that warn until they are declared as leaders or the"
        f" like; `init --write` gave {results.limited_by_design or 'none'} of those a limit.\n\n"
        "| the team | week 1 | week 2 | locks of 100 that cause them in week 2 |\n"
        f"| --- |{' ---: |' * 3}\n"
    )
    for team, alarms in results.teams.items():
        second = [weeks[1] for weeks in alarms.false]
        error = 100 * math.sqrt(sum(n**2 for n in second) - sum(second) ** 2 / locks) / locks
        yield (
            f"| {team.value} | {alarms.false_per_100(1, locks):.0f}"
            f" | {alarms.false_per_100(2, locks):.1f} ± {error:.1f}"
            f" | {100 * sum(map(bool, second)) / locks:.0f} |\n"
        )
    yield (
        f"\nDelay of the first warning, for {len(some.blocking_s):,} leaks with waiters and"
        f" {len(some.alone_s):,} without:\n\n"
        f"| the team | with waiters: median | later than {LATE_S / MINUTE_S:.0f}m | never"
        f" | median from a lock's {RECURRING_FROM}th leak on | without waiters: median | never |\n"
        f"| --- |{' ---: |' * 6}\n"
    )
    for team, alarms in results.teams.items():
        yield (
            f"| {team.value} | {_format_median(alarms.blocking_s)} | {alarms.late_share:.1%}"
            f" | {_share_over(alarms.blocking_s, SPAN_S):.1%}"
            f" | {_format_median(alarms.recurring_s)} | {_format_median(alarms.alone_s)}"
            f" | {_share_over(alarms.alone_s, SPAN_S):.1%} |\n"
        )


def main() -> None:
    """Print the tables, and with --write, put them into the docs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=5_000, help="for false alarms")
    parser.add_argument("--leaking", type=int, default=1_000, help="locks for the delays")
    parser.add_argument("--write", action="store_true", help=f"update {DOC_PATH.name}")
    options = parser.parse_args()
    tables = "".join(format_tables(measure(options.locks, options.leaking)))
    sys.stdout.write(tables)
    if options.write:
        before, _, rest = DOC_PATH.read_text().partition(BEGIN)
        DOC_PATH.write_text(before + BEGIN + tables + END + rest.partition(END)[2])


if __name__ == "__main__":
    main()
