"""
Detect growth in the number of keyless sessions across runs.

A pooled session has no key between two holds, so the number of keyless sessions rises and falls
even without a leak. Growth is therefore measured as the new keyless sessions minus those that
ended.
"""

from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import KeylessCount, LeaseListDiff

MIN_NEW_SESSIONS = 3
"""How many new sessions count as growth. Fewer could be one worker or one slow request."""

MIN_RUNS = 3
"""How many consecutive runs must show growth. Fewer could be a service starting up."""

MIN_RATE_WINDOW_S = 10.0
"""The minimum time between two counts of keyless leases for them to show a trend."""


def choose_earlier_count(
    counts: Sequence[KeylessCount], now: KeylessCount, growing_since_at: float | None
) -> KeylessCount:
    """
    Return the count to compare the current one with, or `now` itself if there is none.

    Normally this is the latest count that is old enough to show a trend. But a slow leak may have
    added too few sessions since then. In that case, this is the first count since the growth began.

    Args:
        counts: The earlier counts, oldest first.
    """
    old_enough = (count for count in reversed(counts) if now.at - count.at >= MIN_RATE_WINDOW_S)
    latest = next(old_enough, now)
    if growing_since_at is None or now.leases - latest.leases >= MIN_NEW_SESSIONS:
        return latest
    return next((count for count in counts if growing_since_at <= count.at < now.at), latest)


def find_previous_count(
    earlier_runs: Sequence[KeylessCount], first: KeylessCount | None, now: float
) -> KeylessCount | None:
    """
    Return the latest count that is old enough to show a trend, preferring earlier runs' counts.

    If no earlier run has one, fall back to this run's `first` count. None if that is too recent
    too.
    """
    counts = (*reversed(earlier_runs), *filter(None, [first]))
    return next((count for count in counts if now - count.at >= MIN_RATE_WINDOW_S), None)


class Growth(Struct, frozen=True, kw_only=True):
    """The keyless sessions that appeared over some period, and how many ended meanwhile."""

    leases: frozenset[LeaseId]
    """The new leases that are keyless and kept alive. No earlier lease list contained them."""
    ended: int
    since_at: float
    """A time before any of the new leases was granted."""
    steps: int
    """The number of runs, or phases of one run, in which more sessions appeared than ended."""
    is_over_runs: bool = False

    @property
    def net(self) -> int:
        """The net increase in sessions."""
        return len(self.leases) - self.ended


def find_growth_over_runs(
    listings: Sequence[LeaseListDiff], renewed: AbstractSet[LeaseId], unproven: AbstractSet[LeaseId]
) -> Growth | None:
    """
    Return the growth in keyless sessions; None if there is too little.

    Growth must span at least MIN_RUNS consecutive runs, and add at least MIN_NEW_SESSIONS sessions.

    The first attempt uses all runs. If it finds no growth, the second uses only the runs with the
    current prefixes and limits, and adds each skipped run's changes to the next run. That way, a
    manual scan or a check of another prefix cannot hide the growth by breaking the streak.

    The runs are examined from the latest backward. The search stops at a run in which the sessions
    decreased, or after MIN_RUNS consecutive runs that added none.

    Args:
        listings: What each run's lease list added, in order, with the current run last.
        renewed: The keyless leases that are proven to be kept alive.
        unproven: The keyless leases that are too new for that proof.
    """
    for series in (listings, tuple(_merge_into_comparable(listings))):
        growth = _measure_growth(series, renewed, unproven)
        if growth is not None:
            return growth
    return None


def _measure_growth(
    listings: Sequence[LeaseListDiff], renewed: AbstractSet[LeaseId], unproven: AbstractSet[LeaseId]
) -> Growth | None:
    """Walk back from the latest listing and add up the growth; None if there is too little."""
    leases: set[LeaseId] = set()
    ended = steps = streak = longest_streak = quiet_runs = 0
    since_at = 0.0
    for previous, listing in reversed(tuple(pairwise(listings))):
        new = listing.new & renewed
        net_increase = len(new) - listing.ended
        unproven_count = len(listing.new & unproven)
        if net_increase > 0:
            leases |= new
            ended += listing.ended
            since_at, steps, quiet_runs = previous.at, steps + 1, 0
            streak += 1
            longest_streak = max(longest_streak, streak)
        # Sessions decreased, even if every unproven lease turns out to be kept alive.
        elif net_increase + unproven_count < 0:
            break
        elif not unproven_count:
            # No growth in this run, so the streak ends. (A run with unproven leases does not end
            # the streak, because those may still turn out to be kept alive.)
            streak, quiet_runs = 0, quiet_runs + 1
            if quiet_runs == MIN_RUNS:
                break
    growth = Growth(
        leases=frozenset(leases), ended=ended, since_at=since_at, steps=steps, is_over_runs=True
    )
    return growth if longest_streak >= MIN_RUNS and growth.net >= MIN_NEW_SESSIONS else None


def _merge_into_comparable(listings: Iterable[LeaseListDiff]) -> Iterator[LeaseListDiff]:
    """
    Yield only the runs that used the same prefixes and limits as the current one.

    The new and ended sessions of a skipped run count toward the next one.
    """
    new: frozenset[LeaseId] = frozenset()
    ended = 0
    for listing in listings:
        new, ended = new | listing.new, ended + listing.ended
        if listing.is_comparable:
            yield replace(listing, new=new, ended=ended)
            new, ended = frozenset(), 0
