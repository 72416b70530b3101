"""
Store few readings: keep those that prove something, and leave out the others.

Of the readings of one lease under one raft term, the first two and the last two prove what all of
them prove, but for the number of renewals. The last two, because a new leader takes the proof from
the very last one. If the client renews late, the reading that shows it stays, too.

The readings that are left never prove more renewals than happened. They can prove fewer than all
readings would, and change a verdict of a check only where a second of rounding decides.
tests/evidence/inference/test_reading_spans.py checks it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.evidence.inference.deadlines import (
    deadline,
    fewest_renewals,
    is_usable,
    last_refresh,
)
from lockdoctor.evidence.inference.leadership import shows_promotion
from lockdoctor.evidence.inference.lookup_schedule import LATE_SHARE, overdue_after_s
from lockdoctor.locks.leases import LeaseNotFound, LeaseReading, Reading

GONE_TTL_S = 0
"""The granted TTL in etcd's answer for a lease that does not exist."""

MAX_SPANS = 16
"""The number of most recent spans that are kept of a lease: those of some eight leaders."""


class SpanKey(NamedTuple):
    """What readings have in common that can be folded into one span."""

    granted_ttl_s: int
    """GONE_TTL_S where the lease was gone."""
    raft_term: int
    is_promoted: bool
    """Such a reading discards those around it, so it must not be lost among others."""


class ReadingSpan(Struct, frozen=True):
    """Successive readings of one lease, of which the two ends are left."""

    first: Reading
    last: Reading
    readings: int = 1
    is_opening: bool = True
    """It begins the readings with this key, and takes two of them."""
    renewed_after_s: float = 0.0
    """By the spans before: the longest time without a renewal after which the client renewed."""

    @property
    def span_key(self) -> SpanKey:
        """Return what its readings have in common."""
        return span_key(self.first)

    @property
    def ends(self) -> tuple[Reading, ...]:
        """Return the readings that are left."""
        return (self.first,) if self.readings == 1 else (self.first, self.last)

    def followed_by(self, reading: Reading) -> tuple[ReadingSpan, ...]:
        """Return the span with the next reading, or the span and the next one."""
        if self.span_key != span_key(reading):
            return self, ReadingSpan(reading, reading)
        if self.readings == 1:
            return (replace(self, last=reading, readings=2),)
        if self.is_opening or self._shows_late_renewal:
            known_s = max(self.renewed_after_s, *map(unrenewed_s, self.ends))
            return self, ReadingSpan(reading, reading, is_opening=False, renewed_after_s=known_s)
        return (replace(self, first=self.last, last=reading, readings=self.readings + 1),)

    @property
    def _shows_late_renewal(self) -> bool:
        """Return whether the first reading shows a late renewal, or the latest so far."""
        first, last = self.first, self.last
        if not (isinstance(first, LeaseReading) and isinstance(last, LeaseReading)):
            return False
        granted_s = first.granted_ttl_s
        at_most_s = first.answered_at - last_refresh(first).earliest
        usual_s = overdue_after_s(granted_s, self.renewed_after_s)
        if at_most_s <= min(usual_s, granted_s * (1 - LATE_SHARE)):
            return False
        return fewest_renewals(deadline(first), deadline(last), granted_s) > 0


def unrenewed_s(reading: Reading) -> float:
    """Return the minimum time without a renewal by one reading, in seconds."""
    if isinstance(reading, LeaseReading):
        return reading.asked_at - last_refresh(reading).latest
    return 0.0


def span_key(reading: Reading) -> SpanKey:
    """Return what a reading must have in common with others to be folded."""
    if isinstance(reading, LeaseNotFound):
        return SpanKey(GONE_TTL_S, reading.raft_term, is_promoted=False)
    return SpanKey(reading.granted_ttl_s, reading.raft_term, shows_promotion(reading))


def compress(readings: Iterable[Reading], begun: ReadingSpan | None = None) -> list[ReadingSpan]:
    """
    Return the readings of one lease folded into spans, in the order asked.

    Args:
        begun: The span before them, which they may continue. It is then the first one returned.
    """
    spans = [begun] if begun else []
    for reading in readings:
        if isinstance(reading, LeaseReading) and not is_usable(reading):
            continue
        spans[-1:] = spans[-1].followed_by(reading) if spans else [ReadingSpan(reading, reading)]
    return spans


def few(readings: Sequence[Reading]) -> tuple[Reading, ...]:
    """Return the readings that prove something, with the first since the last key."""
    keyless = last_keyless(readings)
    with_key = readings[: len(readings) - len(keyless)]
    spans = (*compress(with_key)[-MAX_SPANS:], *compress(keyless)[-MAX_SPANS:])
    return tuple(reading for span in spans for reading in span.ends)


def last_keyless(readings: Sequence[Reading]) -> tuple[Reading, ...]:
    """
    Return the last successive readings that found no keys on the lease.

    A look-up that did not ask for keys ends the row: it was that of a lock's lease.
    """
    return tuple(takewhile(_found_no_keys, reversed(readings)))[::-1]


def _found_no_keys(reading: Reading) -> bool:
    return isinstance(reading, LeaseReading) and reading.attached_keys == ()
