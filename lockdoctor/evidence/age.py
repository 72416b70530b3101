"""Evidence on the age of a hold or a finding."""

from __future__ import annotations

from lockdoctor.evidence import Evidence


class Held(Evidence, frozen=True):
    """How long one hold has lasted."""

    at_least_s: float
    at_most_s: float | None


class ClaimedAge(Evidence, frozen=True):
    """The time that the client wrote into the lock, by the client's own clock."""

    claimed_s: float


class WithinLimit(Evidence, frozen=True):
    """The hold is proven to be shorter than its stated limit."""

    limit_s: float


class ProgressStopped(Evidence, frozen=True):
    """No key in which the holder's work shows was written while it held the lock."""

    prefix: bytes
    """The policy names it."""
    for_s: float
    """The minimum time, in seconds."""
    limit_s: float


class PageUnchanged(Evidence, frozen=True):
    """The page of the holder's progress had the same content in each reading."""

    url: str
    """Without user, password and query."""
    for_s: float
    """The minimum time, in seconds, during the hold."""
    limit_s: float


class PageFailed(Evidence, frozen=True):
    """The page of the holder's progress answered with an error status."""

    url: str
    """Without user, password and query."""
    status: int
    read_at: float


class SeenInEarlierRuns(Evidence, frozen=True):
    """The same finding in the runs before this one."""

    runs: int
    """The number of successive runs with the finding, with this one."""
    for_s: float
    """Seconds since the first of these runs ..."""
    since_at: float
    """... which began at this moment: POSIX seconds."""
