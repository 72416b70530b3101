"""
The registry of predicates, one for each statement that a report can make.

A predicate gets the ground truth and the statement. It returns True if the statement holds, False
if it does not, and None if this world cannot decide it.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport
from tests.simulation.play import Played, Run
from tests.simulation.truth import KeyLife, LeaseLife, Truth
from tests.simulation.world import Limits

NEAR_S = 0.05
"""Timing tolerance: a run takes a few milliseconds, during which anything can change."""
WATCH_LAG_S = 0.55
"""The simulated watch delivers events twice a second."""


@dataclass(frozen=True)
class Claim:
    """One statement from a report, with its context."""

    played: Played
    run: Run
    said: Any
    """The evidence, verdict or other item that the report contains."""
    verdict: Verdict | None = None
    lock: LockReport | None = None

    @property
    def truth(self) -> Truth:
        """Return the world's ground truth."""
        return self.played.truth

    @property
    def at(self) -> float:
        """Return when the keys were last read."""
        last = self.run.read_at
        return last if self.lock is None else self.run.last_read_at.get(self.lock.prefix, last)

    @property
    def moments(self) -> list[float]:
        """Return the start of the run and the time of every change during it."""
        return self.truth.moments(self.run.started_at, self.run.ended_at + NEAR_S)

    @property
    def name(self) -> bytes:
        """Return the name of the lock."""
        assert self.lock is not None
        return self.lock.lock.name

    @property
    def queue(self) -> list[KeyLife]:
        """Return the true queue of the lock when the keys were read."""
        return self.truth.queue_at(self.name, self.at)

    @property
    def key(self) -> KeyLife | None:
        """Return the key that the verdict is about, as it was when the keys were read."""
        return self.truth.key_at(self.verdict.key if self.verdict else None, self.at)

    @property
    def held_s(self) -> float | None:
        """Return how long the lock had really been held when the keys were read."""
        since = self.truth.held_since(self.name, self.at)
        return None if since is None else self.at - since

    @property
    def lease_id(self) -> int:
        """Return the ID of the lease in question: the holder's, an ended hold's or a session's."""
        of_ended_holds = {VerdictKind.LOST_LOCK, VerdictKind.EXPIRING}
        is_of_holder = self.verdict is None or self.verdict.kind not in of_ended_holds
        if self.lock is not None and is_of_holder:
            return self.lock.lock.holder.lease_id if self.lock.lock.holder else 0
        return next(iter(self.verdict.leases), 0) if self.verdict else 0

    @property
    def lease(self) -> LeaseLife | None:
        """Return the true state of the lease in question."""
        return self.truth.leases.get(self.lease_id)

    @property
    def named_leases(self) -> list[LeaseLife]:
        """Return every lease that the verdict names."""
        return (
            [self.truth.leases[lease_id] for lease_id in self.verdict.leases]
            if self.verdict
            else []
        )

    @property
    def trace(self) -> RenewalTrace | None:
        """Return the samples of the lease in question, for their timestamps."""
        if self.lock is not None:
            return self.lock.traces.get(LeaseId(self.lease_id))
        sessions = self.run.report.sessions
        return next((s.trace for s in sessions if s.trace.lease_id == self.lease_id), None)

    @property
    def stated(self) -> Limits:
        """Return the limits configured for the run."""
        return self.run.limits

    def watched(self, seconds: float) -> tuple[float, float]:
        """Return the interval of this length that starts at the first read of the keys."""
        # A scan that began without locks starts over from its second read of each prefix.
        first = self.run.keys_read_at[-2 * len(self.run.request.prefixes) :][0]
        return first - NEAR_S, first + seconds + NEAR_S


type Sentence = object
"""A kind of statement: an evidence class, verdict kind, advice, coverage gap or name."""
type Predicate = Callable[[Claim], bool | None]

PREDICATES: dict[Sentence, Predicate] = {}


def holds(*sentences: Sentence) -> Callable[[Predicate], Predicate]:
    """Register the decorated function as the predicate for these statements."""

    def register(predicate: Predicate) -> Predicate:
        for sentence in sentences:
            assert sentence not in PREDICATES
            PREDICATES[sentence] = predicate
        return predicate

    return register
