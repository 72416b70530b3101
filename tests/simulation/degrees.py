"""How often each status of a long hold was right, counted once per lock."""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from lockdoctor.model.verdict import Confidence, Verdict, VerdictKind
from tests.simulation.clients.aged import LEADERS_KEPT
from tests.simulation.companies import Work
from tests.simulation.play import Played, Run
from tests.simulation.truth import Truth

MIN_RIGHT = 0.9
"""The share of likely leaks that must be leaks."""
FEW = 20
"""Fewer accusations show no share."""


class Said(enum.Enum):
    """What a report can say of a hold that goes on."""

    LIKELY = "likely leak: far beyond the lock's history"
    STUCK = "`blocking` for over 10m"
    SUSPECT = "`suspect` or `blocking`"
    OK = "`ok`: like an earlier hold"


class Degree(NamedTuple):
    """What was said of one lock that has a past, and why it is held."""

    said: Said | None
    """None once for each lock, whatever was said."""
    work: Work


def degrees(played: Played) -> Iterator[Degree]:
    """Yield what was said of the locks of companies; only they are held as in real life."""
    for name, aged in played.truth.aged.items():
        yield Degree(None, aged.use.work)
        found = {
            said
            for run in played.runs
            if _stands(played.truth, name, run)
            for lock in run.report.all_locks
            if lock.lock.name == name
            for verdict in lock.verdicts
            if (said := _said(verdict))
        }
        for said in sorted(found, key=lambda each: each.name):
            yield Degree(said, aged.use.work)


def lines(said: Counter[Degree], proven: int, proven_wrong: int) -> Iterator[str]:
    """
    Yield a table of how many locks got each status, and how many of those had leaked.

    Args:
        proven: How often reports called a leak proven, in all worlds.
        proven_wrong: How often that was false.
    """
    seen = {work: said[Degree(None, work)] for work in Work}
    leaked = sum(number for work, number in seen.items() if work.is_leak)
    yield f"`leaked` (over `max_hold`) was false in {proven_wrong:,} of {proven:,} reports.\n"
    yield (
        f"Without `max_hold`, {sum(seen.values()):,} locks with a history were caught in a long"
        f" hold, and {leaked:,} of them had leaked:\n\n"
    )
    yield "| status | locks | really leaked | the others are mostly |\n"
    yield "| --- | ---: | ---: | --- |\n"
    for status in Said:
        made = Made.of(said, status)
        mostly = max(made.others, key=lambda work: made.others[work], default=None)
        share = f"{made.leaked_share:.0%}" if made.locks else "-"
        yield f"| {status.value} | {made.locks:,} | {share} | {mostly.value if mostly else '-'} |\n"


class Made(NamedTuple):
    """How often one statement was made."""

    locks: int
    leaked: float
    others: dict[Work, float]
    """By why the lock was held; few leaders are drawn, so each counts for several."""

    @classmethod
    def of(cls, said: Counter[Degree], what: Said) -> Made:
        """Count one statement."""
        found = {degree: number for degree, number in said.items() if degree.said is what}
        weighed = {each: number * _weight(each.work) for each, number in found.items()}
        return cls(
            locks=sum(found.values()),
            leaked=sum(number for key, number in weighed.items() if key.work.is_leak),
            others={key.work: number for key, number in weighed.items() if not key.work.is_leak},
        )

    @property
    def leaked_share(self) -> float:
        """Return the share of these locks that had really leaked."""
        return self.leaked / (self.leaked + sum(self.others.values()))


def _weight(work: Work) -> float:
    return 1 / LEADERS_KEPT if work is Work.LEADER else 1.0


def problems(said: Counter[Degree], least: int) -> Iterator[str]:
    """
    Yield why *likely* is not likely enough.

    Args:
        least: So many accusations must be there, or they prove nothing.
    """
    likely = Made.of(said, Said.LIKELY)
    if likely.locks < least:
        yield f"only {likely.locks} likely leaks, {least} are needed"
    if likely.locks >= FEW and likely.leaked_share < MIN_RIGHT:
        yield f"of {likely.locks} likely leaks, {100 * likely.leaked_share:.0f} % were right"


def _stands(truth: Truth, name: bytes, run: Run) -> bool:
    """Return whether the hold still goes on: a fault can end it, and another one follows."""
    return truth.held_since(name, run.read_at) == truth.aged[name].use.start


def _said(verdict: Verdict) -> Said | None:
    if verdict.kind is VerdictKind.BLOCKED_QUEUE:
        return Said.STUCK
    if verdict.kind is VerdictKind.HEALTHY:
        return Said.OK
    if verdict.kind is not VerdictKind.SUSPECTED_LEAK:
        return None
    return Said.LIKELY if verdict.confidence is Confidence.LIKELY else Said.SUSPECT
