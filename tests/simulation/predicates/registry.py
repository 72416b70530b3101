"""
Which sentence says what, and whether it is true: one predicate for each sentence.

A predicate sees the truth and what was said. It returns True where the sentence holds, False where
it does not, and None where this world cannot tell.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeAlias

from lockdoctor.analysis.findings import LockReport
from lockdoctor.inference.renewals import RenewalTrace
from lockdoctor.locks.leases import LeaseId
from lockdoctor.model.verdict import Verdict, VerdictKind
from tests.simulation.play import Played, Run
from tests.simulation.truth import KeyLife, LeaseLife, Truth
from tests.simulation.world import Limits

NEAR_S = 0.05
"""A run takes some milliseconds, in which everything may move."""


@dataclass(frozen=True)
class Claim:
    """One sentence, and what it is about."""

    played: Played
    run: Run
    said: Any
    """The evidence, or whatever else was said."""
    verdict: Verdict | None = None
    lock: LockReport | None = None

    @property
    def truth(self) -> Truth:
        """Return what really happened."""
        return self.played.truth

    @property
    def at(self) -> float:
        """Return when the keys were read for the last time."""
        last = self.run.read_at
        return last if self.lock is None else self.run.last_read_at.get(self.lock.prefix, last)

    @property
    def moments(self) -> list[float]:
        """Return every moment of the run between which something changed."""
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
        """Return the lease that renewals are told of: the holder's, a lost one, or a session's."""
        is_of_holder = self.verdict is None or self.verdict.kind is not VerdictKind.LOST_LOCK
        if self.lock is not None and is_of_holder:
            return self.lock.lock.holder.lease_id if self.lock.lock.holder else 0
        return next(iter(self.verdict.leases), 0) if self.verdict else 0

    @property
    def lease(self) -> LeaseLife | None:
        """Return that lease."""
        return self.truth.leases.get(self.lease_id)

    @property
    def named_leases(self) -> list[LeaseLife]:
        """Return every lease that the verdict names."""
        return [self.truth.leases[each] for each in self.verdict.leases] if self.verdict else []

    @property
    def trace(self) -> RenewalTrace | None:
        """Return the readings of that lease, for their moments."""
        if self.lock is not None:
            return self.lock.traces.get(LeaseId(self.lease_id))
        sessions = self.run.report.sessions
        return next((s.trace for s in sessions if s.trace.lease_id == self.lease_id), None)

    @property
    def stated(self) -> Limits:
        """Return the limits that the operator stated for the run."""
        return self.run.limits

    def watched(self, seconds: float) -> tuple[float, float]:
        """Return the first so many seconds after the keys were read for the first time."""
        first = self.run.keys_read_at[0]
        return first - NEAR_S, first + seconds + NEAR_S


Sentence: TypeAlias = object
"""A class of evidence, a verdict's kind, an advice, a part, or a name."""
Predicate: TypeAlias = Callable[[Claim], bool | None]

PREDICATES: dict[Sentence, Predicate] = {}


def holds(*sentences: Sentence) -> Callable[[Predicate], Predicate]:
    """Register the predicate of some sentences."""

    def register(predicate: Predicate) -> Predicate:
        for sentence in sentences:
            assert sentence not in PREDICATES
            PREDICATES[sentence] = predicate
        return predicate

    return register
