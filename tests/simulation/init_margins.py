"""
Compares margins for the limits that `init` proposes. Run it with `make audit-init`.

Each lock gets a week of checks, then `init --write`, then a second week. The record of holds and
the proposals are lockdoctor's own. The checks are a model, which reduces each hold to what a check
every five minutes sees of it: a replay of this many locks would take days.
"""

from __future__ import annotations

import argparse
import math
import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.analysis.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.evidence.queue import Ending
from lockdoctor.inference.holds import HoldAge
from lockdoctor.init.families import Family
from lockdoctor.init.proposals import MARGINS, Margins, propose
from lockdoctor.locks.locks import Hold, LockId, Recipe
from lockdoctor.locks.policy import DEFAULT_SUSPECT_AFTER_S
from lockdoctor.model.hold_lengths import MIN_FREE_RUNS, HoldRecord, PastHold, select_kept_holds
from tests.integration.etcd_matrix import say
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
from tests.support.factories.reports import a_lock_report

CRON_S, WEEK_S = 5 * MINUTE_S, SPAN_S / 2
LASTING_S = 70 * MINUTE_S
"""A leak counts if checks can see it for an hour."""

COUNTER_STILL = 0.75
"""The share of intervals between checks in which no lease expires, so that a Close is proven."""

CANDIDATES = (
    MARGINS,
    *(replace(MARGINS, factor=factor) for factor in (1.5, 3.0)),
    *(replace(MARGINS, floor_s=minutes * MINUTE_S) for minutes in (20, 30)),
    *(replace(MARGINS, max_delay=max_delay) for max_delay in (1.0, 3.0, math.inf)),
)


class Seen(NamedTuple):
    """A hold that at least one check saw."""

    use: Use
    past: PastHold
    first_at: float
    warns_at: float
    """When the default warnings report it; infinity if they never do."""

    def warns_with(self, limit_s: float | None) -> float:
        """Return when a check reports it, given its lock's limit."""
        if limit_s is None:
            return self.warns_at
        at = self.first_at + _next_check(limit_s)  # ages are lower bounds
        return at if at < self.past.ended_at else math.inf


@dataclass
class Observed:
    """Two weeks of one lock or family."""

    lock: LockUse
    holds: list[Seen]

    def limit_s(self, margins: Margins | None) -> float | None:
        """Return the limit that `init --write` sets after the first week."""
        ended = [hold.past for hold in self.holds if hold.past.ended_at <= WEEK_S]
        if margins is None or not ended:
            return None
        record = HoldRecord(tuple(select_kept_holds(ended)))
        ages_s = [WEEK_S - h.first_at for h in self.holds if h.first_at <= WEEK_S < h.past.ended_at]
        held = [a_lock_report(age=HoldAge(at_least_s=age_s)) for age_s in sorted(ages_s)[-1:]]
        family = Family(
            subject=b"/l", held=tuple(held), record=record, history_s=WEEK_S - record.since_at
        )
        proposal = propose(family, margins)
        return None if proposal.doubt else proposal.limit_s

    def second_week(self, *, is_leak: bool) -> Iterator[Seen]:
        """Yield the second week's healthy holds, or its lasting leaks."""
        for hold in self.holds:
            use = hold.use
            is_lasting = min(use.end, SPAN_S) - use.start > LASTING_S
            if use.start > WEEK_S and use.work.is_leak is is_leak and (is_lasting or not is_leak):
                yield hold


def _next_check(moment: float) -> float:
    return (moment // CRON_S + 1) * CRON_S


def observe(lock: LockUse, random: Random) -> Observed:
    """Reduce a lock's holds to what the checks see, and apply the default warnings."""
    uses = [use for use in _add_brief_holds(lock, random) if _next_check(use.start) < use.end]
    uses = [use for use in uses if _next_check(use.start) < SPAN_S]
    holds: list[Seen] = []
    for number, use in enumerate(uses):
        first_at, ended_at = _next_check(use.start), _next_check(min(use.end, SPAN_S) - 1.0)
        length_s = max(0.0, ended_at - CRON_S - first_at)
        blocks_at = _next_check(use.start + random.expovariate(lock.per_s))
        warns_at = min(
            blocks_at + _next_check(BLOCKING_WARNS_AFTER_S),
            first_at + _next_check(DEFAULT_SUSPECT_AFTER_S),
        )
        if warns_at < ended_at:
            warns_at = max(warns_at, first_at + _usual_s(holds, first_at))
        free_until = _next_check(uses[number + 1].start) if uses[number + 1 :] else math.inf
        is_unlocked = not (use.has_lapsed or lock.own.per_attempt)
        is_released = is_unlocked or (not use.has_lapsed and random.random() < COUNTER_STILL)
        past = PastHold(
            lock=LockId(b"/l/%d" % use.name, Recipe.GO_MUTEX),
            hold=Hold(b"", number + 1),
            ending=Ending.RELEASED if is_released else Ending.UNKNOWN,
            ended_at=ended_at,
            at_least_s=length_s,
            at_most_s=length_s + 2 * CRON_S,
            was_reported=warns_at < ended_at,
            was_unlocked=is_unlocked,
            free_runs=MIN_FREE_RUNS
            if lock.is_family and use.work is not Work.LEADER
            else int(max(0, min(MIN_FREE_RUNS, (free_until - ended_at) / CRON_S))),
        )
        holds.append(Seen(use, past, first_at, warns_at if past.was_reported else math.inf))
    return Observed(lock, holds)


def _add_brief_holds(lock: LockUse, random: Random) -> list[Use]:
    """Add the holds of a busy lock that checks happen to meet. The generator caps their number."""
    uses = sorted(lock.uses)
    is_capped = len(uses) > MAX_ATTEMPTS / 2 and not lock.is_held_by_design
    if not is_capped or statistics.median(use.end - use.start for use in uses) > MINUTE_S:
        return uses
    long_holds = [] if lock.is_family else [use for use in uses if use.end - use.start > MINUTE_S]
    share = Company(random).log_uniform(0.001, 0.5)  # of the time that it is held, as drawn there
    moments = (CRON_S * n for n in range(1, int(SPAN_S / CRON_S)) if random.random() < share)
    free = (at for at in moments if not any(use.start < at < use.end for use in long_holds))
    return sorted([*uses, *(Use(at - 2.0, at + 2.0, Work.JOB) for at in free)])


def _usual_s(earlier: Sequence[Seen], now: float) -> float:
    """Return the usual length, unless the lock was not seen moving or its long holds look dead."""
    ended = [hold.past for hold in earlier if hold.past.ended_at <= now]
    if not ended:
        return 0.0
    record = HoldRecord(tuple(ended))
    has_moved = ended[-1].free_runs or any(
        past.ending is Ending.RELEASED and now - past.ended_at <= HOUR_S for past in ended[-12:]
    )
    is_alive = any(past.ending is Ending.RELEASED for past in record.latest_long_holds)
    return record.usual_s if has_moved and is_alive else 0.0


def draw_leaking_locks(count: int, random: Random) -> Iterator[Observed]:
    """Yield locks that have a lasting leak in their second week."""
    while count:
        company = Company(random)
        company.leaky, company.leaders = 1.0, 0.0
        observed = observe(next(company.locks()), random)
        if any(observed.second_week(is_leak=True)):
            count -= 1
            yield observed


class Score(NamedTuple):
    """The second week with one set of margins."""

    limited: float
    """The share of locks that got a limit."""
    false_alarms: float
    """Per 100 locks. A lock that is held by design counts only with those that its limit adds."""
    limited_leaders: int
    found: float
    median_delay_s: float
    mean_delay_s: float
    """A leak that was never reported counts with its whole length."""


def score(locks: Sequence[Observed], leaking: Sequence[Observed], margins: Margins | None) -> Score:
    """Measure the second week; with None, without `init`."""
    limits = [(observed, observed.limit_s(margins)) for observed in locks]
    false_alarms = sum(
        (hold.warns_with(limit_s) < math.inf)
        and not (observed.lock.is_held_by_design and hold.warns_at < math.inf)
        for observed, limit_s in limits
        for hold in observed.second_week(is_leak=False)
    )
    leaks = [(next(each.second_week(is_leak=True)), each.limit_s(margins)) for each in leaking]
    delays_s = [
        min(hold.warns_with(limit_s), hold.past.ended_at) - hold.use.start
        for hold, limit_s in leaks
    ]
    limited = [observed for observed, limit_s in limits if limit_s]
    return Score(
        limited=len(limited) / len(locks),
        false_alarms=100 * false_alarms / len(locks),
        limited_leaders=sum(observed.holds[0].use.work is Work.LEADER for observed in limited),
        found=statistics.mean(hold.warns_with(limit_s) < math.inf for hold, limit_s in leaks),
        median_delay_s=statistics.median(delays_s),
        mean_delay_s=statistics.mean(delays_s),
    )


def main() -> None:
    """Print a Markdown table with a row for each set of margins."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=3000)
    parser.add_argument("--leaks", type=int, default=600)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    random = Random(options.seed)  # noqa: S311  # no secret
    locks = [observe(next(Company(random).locks()), random) for _ in range(options.locks)]
    leaking = list(draw_leaking_locks(options.leaks, random))
    say(
        "| limit | locks with a limit | leaders with a limit | false alarms per 100 locks"
        " | leaks found | median delay | mean delay |\n| --- |" + " ---: |" * 6
    )
    for margins in (None, *CANDIDATES):
        result, name = score(locks, leaking, margins), "no `init`"
        if margins:
            name = f"{margins.factor:g} x longest, {margins.floor_s / MINUTE_S:g}m or more, "
            name += f"up to {margins.max_delay:g} x later"
        say(
            f"| {f'**{name}**' if margins == MARGINS else name} | {result.limited:.0%}"
            f" | {result.limited_leaders} | {result.false_alarms:.1f} | {result.found:.1%}"
            f" | {result.median_delay_s / MINUTE_S:.0f}m | {result.mean_delay_s / MINUTE_S:.0f}m |"
        )


if __name__ == "__main__":
    main()
