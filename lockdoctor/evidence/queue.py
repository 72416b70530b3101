"""Evidence on a lock's queue: hand-overs, waiters, attempts that gave up."""

from __future__ import annotations

import enum

from lockdoctor.evidence import Evidence
from lockdoctor.wording import at_least, count, duration, moment, time, times


class NoHandOver(Evidence, frozen=True, tag="no-hand-over"):
    """The lock did not change hands while it was watched."""

    watched_s: float

    def sentence(self) -> str:
        return "Not released since it was first read."

    def clause(self) -> str:
        return "not released"


class HandedOver(Evidence, frozen=True, tag="handed-over"):
    """The lock was released, or changed hands, while it was watched."""

    releases: int
    watched_s: float

    def sentence(self) -> str:
        return (
            f"The lock changed hands or became free {times(self.releases)} in"
            f" {duration(self.watched_s)}."
        )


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


class HoldEnded(Evidence, frozen=True, tag="hold-ended"):
    """How holds of the lock ended while it was watched."""

    how: EndOfHold

    def sentence(self) -> str:
        return _ENDS[self.how]


class HoldExpired(Evidence, frozen=True, tag="hold-expired"):
    """The lease of a holder that a client had renewed ended when its TTL was over."""

    seen_at: float
    """When the end was seen: POSIX seconds."""
    unrenewed_for_s: float
    """The minimum time without a renewal at the last reading, in seconds."""
    granted_s: int
    is_certain: bool
    """The last reading showed that the TTL was over."""

    def sentence(self) -> str:
        when, ttl = time(self.seen_at), duration(self.granted_s)
        text = f"The holder's lease ended when its TTL of {ttl}, as last read, was over: at {when}."
        if self.is_certain:
            return f"{text} It expired."
        unrenewed = at_least(self.unrenewed_for_s)
        return f"{text} When last read, it was not renewed for {unrenewed}: it most likely expired."

    def clause(self) -> str:
        return f"its lease ended with its TTL at {time(self.seen_at)}"


class LossSeenBefore(Evidence, frozen=True, tag="loss-seen-before"):
    """An earlier run saw that the lock was lost."""

    run_at: float
    """When that run saw the key deleted: POSIX seconds."""
    ago_s: float

    def sentence(self) -> str:
        return (
            f"An earlier run saw that the holder's lease most likely expired, at"
            f" {moment(self.run_at)}, {duration(self.ago_s)} ago. Its client had renewed it before."
        )

    def clause(self) -> str:
        return f"lost at {moment(self.run_at)}"


class Waiters(Evidence, frozen=True, tag="waiting"):
    """Others wait for the lock."""

    waiters: int
    longest_at_least_s: float
    """How long the longest waiter was seen to wait, in seconds."""

    def sentence(self) -> str:
        text = f"{count(self.waiters, 'waiter')} {'waits' if self.waiters == 1 else 'wait'}"
        if self.longest_at_least_s <= 0:
            return f"{text} for this lock."
        who = "" if self.waiters == 1 else " the longest"
        return f"{text} for this lock,{who} for at least {at_least(self.longest_at_least_s)}."

    def clause(self) -> str:
        text = count(self.waiters, "waiter")
        if self.longest_at_least_s <= 0:
            return text
        who = "" if self.waiters == 1 else "the longest "
        return f"{text}, {who}for at least {at_least(self.longest_at_least_s)}"


class WaitersNotRenewed(Evidence, frozen=True, tag="waiters-not-renewed"):
    """No waiter's lease was renewed when its client should have renewed it."""

    for_s: float
    """The minimum time without a renewal of any of them, in seconds."""

    def sentence(self) -> str:
        return (
            f"No waiter's lease was renewed for at least {at_least(self.for_s)}: the waiters have"
            " ended, or their clients do not renew."
        )

    def clause(self) -> str:
        return "no waiter is renewed"


class OnlyWaits(Evidence, frozen=True, tag="only-waits"):
    """The key waits: it does not own the lock."""

    at_least_s: float
    """How long it was seen to wait, in seconds; 0 where it was seen once."""

    def sentence(self) -> str:
        waited = f", for at least {at_least(self.at_least_s)}" if self.at_least_s > 0 else ""
        return (
            f"The key waits in the queue{waited}. When its turn comes, it keeps the lock forever."
        )

    def clause(self) -> str:
        return "only waits so far"


class GaveUp(Evidence, frozen=True, tag="gave-up"):
    """Attempts on the lock came, waited, and left without it."""

    attempts: int
    watched_s: float

    def sentence(self) -> str:
        attempts = count(self.attempts, "attempt")
        return f"{attempts} on this lock gave up in {duration(self.watched_s)}."

    def clause(self) -> str:
        return f"{count(self.attempts, 'attempt')} gave up"


class PossibleAbandonedKey(Evidence, frozen=True, tag="possible-phantom"):
    """
    The holder might be an abandoned key.

    Its attempt gave up long ago, but its key reached etcd nevertheless.
    """

    unclosed: int
    """The number of sessions that live on, of attempts that were seen to give up on the lock."""
    gave_up_elsewhere: bool
    """The holder's own session was seen to give up on another lock."""

    def sentence(self) -> str:
        text = "Possible, not proven: the holder is an abandoned key."
        if self.unclosed:
            attempts = count(self.unclosed, "attempt")
            text += f" {attempts} on this lock gave up and left their sessions open."
        if self.gave_up_elsewhere:
            text += " The holder's own session gave up on another lock."
        return f"{text} No client would release the key."


class Blocks(Evidence, frozen=True, tag="blocks"):
    """The waiters blocked in all, in this queue and in those of the locks behind it."""

    waiters: int
    locks: int
    """The number of locks blocked behind it, because their holders wait."""

    def sentence(self) -> str:
        text = f"This lock blocks {count(self.waiters, 'waiter')} in total."
        if not self.locks:
            return text
        if self.locks == 1:
            return f"{text} 1 other lock is blocked behind it, because its holder waits."
        return (
            f"{text} {self.locks:,} other locks are blocked behind it, because their holders wait."
        )


# Words the evidence on a queue: hand-overs, waiters, attempts.


_ENDS = {
    EndOfHold.DELETED: (
        "A holder's key was deleted and its lease still existed: its client released the lock, or"
        " another client deleted the key."
    ),
    EndOfHold.DELETED_WITH_OTHERS: (
        "A holder's key was deleted in one write with keys of other sessions: a client deleted"
        " them. No lease ends like this."
    ),
    EndOfHold.REVOKED: (
        "A holder's lease ended before its TTL was over: most likely its client or another user"
        " revoked it."
    ),
    EndOfHold.EXPIRED: (
        "A holder's lease ended when its TTL, as last read, was over, and its client was overdue:"
        " it most likely expired."
    ),
    EndOfHold.UNKNOWN: (
        "A holder's key was deleted. lockdoctor cannot tell whether it was released, or deleted by"
        " another client, or whether its lease expired or was revoked."
    ),
}
