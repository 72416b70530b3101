"""Evidence on deadlocks, and on a holder that waits for another lock."""

from __future__ import annotations

from msgspec import Struct

from lockdoctor.evidence import Evidence
from lockdoctor.locks.leases import LeaseId, hex_id
from lockdoctor.wording import at_least, brief, count


class CycleEdge(Struct, frozen=True):
    """
    One session of a cycle, and the session that it waits for.

    That is the next session of the cycle, or another session of the same client.
    """

    waiter: LeaseId
    waits_for: bytes
    """The lock's name."""
    behind: LeaseId
    is_holder: bool
    """False where the other session does not hold the lock yet, but gets it before the waiter."""


class WaitCycle(Evidence, frozen=True, tag="wait-circle"):
    """Sessions that wait for one another: each needs another to continue first."""

    ring: tuple[CycleEdge, ...]
    """A short way around."""
    sessions: int
    """The number of all sessions in the cycle."""
    stood_s: float
    """How long it was seen unchanged, in seconds; 0 where it was seen once only."""

    def sentence(self) -> str:
        text = "The session waits behind a key of its own"
        if len(self.ring) > 1:
            text = f"{count(self.sessions, 'session')} wait for each other in a cycle"
        if self.stood_s > 0:
            text += f", unchanged for at least {at_least(self.stood_s)}."
        else:
            text += ". Read only once, so the cycle might not last."
        if all(wait.is_holder for wait in self.ring):
            return text
        return (
            f"{text} Some are only ahead of another session in a queue. The holder of that lock is"
            " not part of the cycle, so a release by that holder does not end it."
        )

    def clause(self) -> str:
        if len(self.ring) == 1:
            return "it waits behind a key of its own"
        return f"{count(self.sessions, 'session')} wait for each other"


class SameCandidate(Evidence, frozen=True, tag="same-candidate"):
    """A waiter of an election has the leader's value, which often names the candidate."""

    def sentence(self) -> str:
        return (
            "A waiter has the same value as the leader. If the value names the candidate, it waits"
            " behind its own key."
        )

    def clause(self) -> str:
        return "a waiter has the leader's value"


class CheapestBreak(Evidence, frozen=True, tag="least-harm"):
    """The one session whose end breaks the cycle with the least damage."""

    lease: LeaseId
    keys: int
    """The number of keys deleted with it, as far as they were read."""
    waiters: int
    """The number of waiters for the locks that it holds."""

    def sentence(self) -> str:
        waiters = count(self.waiters, "waiter") + (" waits" if self.waiters == 1 else " wait")
        return (
            f"Revoking lease {hex_id(self.lease)} ends this deadlock with the least damage"
            f" ({count(self.keys, 'key')} deleted; {waiters} for its locks)."
        )


class NoSingleBreak(Evidence, frozen=True, tag="no-single-way-out"):
    """No single session breaks the cycle: more than one has to end."""

    def sentence(self) -> str:
        return "Revoking one lease does not end this deadlock. More than one session has to end."


class HolderWaits(Evidence, frozen=True, tag="holder-waits"):
    """The holder's session waits for another lock, so it might not release this one."""

    lock: bytes

    def sentence(self) -> str:
        return (
            f"The holder's session itself waits for {brief(self.lock)}. This might be why it does"
            " not release."
        )
