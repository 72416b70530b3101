"""
Measure a lock's previous holds by reading its queue at old etcd revisions.

New keys only join the back of a queue, so a key that is first at two revisions was first all the
time in between. A few reads therefore bound every previous hold, even those that no read saw.
Lengths are in revisions, because etcd stores no times. Two revisions with known times, one before a
hold and one after it, bound its length in seconds.
"""

import heapq
import math
from bisect import bisect_left, bisect_right
from collections.abc import Generator, Iterator, Sequence
from itertools import pairwise

from lockdoctor.core.evidence.holds import (
    MIN_COMPARABLE_HOLDS,
    MIN_MEANINGFUL_REVISIONS,
    EarlierHolds,
    HoldInRevisions,
)
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.prior_runs import RevisionTime

INITIAL_REACH = 16
"""How far to read back at first, as a multiple of the current hold's length."""

REACH_GROWTH = 8
"""How much further back to read each time no previous hold is found. Some jobs run rarely."""

MIN_HOLD_TO_GAP_RATIO = 5
"""
The search may stop once the current hold is this many times longer than any gap between reads.
"""

LATEST_HOLD_COUNT = 5
"""How many previous holds the search must find before it may stop, and how many it reports."""


class PreviousHoldsSearch:
    """A search for one lock's previous holds. This class picks revisions for the caller to read."""

    def __init__(self, holder: Hold, name: bytes, first_seen: int, now: int) -> None:
        """
        Start from a holder that this run saw at two revisions.

        Args:
            name: The lock's name. Keys of nested locks can block it, but do not count as holders.
            first_seen: The revision at which the run first saw the holder.
            now: The revision at which the run last saw the holder.
        """
        self.holder = holder
        self.latest_revision = now
        self.held_since_revision = first_seen
        """The earliest revision at which the current holder was seen holding the lock."""
        self._not_before = holder.create_revision - 1
        """The latest revision at which the current holder is known not to have held the lock."""
        self._name = name
        self._first_key_at: dict[int, Hold | None] = {first_seen: holder, now: holder}
        """The first key in the queue at each revision read so far; None if the queue was empty."""
        self._spans: dict[Hold, tuple[int, int]] = {}
        """For each previous holder, the first and the last revision at which it was seen."""

    def note_still_held(self, now: int) -> None:
        """Record a later revision at which the current holder still holds the lock."""
        # Drop the previous latest revision, unless it is also the start of the hold.
        if self.latest_revision != self.held_since_revision:
            self._first_key_at.pop(self.latest_revision, None)
        self.latest_revision = max(self.latest_revision, now)
        self._first_key_at[self.latest_revision] = self.holder

    def revisions(self, timed_revisions: Sequence[int] = ()) -> Iterator[int]:
        """
        Yield the revisions to read. Call `add` after each one, unless it has been compacted.

        Args:
            timed_revisions: The revisions whose times are known, sorted. Reading one that precedes
                a hold gives an upper bound on that hold's length in seconds.
        """
        yield from self._find_beginning()
        reach = INITIAL_REACH
        while True:
            # `low` is the oldest revision to search: about `reach` times the current hold's length
            # before the hold began.
            low = yield from self._reach_back(reach, timed_revisions)
            # Bisect the widest gap between reads first. Widths are negated, since heapq is a
            # min-heap.
            gaps = [(low - high, low, high) for low, high in pairwise(sorted(self._first_key_at))]
            heapq.heapify(gaps)
            while gaps and not self._is_enough(-gaps[0][0]):
                _, begin, end = heapq.heappop(gaps)
                if end - begin <= 1 or self._has_same_holder(begin, end):
                    continue
                middle = (begin + end) // 2
                yield middle
                # The caller has now read `middle` and called `add`, unless it was compacted.
                if middle in self._first_key_at:
                    heapq.heappush(gaps, (begin - middle, begin, middle))
                    heapq.heappush(gaps, (middle - end, middle, end))
            # Stop if a previous hold was found (`_spans`), or there is nothing older left to read:
            # `low` is the first revision, or was compacted. Otherwise go further back.
            if self._spans or low <= 1 or low not in self._first_key_at:
                return
            reach *= REACH_GROWTH

    def add(self, revision: int, first: Hold | None) -> None:
        """Record the first key in the queue at a revision; None if the queue was empty."""
        self._first_key_at[revision] = first
        if first == self.holder:
            self.held_since_revision = min(self.held_since_revision, revision)
            return
        # The current hold had not begun at this revision.
        self._not_before = max(self._not_before, revision)
        # Another lock's key can be first in the queue, but it is not a previous holder.
        if first and first.key.rpartition(b"/")[0] == self._name:
            # Extend the range of revisions at which this previous holder was seen.
            begin, end = self._spans.get(first, (revision, revision))
            self._spans[first] = min(begin, revision), max(end, revision)

    @property
    def min_hold_revisions(self) -> int:
        """A lower bound on the current hold's length, in revisions."""
        return self.latest_revision - self.held_since_revision

    def result(self, revision_times: Sequence[RevisionTime]) -> EarlierHolds | None:
        """Return what the reads prove; None if nothing from before the hold was readable."""
        # The revisions that were read, up to the start of the current hold.
        reads = sorted(
            revision for revision in self._first_key_at if revision <= self.held_since_revision
        )
        if len(reads) < 2:  # noqa: PLR2004 - the hold itself, and one before
            return None
        # A hold that no read saw must fit between two neighboring reads.
        bounds = [pair for pair in pairwise(reads) if not self._has_same_holder(*pair)]
        bounds += [self._enclosing_revisions(holder, reads) for holder in self._spans]
        return EarlierHolds(
            met=len(self._spans),
            alike=self._comparable_count,
            latest=tuple(
                self._measure_hold(holder, reads, revision_times) for holder in self._latest_holders
            ),
            longest_at_most=max(end - begin for begin, end in bounds),
            this_at_least=self.min_hold_revisions,
            # How many revisions the search went back from the start of the current hold.
            writes=self.held_since_revision - reads[0],
            longest_at_most_s=_finite_or_none(
                max(_at_most_s(revision_times, *pair) for pair in bounds)
            ),
            this_at_least_s=_at_least_s(
                revision_times, self.held_since_revision, self.latest_revision
            ),
            # The oldest known time in the searched range: the search went back at least this far.
            since_at=min(
                (
                    timed.answered_at
                    for timed in revision_times
                    if reads[0] <= timed.revision < self.held_since_revision
                ),
                default=None,
            ),
        )

    def _measure_hold(
        self, holder: Hold, reads: Sequence[int], revision_times: Sequence[RevisionTime]
    ) -> HoldInRevisions:
        """Return lower and upper bounds on one previous hold, in revisions and in seconds."""
        # Reads saw the hold from `first` to `last`, and it lies entirely between `begin` and `end`.
        first, last = self._spans[holder]
        begin, end = self._enclosing_revisions(holder, reads)
        return HoldInRevisions(
            writes=last - first,
            for_s=_at_least_s(revision_times, first, last),
            writes_at_most=end - begin,
            at_most_s=_finite_or_none(_at_most_s(revision_times, begin, end)),
        )

    def _enclosing_revisions(self, holder: Hold, reads: Sequence[int]) -> tuple[int, int]:
        """Return a revision after which a previous hold began, and one by which it had ended."""
        # The first and the last of the sorted `reads` that saw this holder.
        first, last = self._spans[holder]
        index = bisect_left(reads, first)
        before = reads[index - 1] if index else 0
        # The neighboring reads did not see it, and it cannot have begun before its key was created.
        return max(before, holder.create_revision - 1), reads[bisect_right(reads, last)]

    @property
    def _latest_holders(self) -> list[Hold]:
        """The most recent previous holders, the latest first."""
        return heapq.nlargest(
            LATEST_HOLD_COUNT, self._spans, key=lambda holder: self._spans[holder][1]
        )

    @property
    def _comparable_count(self) -> int:
        """
        How many of the latest holds spanned at least as many revisions as the current one.

        Older holds are ignored. In a long enough history, some hold will always have coincided with
        a burst of writes, which makes it look long when measured in revisions.
        """
        # Compare the current hold's maximum length with each previous hold's minimum length.
        at_most = self.latest_revision - self._not_before
        spans = map(self._spans.__getitem__, self._latest_holders)
        return sum(last - first >= at_most for first, last in spans)

    def _find_beginning(self) -> Iterator[int]:
        """
        Bisect for the start of the current hold, yielding each revision to read.

        The bisection stops once the start is known to within a quarter of the hold's length.

        The caller reads each revision and calls `add`. That records the revision in
        `_first_key_at`, and lowers `held_since_revision` if the holder already held the lock. A
        revision that is still missing from `_first_key_at` has been compacted, which ends the
        search.
        """
        low = self.holder.create_revision
        if low < self.held_since_revision:
            yield low
        while (
            self.held_since_revision - low > max(1, self.min_hold_revisions // 4)
            and low in self._first_key_at
        ):
            middle = (low + self.held_since_revision) // 2
            yield middle
            if self._first_key_at.get(middle) != self.holder:
                low = middle

    def _reach_back(self, reach: int, timed_revisions: Sequence[int]) -> Generator[int, None, int]:
        """
        Find a readable revision well before the current hold began, and return it.

        Yields each revision to try. Before resuming, the caller reads it and calls `add`, which
        records it in `_first_key_at`. A revision that is still missing there has been compacted.
        The next try is then halfway between that revision and the start of the hold.

        Args:
            reach: How far back to start, as a multiple of the current hold's length.
            timed_revisions: The revisions whose times are known, sorted.
        """
        hold_length = max(self.min_hold_revisions, MIN_MEANINGFUL_REVISIONS)  # in revisions
        low = max(1, self.held_since_revision - reach * hold_length)
        if timed_revisions and timed_revisions[0] <= low:
            # Go back a little further, to a revision whose time is known.
            low = timed_revisions[bisect_right(timed_revisions, low) - 1]
        while low < self.held_since_revision - 1 and low not in self._first_key_at:
            yield low
            if low not in self._first_key_at:  # it has been compacted
                low = (low + self.held_since_revision) // 2
        return low

    def _is_enough(self, longest_gap: int) -> bool:
        """
        Return whether the reads so far are dense enough to compare the holds.

        Args:
            longest_gap: The most revisions between two neighboring reads. An unseen hold could be
                that long.
        """
        # A few reads are enough if several recent holds are already known to be at least as long as
        # the current one.
        if (
            longest_gap * 2 <= self.min_hold_revisions
            and self._comparable_count >= MIN_COMPARABLE_HOLDS
        ):
            return True
        # Otherwise, the gaps must be so small that any hold missed between two reads is much
        # shorter than the current one.
        if longest_gap * MIN_HOLD_TO_GAP_RATIO > max(
            self.min_hold_revisions, MIN_MEANINGFUL_REVISIONS
        ):
            return False
        # The search must also have found enough previous holders.
        return len(self._spans) >= LATEST_HOLD_COUNT

    def _has_same_holder(self, low: int, high: int) -> bool:
        """Return whether two reads saw the same holder, which rules out any hold between them."""
        return (
            self._first_key_at[low] is not None
            and self._first_key_at[low] == self._first_key_at[high]
        )


def _time_before(revision_times: Sequence[RevisionTime], revision: int) -> float:
    """Return the latest known time at which etcd had not passed a revision."""
    return max(
        (timed.asked_at for timed in revision_times if timed.revision <= revision),
        default=-math.inf,
    )


def _time_after(revision_times: Sequence[RevisionTime], revision: int) -> float:
    """Return the earliest known time at which etcd had reached a revision."""
    return min(
        (timed.answered_at for timed in revision_times if timed.revision >= revision),
        default=math.inf,
    )


def _at_most_s(revision_times: Sequence[RevisionTime], begin: int, end: int) -> float:
    """Return an upper bound on the time between two revisions; infinity if there is none."""
    return _time_after(revision_times, end) - _time_before(revision_times, begin)


def _at_least_s(revision_times: Sequence[RevisionTime], first: int, last: int) -> float:
    """Return a lower bound on the time between two revisions."""
    return max(0.0, _time_before(revision_times, last) - _time_after(revision_times, first))


def _finite_or_none(seconds: float) -> float | None:
    return seconds if math.isfinite(seconds) else None
