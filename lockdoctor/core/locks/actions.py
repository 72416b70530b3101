"""The remediation actions that lockdoctor can take, and their possible outcomes."""

import enum

from msgspec import Struct


class Action(enum.Enum):
    """A remediation action, as recorded in a journal entry."""

    REVOKE = "revoke"
    """Delete the approved lock keys, then revoke the lease along with its remaining keys."""
    RELEASE = "release"
    """Delete the lock key, but leave its session's lease alive."""
    QUARANTINE = "quarantine"
    """Move the key to a short-lived lease that lockdoctor grants."""
    UNDO = "undo"
    """Move a quarantined key back to its original lease."""
    RESTORE = "restore"
    """Recreate the keys that an earlier action deleted."""


class Result(enum.Enum):
    """The result of a whole action, which may consist of several writes."""

    DONE = "done"
    PARTLY = "partly"
    """Partly done. The journal entry's outcome lists the keys that were deleted."""
    ALREADY_GONE = "already-gone"
    """Another client got there first: no key or lease was left to act on."""
    REFUSED = "refused"
    """The target changed after the plan was made, so nothing was written."""
    FAILED = "failed"
    """The action failed, and a later read proved that nothing was written."""
    UNKNOWN = "unknown"
    """No outcome was recorded, or no read could establish whether the write was applied."""

    @property
    def may_have_written(self) -> bool:
        """Return whether the action changed etcd, or may have."""
        return self in {Result.DONE, Result.PARTLY, Result.UNKNOWN}


class WriteOutcome(enum.Enum):
    """What etcd's response to a single write says about whether it was applied."""

    DONE = "done"
    UNMET = "unmet"
    """Not applied: the transaction's guard failed."""
    NO_LEASE = "no-lease"
    """Not applied: the lease does not exist."""
    ERROR = "error"
    """etcd returned an error. The write may have been applied, but will not be applied later."""
    FULL = "full"
    """The database is full. etcd can report that before or after it applies the write."""
    UNCLEAR = "unclear"
    """No usable response. The write may have been applied, or may still be applied later."""

    @property
    def needs_verification(self) -> bool:
        """Return whether only reading the keys back can show if the write was applied."""
        return self in {WriteOutcome.ERROR, WriteOutcome.FULL, WriteOutcome.UNCLEAR}


class WriteResult(Struct, frozen=True, kw_only=True):
    """The outcome of one write, with the times at which it started and finished."""

    outcome: WriteOutcome
    asked_at: float
    answered_at: float
    error_message: str = ""
    """The error message from etcd or the connection, if the outcome must be verified by a read."""
