"""What earlier runs reported to one destination, so that no message is sent twice."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeAlias

from msgspec import Struct


class StoredNotice(Struct, frozen=True, kw_only=True):
    """A finding that is reported to a destination; its times are POSIX seconds."""

    subject: str
    """A digest of what the finding is about."""
    lock_name: bytes | None
    """None for a finding that is not about one lock."""
    text: str
    """The finding in a few words, for the message that it has ended."""
    severity: int
    """The last one that was sent, or is to be sent."""
    since_at: float
    """When a run first had the finding."""
    sent_at: float | None
    """When the last message about it was sent; None before the first one."""
    claimed_until: float
    """Until then, the run that stored this sends its message; 0 where no run does."""


UpdateNotices: TypeAlias = Callable[[tuple[StoredNotice, ...]], Iterable[StoredNotice]]
"""Takes the notices of one destination and cluster, and returns those to store instead."""
