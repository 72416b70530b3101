"""The result of one write to etcd: done, refused by its guard, or unknown."""

from __future__ import annotations

import enum

from msgspec import Struct


class WriteOutcome(enum.Enum):
    """The outcome of one write."""

    DONE = "done"
    UNMET = "unmet"
    """Its guard no longer holds; no write was done."""
    NO_LEASE = "no-lease"
    """Its lease does not exist; no write was done."""
    ERROR = "error"
    """etcd answered with an error: the write was done or not, and will not be done later."""
    FULL = "full"
    """As ERROR: etcd's database is full. etcd notices that before a write, or after it."""
    UNCLEAR = "unclear"
    """There is no answer, or no usable one: the write was done or not, or might still be done."""

    @property
    def must_be_read(self) -> bool:
        """Return whether only a reading of etcd shows if the write was done."""
        return self in {WriteOutcome.ERROR, WriteOutcome.FULL, WriteOutcome.UNCLEAR}


class WriteResult(Struct, frozen=True, kw_only=True):
    """One write, with the moments around it."""

    effect: WriteOutcome
    asked_at: float
    answered_at: float
    why: str = ""
    """The message of etcd or of the connection where only a reading shows the effect."""
