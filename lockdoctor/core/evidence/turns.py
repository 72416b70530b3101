"""Evidence that a hold is stuck, whatever its name is and whether or not it is kept alive."""

from __future__ import annotations

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import at_most, duration


class BriefTurns(Evidence, frozen=True, tag="brief-turns"):
    """A watch timed holds of this lock, or of its peers, and each was released within seconds."""

    holds: int
    median_s: float
    is_own: bool
    """They are the holds of this lock or its family, rather than those of its peers."""

    def sentence(self) -> str:
        subject = "It is usually" if self.is_own else "Similar locks are"
        return f"{subject} held for {duration(max(self.median_s, 0.1))}."


class SlowExpiry(Evidence, frozen=True, tag="slow-expiry"):
    """The lease is not seen kept alive, but its TTL alone keeps the lock held for long."""

    remaining_s: float
    """An upper bound on the remaining TTL at the last sample."""
    ends_at: float
    """The latest time at which it expires unless it is renewed, in POSIX seconds."""

    def clause(self) -> str:
        # No keepalive may have been due yet, so this does not claim that none will come.
        return f"expires in {at_most(self.remaining_s)} unless renewed"

    def sentence(self) -> str:
        return f"It {self.clause()}. A restart may not free it sooner."
