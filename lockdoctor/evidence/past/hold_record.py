"""What the history has of one lock's earlier holds: a few sums, whatever their number."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.evidence.past.lock_family import family_of
from lockdoctor.locks.locks import LockId

LONG_HOLD_S = 3600.0
"""A hold of this length is long: a leader's are, and those of few jobs."""


class HoldRecord(Struct, frozen=True, kw_only=True):
    """
    The earlier holds of a lock, and of locks whose names differ from its name by an ID only.

    Holds that ended with their lease were restarts or leaks, and lockdoctor frees leaks: these are
    in no figure but long_s. A hold that began before the history counts from the first run that saw
    it.
    """

    since_at: float
    """When a run first saw one of these locks: POSIX seconds."""
    released: int
    """The number of holds that a client was seen to release."""
    hours: int
    """The number of different hours in which these ended."""
    longest_s: float
    """None of them, nor of those whose end no run saw, lasted longer."""
    long_s: float
    """The proven time of this lock's own long holds together, however they ended."""

    def plus(self, other: HoldRecord) -> HoldRecord:
        """Return the sums of two parts of the history."""
        return HoldRecord(
            since_at=min(self.since_at, other.since_at),
            released=self.released + other.released,
            hours=self.hours + other.hours,
            longest_s=max(self.longest_s, other.longest_s),
            long_s=self.long_s + other.long_s,
        )


class HoldRecords(Mapping[LockId, HoldRecord]):
    """The record of each lock, also of one that is new in its family."""

    def __init__(
        self, families: Mapping[LockId, HoldRecord], long_s: Mapping[LockId, float]
    ) -> None:
        """
        Take the records of families, without the long holds.

        Args:
            long_s: The proven time of each lock's own long holds.
        """
        self._families = families
        self._long_s = long_s

    def __getitem__(self, lock: LockId) -> HoldRecord:
        """Return the record of a lock."""
        if not self._families:
            raise KeyError(lock)
        record, long_s = self._families[family_of(lock)], self._long_s.get(lock)
        return replace(record, long_s=long_s) if long_s else record

    def __iter__(self) -> Iterator[LockId]:
        """Iterate over the families, each as a lock with `#` in its name."""
        return iter(self._families)

    def __len__(self) -> int:
        """Return the number of families."""
        return len(self._families)
