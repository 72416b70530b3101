"""
Find how long a lock was held before, from reads at old revisions of etcd.

In a queue, keys only come in behind: a key that is first at two revisions was first all the time
between. So a few reads bound every earlier hold, also those that none of them met. Lengths are in
writes to etcd, which has no times; two answers with a revision and a time, one from before a hold
and one from after it, bound its seconds.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left, bisect_right
from collections.abc import Generator, Iterator, Sequence
from itertools import pairwise

from lockdoctor.evidence.holds import MIN_ALIKE, MIN_WRITES, EarlierHold, EarlierHolds
from lockdoctor.locks.locks import Hold
from lockdoctor.model.prior_runs import RevisionTime

SPAN = 16
"""How far to read back, as a multiple of the present hold's length ..."""

FURTHER = 8
"""... and again this many times as far, while no earlier hold was met: some jobs are rare."""

FINE = 5
"""The reads may stop once each gap between them is this many times shorter than the hold."""

LATEST = 5
"""... and so many earlier holders were met."""


class PreviousHoldsSearch:
    """Chooses the revisions to read, and says what the reads prove."""

    def __init__(self, holder: Hold, name: bytes, first_seen: int, now: int) -> None:
        """
        Begin with a holder that this run saw at two revisions.

        Args:
            name: The lock's name; a key below another name only blocks it.
        """
        self.holder = holder
        self.now = now
        self.since = first_seen
        """The first revision at which the present holder was seen to hold the lock."""
        self._not_before = holder.create_revision - 1
        self._name = name
        self._seen: dict[int, Hold | None] = {first_seen: holder, now: holder}
        self._spans: dict[Hold, tuple[int, int]] = {}
        """Of each earlier holder, the first and the last revision at which it was seen."""

    def see_held(self, now: int) -> None:
        """Take a later revision, at which the holder still holds the lock."""
        if self.now != self.since:
            self._seen.pop(self.now, None)
        self.now = max(self.now, now)
        self._seen[self.now] = self.holder

    def revisions(self, known: Sequence[int] = ()) -> Iterator[int]:
        """
        Yield the revisions to read; call add() before the next one, unless etcd was compacted.

        Args:
            known: Revisions whose times are known, in order: one before a hold bounds its seconds.
        """
        yield from self._find_beginning()
        reach = SPAN
        while True:
            low = yield from self._reach_back(reach, known)
            gaps = [(low - high, low, high) for low, high in pairwise(sorted(self._seen))]
            heapq.heapify(gaps)
            while gaps and not self._is_enough(-gaps[0][0]):
                _, begin, end = heapq.heappop(gaps)
                if end - begin <= 1 or self._is_closed(begin, end):
                    continue
                middle = (begin + end) // 2
                yield middle
                if middle in self._seen:
                    heapq.heappush(gaps, (begin - middle, begin, middle))
                    heapq.heappush(gaps, (middle - end, middle, end))
            if self._spans or low <= 1 or low not in self._seen:
                return
            reach *= FURTHER

    def add(self, revision: int, first: Hold | None) -> None:
        """Take the first key in the queue at a revision."""
        self._seen[revision] = first
        if first == self.holder:
            self.since = min(self.since, revision)
            return
        self._not_before = max(self._not_before, revision)
        if first and first.key.rpartition(b"/")[0] == self._name:
            begin, end = self._spans.get(first, (revision, revision))
            self._spans[first] = min(begin, revision), max(end, revision)

    @property
    def at_least(self) -> int:
        """Return the writes since the present holder was first seen to hold the lock."""
        return self.now - self.since

    def result(self, marks: Sequence[RevisionTime]) -> EarlierHolds | None:
        """
        Return what the reads prove; None where nothing from before the hold was readable.

        Args:
            marks: The revisions whose times are known.
        """
        reads = sorted(revision for revision in self._seen if revision <= self.since)
        if len(reads) < 2:  # noqa: PLR2004 - the hold itself, and one before
            return None
        around = [pair for pair in pairwise(reads) if not self._is_closed(*pair)]
        around += [self._around(holder, reads) for holder in self._spans]
        return EarlierHolds(
            met=len(self._spans),
            alike=self._alike,
            latest=tuple(self._measured(holder, reads, marks) for holder in self._latest),
            longest_at_most=max(end - begin for begin, end in around),
            this_at_least=self.at_least,
            writes=self.since - reads[0],
            longest_at_most_s=_finite(max(_at_most_s(marks, *pair) for pair in around)),
            this_at_least_s=_at_least_s(marks, self.since, self.now),
            since_at=min(
                (m.answered_at for m in marks if reads[0] <= m.revision < self.since), default=None
            ),
        )

    def _measured(
        self, holder: Hold, reads: Sequence[int], marks: Sequence[RevisionTime]
    ) -> EarlierHold:
        (first, last), (begin, end) = self._spans[holder], self._around(holder, reads)
        return EarlierHold(
            writes=last - first,
            for_s=_at_least_s(marks, first, last),
            writes_at_most=end - begin,
            at_most_s=_finite(_at_most_s(marks, begin, end)),
        )

    def _around(self, holder: Hold, reads: Sequence[int]) -> tuple[int, int]:
        """Return a revision after which an earlier hold began, and one by which it had ended."""
        first, last = self._spans[holder]
        place = bisect_left(reads, first)
        before = reads[place - 1] if place else 0
        return max(before, holder.create_revision - 1), reads[bisect_right(reads, last)]

    @property
    def _latest(self) -> list[Hold]:
        return heapq.nlargest(LATEST, self._spans, key=lambda holder: self._spans[holder][1])

    @property
    def _alike(self) -> int:
        """
        Return how many of the last holds spanned at least as many writes as the present one.

        Of all holds, some will have met a burst of writes.
        """
        at_most = self.now - self._not_before
        spans = map(self._spans.__getitem__, self._latest)
        return sum(last - first >= at_most for first, last in spans)

    def _find_beginning(self) -> Iterator[int]:
        """Yield reads until it is known, to a quarter, since when the holder holds the lock."""
        low = self.holder.create_revision
        if low < self.since:
            yield low
        while self.since - low > max(1, self.at_least // 4) and low in self._seen:
            middle = (low + self.since) // 2
            yield middle
            if self._seen.get(middle) != self.holder:
                low = middle

    def _reach_back(self, reach: int, known: Sequence[int]) -> Generator[int, None, int]:
        """Yield reads until one is not compacted; return its revision."""
        low = max(1, self.since - reach * max(self.at_least, MIN_WRITES))
        timed = known[bisect_right(known, low) - 1 :][:1] if known and known[0] <= low else ()
        low = timed[0] if timed else low
        while low < self.since - 1 and low not in self._seen:
            yield low
            if low not in self._seen:  # etcd was compacted
                low = (low + self.since) // 2
        return low

    def _is_enough(self, longest_gap: int) -> bool:
        if longest_gap * 2 <= self.at_least and self._alike >= MIN_ALIKE:
            return True
        if longest_gap * FINE > max(self.at_least, MIN_WRITES):
            return False
        return len(self._spans) >= LATEST

    def _is_closed(self, low: int, high: int) -> bool:
        """Return whether no other hold can be between two reads."""
        return self._seen[low] is not None and self._seen[low] == self._seen[high]


def _before(marks: Sequence[RevisionTime], revision: int) -> float:
    """Return a moment at which a revision was the last one, or was still to come."""
    return max((m.asked_at for m in marks if m.revision <= revision), default=-math.inf)


def _after(marks: Sequence[RevisionTime], revision: int) -> float:
    """Return a moment at which a revision was certainly written."""
    return min((m.answered_at for m in marks if m.revision >= revision), default=math.inf)


def _at_most_s(marks: Sequence[RevisionTime], begin: int, end: int) -> float:
    """Return the longest time of what began after one revision and ended by another."""
    return _after(marks, end) - _before(marks, begin)


def _at_least_s(marks: Sequence[RevisionTime], first: int, last: int) -> float:
    """Return the shortest time of what was so at two revisions."""
    return max(0.0, _before(marks, last) - _after(marks, first))


def _finite(seconds: float) -> float | None:
    return seconds if math.isfinite(seconds) else None
