"""
How long the earlier holds of one lock lasted: bounds, and how many were seen.

One aggregate per lock stays small, whatever the number of holds. It has bounds only, since no
reading shows the moment of a lock's beginning or end. A mean or a median would need each hold.
"""

from __future__ import annotations

from msgspec import Struct

MIN_HOLDS = 20
"""The minimum number of earlier holds that show what is usual for a lock."""

WATCH_DELAY_S = 1.0
"""The maximum difference between the delays of two events of one watch, in seconds."""


class UsualHold(Struct, frozen=True, kw_only=True):
    """Bounds for the durations of a lock's earlier holds."""

    holds: int
    """The number of holds with bounds on both sides."""
    shortest_at_least_s: float
    """Every hold that was seen lasted at least this long."""
    longest_at_least_s: float
    """One of them lasted at least this long."""
    longest_at_most_s: float
    """None of the counted ones lasted longer."""

    @property
    def longest_s(self) -> float:
        """Return the longest time, of the holds counted and of those seen in part."""
        return max(self.longest_at_most_s, self.longest_at_least_s)


class WholeHolds(Struct, frozen=True):
    """Holds whose beginning and end one watch saw; none of them ended because its lease expired."""

    holds: int
    shortest_s: float
    longest_s: float
    first_end_revision: int
    """The revision of the first end: another run may have counted ends up to some revision."""
    last_end_revision: int
    released: int = 0
    """The number of those that a client is known to have ended."""

    def plus(self, other: WholeHolds) -> WholeHolds:
        """Return these holds and others."""
        return WholeHolds(
            self.holds + other.holds,
            min(self.shortest_s, other.shortest_s),
            max(self.longest_s, other.longest_s),
            min(self.first_end_revision, other.first_end_revision),
            max(self.last_end_revision, other.last_end_revision),
            self.released + other.released,
        )

    @property
    def bounds(self) -> UsualHold:
        """Return what the times of the events prove, each of which came some time later."""
        return UsualHold(
            holds=self.holds,
            shortest_at_least_s=max(0.0, self.shortest_s - WATCH_DELAY_S),
            longest_at_least_s=max(0.0, self.longest_s - WATCH_DELAY_S),
            longest_at_most_s=self.longest_s + WATCH_DELAY_S,
        )
