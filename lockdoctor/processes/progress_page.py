"""Fetches the `progress_url` page on which a lock's holder reports its progress."""

import hashlib
import time

from lockdoctor.core.interfaces import Clock
from lockdoctor.core.locks.progress_page import PageSample
from lockdoctor.errors import ProcessReadError
from lockdoctor.runtime.http_client import http_get, parse_address

PAGE_TIMEOUT_S = 5.0

MAX_PAGE_BYTES = 1 << 20

SERVER_ERRORS = range(500, 600)

GATEWAY_ERRORS = (502, 504)
"""These statuses come from a proxy that could not reach the page, not from the page itself."""


async def read_progress_page(url: str, clock: Clock) -> PageSample:
    """
    Fetch a holder's progress page once, without a proxy, and return a hash of its content.

    A 5xx response from the application itself is a valid sample, with `error_status` set.

    Raises:
        ProcessReadError: There was no response from the application. The message has the URL.
    """
    address = parse_address(url, "progress_url")
    asked_at, content, status = clock.now(), "", None
    try:
        until = time.monotonic() + PAGE_TIMEOUT_S
        content = _digest(await http_get(address, None, until=until, max_bytes=MAX_PAGE_BYTES))
    except ProcessReadError as error:
        status = error.http_status
        if status not in SERVER_ERRORS or status in GATEWAY_ERRORS:
            raise ProcessReadError(f"{address.display_url}: {error}") from None
    return PageSample(
        url=address.display_url,
        url_digest=_digest(address.url.encode()),
        content_digest=content,
        error_status=status,
        asked_at=asked_at,
        answered_at=clock.now(),
    )


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
