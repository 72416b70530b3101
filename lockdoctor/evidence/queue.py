"""Evidence on a lock's queue: hand-overs, waiters, attempts that gave up."""

from __future__ import annotations

import enum

from lockdoctor.evidence import Evidence


class NoHandOver(Evidence, frozen=True):
    """The lock did not change hands while it was watched."""

    watched_s: float


class HandedOver(Evidence, frozen=True):
    """The lock was released, or changed hands, while it was watched."""

    releases: int
    watched_s: float


class EndOfHold(str, enum.Enum):
    """How a hold ended that was watched."""

    DELETED = "deleted"
    """A client deleted the key: its lease existed afterwards."""
    DELETED_WITH_OTHERS = "deleted-with-others"
    """A client deleted the key in one write with keys of other leases."""
    REVOKED = "revoked"
    """The lease ended before its TTL was over."""
    EXPIRED = "expired"
    """The lease ended when its TTL was over, and its client was overdue."""
    UNKNOWN = "unknown"


class HoldEnded(Evidence, frozen=True):
    """How holds of the lock ended while it was watched."""

    how: EndOfHold


class HoldExpired(Evidence, frozen=True):
    """The lease of a holder that a client had renewed ended when its TTL was over."""

    seen_at: float
    """When the end was seen: POSIX seconds."""
    unrenewed_for_s: float
    """The minimum time without a renewal at the last reading, in seconds."""
    granted_s: int
    is_certain: bool
    """The last reading showed that the TTL was over."""


class LossSeenBefore(Evidence, frozen=True):
    """An earlier run saw that the lock was lost."""

    run_at: float
    """When that run began: POSIX seconds."""
    ago_s: float


class Waiters(Evidence, frozen=True):
    """Others wait for the lock."""

    waiters: int
    longest_at_least_s: float
    """How long the longest waiter was seen to wait, in seconds."""


class WaitersNotRenewed(Evidence, frozen=True):
    """No waiter's lease was renewed when its client should have renewed it."""

    for_s: float
    """The minimum time without a renewal of any of them, in seconds."""


class OnlyWaits(Evidence, frozen=True):
    """The key waits: it does not own the lock."""

    at_least_s: float
    """How long it was seen to wait, in seconds; 0 where it was seen once."""


class GaveUp(Evidence, frozen=True):
    """Attempts on the lock came, waited, and left without it."""

    attempts: int
    watched_s: float


class PossibleAbandonedKey(Evidence, frozen=True):
    """
    The holder might be an abandoned key.

    Its attempt gave up long ago, but its key reached etcd nevertheless.
    """

    unclosed: int
    """The number of sessions that live on, of attempts that were seen to give up on the lock."""
    gave_up_elsewhere: bool
    """The holder's own session was seen to give up on another lock."""


class Blocks(Evidence, frozen=True):
    """The waiters blocked in all, in this queue and in those of the locks behind it."""

    waiters: int
    locks: int
    """The number of locks blocked behind it, because their holders wait."""
