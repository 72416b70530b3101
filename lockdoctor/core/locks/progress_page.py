"""The samples of the web page or the keys on which a lock's holder reports its progress."""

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


class Progress(Struct, frozen=True):
    """What a progress page or prefix shows, and since when this process has seen it unchanged."""

    content: str
    """The page's digest, or the revision of the latest write."""
    since_at: float
    has_changed: bool = False
    """Whether the process saw other content before. If so, the history's time is out of date."""
