"""What earlier runs reported to a destination, so that no notification is sent twice."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeAlias

from msgspec import Struct


class StoredNotification(Struct, frozen=True, kw_only=True):
    """
    A finding that is being reported to a destination, stored so that it is not sent twice.

    All times are Unix timestamps.
    """

    subject: str
    """A digest of what the finding is about."""
    lock_name: bytes | None
    """None for a finding that is not about one lock."""
    text: str
    """A short description of the finding, for the notification that it is resolved."""
    severity: int
    """The last severity that was sent, or is about to be."""
    since_at: float
    """When a run first had the finding."""
    sent_at: float | None
    """When the last notification about it was sent; None before the first."""
    claimed_until: float
    """Until this time, only the run that stored this row may send it; 0 if it is unclaimed."""


UpdateNotifications: TypeAlias = Callable[
    [tuple[StoredNotification, ...]], Iterable[StoredNotification]
]
"""Takes the stored notifications of one destination and cluster, and returns their replacement."""
