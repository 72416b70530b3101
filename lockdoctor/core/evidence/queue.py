"""Evidence on a lock's queue: releases, handovers, waiters, and attempts that gave up."""

import enum

from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import (
    brief_name,
    count,
    duration,
    format_datetime,
    format_time,
    lower_bound,
    times,
)
from lockdoctor.core.locks.leases import LeaseId, hex_id
from lockdoctor.core.locks.recipes.go_etcd_lock import READERS_PREFIX


class NoHandOver(Evidence, frozen=True, tag="no-hand-over"):
    """The lock did not change hands during the scan."""

    watched_s: float

    def sentence(self) -> str:
        return "No release was seen."


class HandedOver(Evidence, frozen=True, tag="handed-over"):
    """The lock was released during the scan."""

    releases: int
    watched_s: float

    def sentence(self) -> str:
        return f"Released {times(self.releases)} in {duration(self.watched_s)}."


class SimilarReleased(Evidence, frozen=True, tag="similar-released"):
    """Locks whose names differ from this one's only by an ID were released during the run."""

    releases: int
    longest_s: float
    """The longest of those holds, as timed by the watch."""

    def sentence(self) -> str:
        return (
            f"Locks with similar names were released {times(self.releases)}, after"
            f" {duration(self.longest_s)} at most."
        )


class Ending(enum.StrEnum):
    """How a hold ended. The history stores the value."""

    RELEASED = "released"
    """Released by Unlock or Close. A graceful deploy and `etcdctl lease revoke` look the same."""
    EXPIRED = "expired"
    FORCE_RELEASED = "force-released"
    """Ended by lockdoctor."""
    UNKNOWN = "unknown"


class EndingDetail(enum.StrEnum):
    """A more detailed `Ending`, which also says how the hold was released if that is known."""

    DELETED = "deleted"
    """A client deleted the key: its lease still existed afterwards."""
    DELETED_WITH_OTHERS = "deleted-with-others"
    """A client deleted the key in the same write as the keys of other leases."""
    REVOKED = "revoked"
    """The lease was gone before its TTL ran out."""
    RELEASED = "released"
    """The key was deleted before its lease could have expired."""
    EXPIRED = "expired"
    """The lease was gone when its TTL ran out, and its keepalive was overdue."""
    FORCE_RELEASED = "force-released"
    UNKNOWN = "unknown"

    @property
    def ending(self) -> Ending:
        """The ending without the detail."""
        return Ending.__members__.get(self.name, Ending.RELEASED)


class HoldEnded(Evidence, frozen=True, tag="hold-ended"):
    """How a hold of the lock ended during the scan."""

    how: EndingDetail

    def sentence(self) -> str:
        return _ENDING_SENTENCES[self.how]


class HoldExpired(Evidence, frozen=True, tag="hold-expired"):
    """The holder's lease expired, so its hold ended without a release."""

    seen_at: float
    """When the key's deletion was seen, in POSIX seconds."""
    unrenewed_for_s: float
    """A lower bound on the time without a renewal, as of the last sample."""
    granted_s: int
    is_certain: bool
    """The last sample showed that the TTL had run out."""
    lease: LeaseId
    blocked_s: float = 0.0
    """A lower bound on how long the hold kept others waiting."""

    def sentence(self) -> str:
        lease = f"Lease {hex_id(self.lease)} (TTL {duration(self.granted_s)})"
        expired = "expired" if self.is_certain else "most likely expired"
        text = f"{lease} {expired} at {format_time(self.seen_at)} without a release"
        if not self.is_certain:
            text += f", after no keepalive for {lower_bound(self.unrenewed_for_s)}"
        if self.blocked_s >= 1:
            text += f". It kept waiters out for {lower_bound(self.blocked_s)}"
        return f"{text}."


class LossSeenBefore(Evidence, frozen=True, tag="loss-seen-before"):
    """An earlier run saw the holder lose the lock because its lease expired."""

    run_at: float
    """When that run saw the key deleted, in POSIX seconds."""
    ago_s: float

    def sentence(self) -> str:
        return (
            f"An earlier run saw the holder's keepalives stop. Its lease most likely expired at"
            f" {format_datetime(self.run_at)}, {duration(self.ago_s)} ago."
        )


class LostRepeatedly(Evidence, frozen=True, tag="lost-repeatedly"):
    """The lock was lost too often for restarts to be the explanation."""

    events: int
    """
    The number of losses in the last hour. Losses within ten minutes of each other count as one.
    """

    def sentence(self) -> str:
        return f"Its holder's lease expired at least {self.events} times in the last hour."


class Waiters(Evidence, frozen=True, tag="waiting"):
    """Sessions are queued for the lock."""

    waiters: int
    longest_at_least_s: float
    """The longest time for which one of them was seen waiting."""

    def sentence(self) -> str:
        waiters = count(self.waiters, "waiter")
        if self.longest_at_least_s < 1:
            return f"{waiters}."
        who = "" if self.waiters == 1 else "the first "
        return f"{waiters}, {who}waiting for {lower_bound(self.longest_at_least_s)}."


class WaitersNotRenewed(Evidence, frozen=True, tag="waiters-not-renewed"):
    """Some waiters are overdue for a keepalive, and none was seen to be kept alive."""

    for_s: float
    """A lower bound on the time since any of the overdue waiters was renewed."""
    waiters: int

    def sentence(self) -> str:
        verb = "has" if self.waiters == 1 else "have"
        who = count(self.waiters, "waiter")
        return f"{who} {verb} had no keepalive for {lower_bound(self.for_s)}."


class WaitersExpired(Evidence, frozen=True, tag="waiters-expired"):
    """Waiters dropped out of the queue during the scan, because their leases expired."""

    waiters: int

    def sentence(self) -> str:
        whose = "its lease was" if self.waiters == 1 else "their leases were"
        return f"{count(self.waiters, 'waiter')} expired in the queue: {whose} not kept alive."


class OnlyWaits(Evidence, frozen=True, tag="only-waits"):
    """The key is still waiting; it does not hold the lock."""

    at_least_s: float
    """How long it was seen waiting; 0 if it was seen only once."""

    def sentence(self) -> str:
        waited = f" for {lower_bound(self.at_least_s)}" if self.at_least_s > 0 else ""
        return f"The key has been waiting{waited}. Once it is first, it holds the lock forever."


class GaveUp(Evidence, frozen=True, tag="gave-up"):
    """Waiters joined the queue during the scan, and left without acquiring the lock."""

    attempts: int
    watched_s: float

    def sentence(self) -> str:
        return f"{count(self.attempts, 'waiter')} gave up in {duration(self.watched_s)}."


class GaveUpEarlier(Evidence, frozen=True, tag="gave-up-earlier"):
    """Old revisions show waiters that gave up behind this holder before the run began."""

    count: int
    """A lower bound: only a sample of revisions is read."""

    def sentence(self) -> str:
        return f"At least {count(self.count, 'waiter')} gave up behind this holder earlier."


class PossibleAbandonedKey(Evidence, frozen=True, tag="possible-phantom"):
    """
    The holder might be a key that a failed Lock call left behind.

    The call timed out long ago, but its write still reached etcd.
    """

    unclosed: int
    """The number of sessions that gave up on the lock and are still open."""
    gave_up_elsewhere: bool
    """The holder's own session was seen to give up on another lock."""

    def sentence(self) -> str:
        text = "The holder may be a key left behind by a Lock call that timed out."
        if self.unclosed:
            text += f" {count(self.unclosed, 'waiter')} gave up without closing the session."
        if self.gave_up_elsewhere:
            text += " The holder's own session gave up on another lock."
        return text


class Blocks(Evidence, frozen=True, tag="blocks"):
    """The total number of waiters that this hold blocks, directly or through other locks."""

    waiters: int
    locks: int
    """The number of other locks that are blocked because their holders wait for this one."""

    def sentence(self) -> str:
        text = f"It blocks {count(self.waiters, 'waiter')} in total"
        if not self.locks:
            return f"{text}."
        return f"{text}, including those of {count(self.locks, 'lock')} blocked behind it."


_ENDING_SENTENCES = {
    EndingDetail.DELETED: "A holder's key was deleted but its lease remained, as with Unlock.",
    EndingDetail.DELETED_WITH_OTHERS: (
        "A client deleted a holder's key in one write with keys of other sessions."
    ),
    EndingDetail.REVOKED: (
        "A holder's key was deleted with its lease before the TTL ran out, as with Close."
    ),
    EndingDetail.RELEASED: "A holder's key was deleted before its lease could expire.",
    EndingDetail.FORCE_RELEASED: "lockdoctor force-released a holder.",
    EndingDetail.EXPIRED: "A holder's lease most likely expired: its keepalive was overdue.",
    EndingDetail.UNKNOWN: "A holder's key was deleted; by Unlock, revoke or expiry is unknown.",
}


MIN_WAIT_AGE_S = 30.0
"""
How long a wait must last to count toward a deadlock. Healthy goroutines that share a session can
also appear to wait for each other, but only for much shorter times.
"""


class CycleEdge(Struct, frozen=True):
    """One edge of a deadlock cycle: `waiter` waits for a lock that the session `behind` holds."""

    waiter: LeaseId
    waits_for: bytes
    """The lock's name."""
    behind: LeaseId
    is_holder: bool = True
    """Always true, and kept because it is a field in JSON."""


class WaitCycle(Evidence, frozen=True, tag="wait-circle"):
    """Sessions that wait for each other. Unless they are shared, none of them can continue."""

    ring: tuple[CycleEdge, ...]
    """One short path around the cycle."""
    sessions: int
    """The total number of deadlocked sessions, which can exceed those in `ring`."""
    stood_s: float
    """How long the cycle was seen unchanged."""

    def sentence(self) -> str:
        text = "The session waits behind its own key"
        if len(self.ring) > 1:
            text = f"{count(self.sessions, 'session')} wait for each other in a cycle"
        return f"{text}, unchanged for {lower_bound(self.stood_s)}."


class SameCandidate(Evidence, frozen=True, tag="same-candidate"):
    """A waiter in an election has the same value as the leader. Values often name the candidate."""

    in_one_process: bool = False
    """One local process keeps both leases alive."""

    def sentence(self) -> str:
        if self.in_one_process:
            return (
                "The leader and a waiter with the same value are one process, which waits behind"
                " its own key."
            )
        return (
            "A waiter has the same value as the leader. If the value names the candidate, it waits"
            " behind its own key."
        )


class HolderWaits(Evidence, frozen=True, tag="holder-waits"):
    """The holder's session waits for another lock. The holder may be stuck behind that one."""

    lock: bytes
    is_attempt: bool = False
    """
    True if the session was seen queued behind that lock's current hold, but may have left since.
    """
    limit_s: float | None = None
    """The hold limit of the awaited lock; None if it has no limit, or is known to be over it."""

    @property
    def is_for_reader(self) -> bool:
        """Whether the wait is part of the hold itself: a go-etcd-lock writer's, for a reader."""
        return self.lock.startswith(READERS_PREFIX)

    @property
    def is_likely_cause(self) -> bool:
        """
        Whether the user should investigate the awaited lock first.

        This is False if the awaited lock is within its limit, and the holder may no longer be
        waiting for it. In that case, the awaited lock is probably just in use by a normal job.
        """
        return not self.is_attempt or self.limit_s is None

    def sentence(self) -> str:
        if self.is_for_reader:
            return f"The holder is itself waiting for {brief_name(self.lock)}."
        # Not "the holder": on a replica, the wait may be that of an unrelated request.
        waits = "has also queued" if self.is_attempt else "is also waiting"
        return f"Its session {waits} for {brief_name(self.lock)}."
