"""How often each status of a long hold was right, counted once per lock."""

import enum
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from lockdoctor.core.model.verdict import Confidence, Verdict, VerdictKind
from tests.simulation.clients.aged import LEADERS_KEPT
from tests.simulation.companies import Work
from tests.simulation.play import Played, Run
from tests.simulation.truth import Truth

MIN_PRECISION = 0.9
"""Minimum fraction of likely leaks that must be real leaks."""
MIN_SAMPLE_SIZE = 20
"""Minimum number of likely leaks for that fraction to be meaningful."""


class Status(enum.Enum):
    """The status that a report can give an ongoing hold."""

    LIKELY = "likely leak: far beyond the lock's history"
    STUCK = "`blocking` for over 10m"
    SUSPECT = "`suspect` or `blocking`"
    OK = "`ok`: like an earlier hold"


class Degree(NamedTuple):
    """A status reported for a lock with a history, and the true reason for its hold."""

    status: Status | None
    """None marks the one entry per lock that counts it regardless of status."""
    work: Work


def degrees(played: Played) -> Iterator[Degree]:
    """Yield the statuses of company locks, the only ones with realistic hold times."""
    for name, aged in played.truth.aged.items():
        yield Degree(None, aged.use.work)
        statuses = {
            status
            for run in played.runs
            if _is_still_held(played.truth, name, run)
            for lock in run.report.all_locks
            if lock.lock.name == name
            for verdict in lock.verdicts
            if (status := _status_of(verdict))
        }
        for status in sorted(statuses, key=lambda candidate: candidate.name):
            yield Degree(status, aged.use.work)


def lines(counts: Counter[Degree], proven: int, proven_wrong: int) -> Iterator[str]:
    """
    Yield a table of how many locks got each status, and how many of those had leaked.

    Args:
        proven: How often reports called a leak proven, in all worlds.
        proven_wrong: How often that was false.
    """
    seen = {work: counts[Degree(None, work)] for work in Work}
    leaked = sum(number for work, number in seen.items() if work.is_leak)
    yield (
        f"The status `leaked` (over `max_hold`) was wrong in {proven_wrong:,} of {proven:,}"
        " reports.\n"
    )
    yield (
        f"Without `max_hold`, {sum(seen.values()):,} locks with a history were seen during a long"
        f" hold, and {leaked:,} of them had leaked:\n\n"
    )
    yield "| status | locks | really leaked | the others are mostly |\n"
    yield "| --- | ---: | ---: | --- |\n"
    for status in Status:
        row = StatusStats.of(counts, status)
        mostly = max(row.others, key=lambda work: row.others[work], default=None)
        share = f"{row.leaked_share:.0%}" if row.locks else "-"
        yield f"| {status.value} | {row.locks:,} | {share} | {mostly.value if mostly else '-'} |\n"


class StatusStats(NamedTuple):
    """How often one status was reported, and how often the lock had leaked."""

    locks: int
    leaked: float
    others: dict[Work, float]
    """Weighted counts of healthy locks by kind of work. Leaders are undersampled."""

    @classmethod
    def of(cls, counts: Counter[Degree], status: Status) -> StatusStats:
        """Count the locks with one status."""
        matching = {degree: number for degree, number in counts.items() if degree.status is status}
        weighted = {degree: number * _weight(degree.work) for degree, number in matching.items()}
        return cls(
            locks=sum(matching.values()),
            leaked=sum(number for key, number in weighted.items() if key.work.is_leak),
            others={key.work: number for key, number in weighted.items() if not key.work.is_leak},
        )

    @property
    def leaked_share(self) -> float:
        """Return the share of these locks that had really leaked."""
        return self.leaked / (self.leaked + sum(self.others.values()))


def _weight(work: Work) -> float:
    return 1 / LEADERS_KEPT if work is Work.LEADER else 1.0


def problems(counts: Counter[Degree], min_locks: int) -> Iterator[str]:
    """
    Yield a problem if likely leaks are too few or too often wrong.

    Args:
        min_locks: Minimum number of likely leaks for the result to be meaningful.
    """
    likely = StatusStats.of(counts, Status.LIKELY)
    if likely.locks < min_locks:
        yield f"only {likely.locks} likely leaks, {min_locks} are needed"
    if likely.locks >= MIN_SAMPLE_SIZE and likely.leaked_share < MIN_PRECISION:
        yield f"of {likely.locks} likely leaks, {100 * likely.leaked_share:.0f} % were right"


def _is_still_held(truth: Truth, name: bytes, run: Run) -> bool:
    """Return whether the original hold is still in place. A fault may have ended it."""
    return truth.held_since(name, run.read_at) == truth.aged[name].use.start


def _status_of(verdict: Verdict) -> Status | None:
    if verdict.kind is VerdictKind.BLOCKED_QUEUE:
        return Status.STUCK
    if verdict.kind is VerdictKind.HEALTHY:
        return Status.OK
    if verdict.kind is not VerdictKind.SUSPECTED_LEAK:
        return None
    return Status.LIKELY if verdict.confidence is Confidence.LIKELY else Status.SUSPECT
