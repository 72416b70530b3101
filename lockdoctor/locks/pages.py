"""PageReading: one answer of an HTTP page that reports the progress of a holder."""

from __future__ import annotations

from msgspec import Struct


class PageReading(Struct, frozen=True, kw_only=True):
    """One answer; it contains no secret of the URL."""

    url: str
    """The URL as it may be shown: without user, password and query."""
    page: str
    """A digest of the URL with its query."""
    content: str
    """A digest of the body; empty where the page reports an error."""
    error_status: int | None
    """The HTTP status by which the page reports an error."""
    asked_at: float
    answered_at: float
