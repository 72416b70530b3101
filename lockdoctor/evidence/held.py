"""Evidence on a hold beside the lock's own past, and on the clients that it keeps out."""

from __future__ import annotations

import enum

from msgspec import Struct

from lockdoctor.evidence import Evidence


class KeptOut(Evidence, frozen=True):
    """This hold has kept others out: they waited, or gave up."""

    at_least_s: float


class FreedBefore(Evidence, frozen=True):
    """lockdoctor has freed the lock before, and it is held again."""

    at: float
    """When that was: POSIX seconds."""


class AlwaysHeld(Evidence, frozen=True):
    """Long holds fill most of the lock's history, as those of a leader do."""

    for_s: float
    """The length of that history, in seconds."""


class FarBeyondPast(Evidence, frozen=True):
    """The hold has lasted many times longer than any earlier one that was released."""

    released: int
    """The number of earlier holds."""
    longest_s: float
    """None of them lasted longer."""


class MovesByExpiry(Evidence, frozen=True):
    """Each holder that was seen had ended before it got the lock: only its lease's end freed it."""

    holds: int
    watched_s: float


class EarlierHold(Struct, frozen=True):
    """One hold before the present one, between the reads that met it and those around them."""

    writes: int
    """The minimum."""
    for_s: float
    """The minimum; 0 where nothing is proven."""
    writes_at_most: int
    at_most_s: float | None
    """None where no answers with a time enclose it."""


class EarlierHolds(Evidence, frozen=True):
    """How long others held the lock before; lengths without a unit are in writes to etcd."""

    met: int
    """The number of earlier holds that were seen; there can be more."""
    alike: int
    """How many of the last five spanned at least as many writes as this one."""
    latest: tuple[EarlierHold, ...]
    """The last ones that were seen, the latest first."""
    longest_at_most: int
    """No earlier hold spanned more, seen or not."""
    this_at_least: int
    """The same of the present hold, until now."""
    writes: int
    """How far the reads went back from the beginning of the present hold."""
    longest_at_most_s: float | None
    """None where no answers with a time enclose them all."""
    this_at_least_s: float
    since_at: float | None
    """The reads went back to this moment at least; None where that is not known."""

    @property
    def longest_at_least_s(self) -> float:
        """Return the proven length of the longest one that was seen, in seconds."""
        return max((each.for_s for each in self.latest), default=0.0)


class WhyUnread(enum.Enum):
    """Why the past of a lock is not known."""

    COMPACTED = "compacted"
    """etcd has deleted the revisions from before the hold."""
    SLOW = "slow"
    """Each read would keep etcd busy for longer than a look-up may."""
    NO_TIME = "no-time"
    """The reads for other locks took the time that a run has for them."""


class PastUnread(Evidence, frozen=True):
    """The lock's past was not read."""

    why: WhyUnread | str
    """A text is an error of etcd."""
