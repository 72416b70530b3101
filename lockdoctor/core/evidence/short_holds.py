"""Evidence that a hold is stuck, regardless of the key's name and of keepalives."""

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import at_most, duration


class ShortHolds(Evidence, frozen=True, tag="brief-turns"):
    """This lock, or similar keys, had short holds: a watch saw each one released within seconds."""

    holds: int
    median_s: float
    is_own: bool
    """True if the holds are of this lock or its family, False if they are of similar keys."""
    has_other_locks: bool = False
    """Whether any hold is of another lock. Even in one family, that may be another job."""

    @property
    def text(self) -> str:
        """The usual length: 0.4s."""
        return duration(max(self.median_s, 0.1))

    def sentence(self) -> str:
        subject = "Similar locks are" if self.has_other_locks else "It is usually"
        return f"{subject} held for {self.text}."


class SlowExpiry(Evidence, frozen=True, tag="slow-expiry"):
    """No keepalive was seen, but the lease's TTL is so long that the lock will not expire soon."""

    remaining_s: float
    """An upper bound on the remaining TTL at the last sample."""
    ends_at: float
    """The latest time at which the lease expires unless it is renewed, in POSIX seconds."""

    def clause(self) -> str:
        # Say "unless renewed", because the client's first keepalive may simply not be due yet.
        return f"expires in {at_most(self.remaining_s)} unless renewed"

    def sentence(self) -> str:
        return f"It {self.clause()}. A restart may not free it sooner."
