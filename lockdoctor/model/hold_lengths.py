"""Statistics of how long a lock, or its family of similarly named locks, was held before."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from lockdoctor.locks.locks import LockId

_ID_PATTERN = re.compile(
    rb"""
    [0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}  # a UUID
    | (?<![0-9a-z\#])[0-9a-f]{8,}(?![0-9a-z\#])  # eight hexadecimal digits or more, as a word
    | [0-9]+                                     # a number, also within a word
    """,
    re.IGNORECASE | re.VERBOSE,
)


def family_of(lock: LockId) -> LockId:
    """
    Return a lock's family: its ID with each UUID, hex string or number replaced by `#`.

    Services acquire one lock per order, user or file (`/orders/17`, `/orders/18`). Few of those are
    held twice, so only the family shows how long such a lock is usually held.
    """
    return lock._replace(name=_ID_PATTERN.sub(b"#", lock.name))


def family_pattern(name: bytes) -> bytes:
    """Return the family of a lock's name as users read and write it: /tenants/*/billing."""
    return _ID_PATTERN.sub(b"*", name)


class HoldRecord(Struct, frozen=True, kw_only=True):
    """
    Statistics of the previous holds in a lock family. Their size does not grow with the holds.

    Holds that expired, or that lockdoctor force-released, were restarts or leaks, and do not count
    toward any length. A hold that is older than the history counts from the first run that saw it.
    """

    since_at: float
    """When a run first saw a lock of this family, as a Unix timestamp."""
    released: int
    """The number of holds that a client was seen to release."""
    hours: int
    """The number of distinct hours in which those holds ended."""
    longest_s: float
    """An upper bound on the length of those holds, and of any whose end no run saw."""
    released_after_s: float = 0.0
    """The longest proven duration of a hold that a client is known to have released."""
    last_ended_at: float = -math.inf
    """When a run last found that a hold in this family had ended, in any way."""

    def merge(self, other: HoldRecord) -> HoldRecord:
        """Combine the records of two parts of the history."""
        return HoldRecord(
            since_at=min(self.since_at, other.since_at),
            released=self.released + other.released,
            hours=self.hours + other.hours,
            longest_s=max(self.longest_s, other.longest_s),
            released_after_s=max(self.released_after_s, other.released_after_s),
            last_ended_at=max(self.last_ended_at, other.last_ended_at),
        )


class HoldRecords(Mapping[LockId, HoldRecord]):
    """Maps a lock to its family's HoldRecord, even if the lock itself was never seen before."""

    def __init__(self, families: Mapping[LockId, HoldRecord]) -> None:
        self._families = families

    def __getitem__(self, lock: LockId) -> HoldRecord:
        """Return the record of a lock's family."""
        # Without any records, skip the regular expression in family_of().
        if not self._families:
            raise KeyError(lock)
        return self._families[family_of(lock)]

    def __iter__(self) -> Iterator[LockId]:
        """Iterate over the families, each as a lock with `#` in its name."""
        return iter(self._families)

    def __len__(self) -> int:
        """Return the number of families."""
        return len(self._families)


MIN_HOLDS = 20
"""How many previous holds are needed to tell what is usual for a lock."""

MAX_WATCH_JITTER_S = 1.0
"""How much the delivery delays of two events on one watch are assumed to differ, at most."""


class UsualHold(Struct, frozen=True, kw_only=True):
    """
    Bounds on the lengths of one lock's previous holds.

    There are only bounds, because no sample shows exactly when a hold began or ended. A median
    would also require storing every hold.
    """

    holds: int
    """The number of holds that have both a lower and an upper bound."""
    shortest_at_least_s: float
    """Every hold that was seen lasted at least this long."""
    longest_at_least_s: float
    """At least one hold lasted this long."""
    longest_at_most_s: float
    """No hold with an upper bound lasted longer."""

    @property
    def longest_s(self) -> float:
        """The longest hold, including those that were seen only in part."""
        return max(self.longest_at_most_s, self.longest_at_least_s)


class CompleteHolds(Struct, frozen=True):
    """Statistics of the holds that one watch saw from start to end, excluding expired ones."""

    holds: int
    shortest_s: float
    longest_s: float
    first_end_revision: int
    """
    The revision at which the first one ended. Another run may have counted some of them already.
    """
    last_end_revision: int
    released: int = 0
    """How many of them a client is known to have released."""
    longest_released_s: float = 0.0

    def merge(self, other: CompleteHolds) -> CompleteHolds:
        """Combine the statistics of two sets of holds."""
        return CompleteHolds(
            self.holds + other.holds,
            min(self.shortest_s, other.shortest_s),
            max(self.longest_s, other.longest_s),
            min(self.first_end_revision, other.first_end_revision),
            max(self.last_end_revision, other.last_end_revision),
            self.released + other.released,
            max(self.longest_released_s, other.longest_released_s),
        )

    @property
    def bounds(self) -> UsualHold:
        """The proven bounds on the lengths, allowing for delays in event delivery."""
        return UsualHold(
            holds=self.holds,
            shortest_at_least_s=max(0.0, self.shortest_s - MAX_WATCH_JITTER_S),
            longest_at_least_s=max(0.0, self.longest_s - MAX_WATCH_JITTER_S),
            longest_at_most_s=self.longest_s + MAX_WATCH_JITTER_S,
        )
