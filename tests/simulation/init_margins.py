"""
Compares margins for the limits that `init` proposes. Run it with `make audit-init`.

Each lock gets a week of checks, then `init --write`, then a second week. The checks are the model
of `alarms`; the record of holds and the proposals are lockdoctor's own.
"""

from __future__ import annotations

import argparse
import math
import statistics
from collections.abc import Iterator, Sequence
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.init.families import Family
from lockdoctor.init.proposals import MARGINS, Margins, propose
from lockdoctor.model.hold_lengths import HoldRecord, select_kept_holds
from tests.integration.etcd_matrix import say
from tests.simulation.alarms import CRON_S, WEEK_S, Seen, Setup, is_lasting_leak, observe, predict
from tests.simulation.companies import MAX_ATTEMPTS, MINUTE_S, SPAN_S, Company, LockUse, Use, Work
from tests.support.factories.reports import a_lock_report


class Choice(NamedTuple):
    """What a team does after the first week."""

    name: str
    margins: Margins | None
    """None if it does not run `init`."""
    accepts_defaults: bool = False
    """Asked about a job that has released holds, it answers `j` and takes the default limit."""


CHOICES = (
    Choice("no `init`", None),
    Choice("`init --write`", MARGINS),
    Choice("the same, and `j` and Enter for each job", MARGINS, accepts_defaults=True),
    Choice("with twice the longest hold", replace(MARGINS, factor=2.0)),
    Choice("with 20m at least", replace(MARGINS, floor_s=20 * MINUTE_S)),
    Choice("with no limit that warns later", replace(MARGINS, max_delay=1.0)),
    Choice("with limits that warn any time later", replace(MARGINS, max_delay=math.inf)),
)


class Sample(NamedTuple):
    """One lock: what `init` knows after the first week, and the holds of the second."""

    family: Family
    holds: list[Seen]
    """Those that two checks see. No other can be reported."""
    warned_at: dict[Use, float]
    """The warnings without a limit."""
    is_leader: bool
    is_held_by_design: bool

    def limit_s(self, choice: Choice) -> float | None:
        """Return the lock's limit in the second week."""
        if choice.margins is None:
            return None
        proposal, record = propose(self.family, choice.margins), self.family.record
        is_job = not self.is_held_by_design and record and record.examples
        return (
            proposal.limit_s if not proposal.doubt or (choice.accepts_defaults and is_job) else None
        )

    def warns_at(self, seen: Seen, limit_s: float | None) -> float:
        """Return when a check first reports a hold; infinity if none does."""
        if limit_s is None:
            return self.warned_at.get(seen.use, math.inf)
        check = seen.check_at_age(limit_s)
        return check * CRON_S if check <= seen.last else math.inf

    @property
    def lasting_leak(self) -> Seen | None:
        """The first leak that checks can see for an hour."""
        return next((seen for seen in self.holds if is_lasting_leak(seen.use)), None)


def draw_sample(lock: LockUse, random: Random) -> Sample:
    """Check a lock for two weeks, and note what `init` finds in the middle."""
    lock.uses = _add_brief_holds(lock, random)
    holds, now = observe(lock, random), int(WEEK_S / CRON_S)
    record = predict(lock, holds, Setup.CRON, until=WEEK_S).record
    oldest = next((seen for seen in holds if seen.first <= now <= seen.last), None)
    family = Family(
        subject=b"/l",
        held=(a_lock_report(age=oldest.age_at(now)),) if oldest else (),
        record=record and HoldRecord(tuple(select_kept_holds(record.holds))),
        history_s=WEEK_S - record.since_at if record else 0.0,
    )
    return Sample(
        family,
        [seen for seen in holds if seen.use.start > WEEK_S and seen.first < seen.last],
        predict(lock, holds, Setup.CRON).warned_at,
        is_leader=lock.uses[0].work is Work.LEADER,
        is_held_by_design=lock.is_held_by_design,
    )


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


def draw_leaking(count: int, random: Random) -> Iterator[Sample]:
    """Yield locks that have a lasting leak in their second week."""
    while count:
        company = Company(random)
        company.leaky, company.leaders = 1.0, 0.0
        lock = next(company.locks())
        if any(map(is_lasting_leak, lock.uses)):
            count -= 1
            yield draw_sample(lock, random)


class Score(NamedTuple):
    """The second week after one choice."""

    limited: float
    """The share of locks that got a limit."""
    limited_leaders: int
    false_alarms: float
    """Per 100 locks. A lock that is held by design counts only with those that its limit adds."""
    found: float
    sooner: float
    later: float
    median_delay_s: float
    mean_delay_s: float
    """A leak that was never reported counts with its whole length."""


def score(locks: Sequence[Sample], leaking: Sequence[Sample], choice: Choice) -> Score:
    """Measure the second week."""
    limits = [(sample, sample.limit_s(choice)) for sample in locks]
    false_alarms = sum(
        sample.warns_at(seen, limit_s) < math.inf
        for sample, limit_s in limits
        for seen in sample.holds
        if not (
            seen.use.work.is_leak or (sample.is_held_by_design and seen.use in sample.warned_at)
        )
    )
    leaks = [
        (leak.use, sample.warns_at(leak, sample.limit_s(choice)), sample.warns_at(leak, None))
        for sample in leaking
        if (leak := sample.lasting_leak)
    ]
    delays_s = [min(at, use.end, SPAN_S) - use.start for use, at, _ in leaks]
    limited = [sample for sample, limit_s in limits if limit_s]
    return Score(
        limited=len(limited) / len(locks),
        limited_leaders=sum(sample.is_leader for sample in limited),
        false_alarms=100 * false_alarms / len(locks),
        found=statistics.mean(at < math.inf for _, at, _ in leaks),
        sooner=statistics.mean(at < before_at for _, at, before_at in leaks),
        later=statistics.mean(at > before_at for _, at, before_at in leaks),
        median_delay_s=statistics.median(delays_s),
        mean_delay_s=statistics.mean(delays_s),
    )


def format_table(locks: Sequence[Sample], leaking: Sequence[Sample]) -> Iterator[str]:
    """Yield a Markdown table with a row for each choice."""
    yield (
        "| after one week | locks with a limit | leaders among them | false alarms per 100 locks"
        " | leaks found | sooner | later | median delay | mean delay |"
    )
    yield "| --- |" + " ---: |" * 8
    for choice in CHOICES:
        result = score(locks, leaking, choice)
        yield (
            f"| {choice.name} | {result.limited:.0%} | {result.limited_leaders}"
            f" | {result.false_alarms:.1f} | {result.found:.0%} | {result.sooner:.0%}"
            f" | {result.later:.0%} | {result.median_delay_s / MINUTE_S:.0f}m"
            f" | {result.mean_delay_s / MINUTE_S:.1f}m |"
        )


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--locks", type=int, default=3000)
    parser.add_argument("--leaks", type=int, default=600)
    options = parser.parse_args()
    randoms = map(Random, range(options.locks))  # the same locks as in `alarms`
    locks = [draw_sample(next(Company(random).locks()), random) for random in randoms]
    leaking = list(draw_leaking(options.leaks, Random(0)))  # noqa: S311  # no secret
    say(*format_table(locks, leaking))


if __name__ == "__main__":
    main()
