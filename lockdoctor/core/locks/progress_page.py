"""A sample of the web page on which a lock's holder reports its progress."""

from msgspec import Struct


class PageSample(Struct, frozen=True, kw_only=True):
    """One response from a holder's progress URL. It contains none of the URL's secrets."""

    url: str
    """The URL in a form that is safe to display: without user, password or query."""
    url_digest: str
    """A digest of the URL including its query, which identifies the web page across runs."""
    content_digest: str
    """A digest of the response body. Empty if the page reported an error."""
    error_status: int | None
    """The HTTP status, if the page reported an error."""
    asked_at: float
    answered_at: float
