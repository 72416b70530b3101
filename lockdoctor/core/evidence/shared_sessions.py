"""Evidence that a client uses one session for more than the current hold."""

from __future__ import annotations

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.formatting import brief_name


class LeaseReused(Evidence, frozen=True, tag="lease-reused"):
    """The holder's lease was also used for another key, or for an earlier hold of this key."""

    key: bytes
    is_same_key: bool
    create_revision: int | None = None
    """That key's; None if only its name was seen."""
    count: int = 1
    """A lower bound on the number of other keys that the lease has had."""

    def sentence(self) -> str:
        if self.is_same_key:
            return "The session is shared: it has used this lock before."
        return f"The session is shared: its lease also had {brief_name(self.key)}."


class SharingUnchecked(Evidence, frozen=True, tag="sharing-unchecked"):
    """The user gave --source, which might have shown a shared session, but lint did not finish."""

    def sentence(self) -> str:
        return "The session may be shared: a scan ran out of time to check that in the source."


Sharing = SharedSession | LeaseReused | SharingUnchecked
"""The evidence about a shared session that the history keeps for a hold."""
