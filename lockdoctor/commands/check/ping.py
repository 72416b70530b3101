"""Report a check's start and end to a monitoring service like healthchecks.io."""

import threading
import time
from urllib.parse import SplitResult, urlsplit, urlunsplit

from lockdoctor.errors import ProcessReadError
from lockdoctor.runtime.http_client import Request

TIMED_OUT = "timed out"

TIMEOUT_S = 5.0
"""The timeout of one ping, including the DNS lookup."""

IGNORED_PINGS = {
    b"OK (not found)": "the service has no such check. Fix --ping-url",
    b"OK (rate limited)": "it exceeded the service's rate limit",
}
"""Responses with which healthchecks.io ignores a ping despite HTTP 200, and their meanings."""


class Ping:
    """
    Sends the start and end pings of one check in background threads. A failed ping never raises.

    The check waits no longer than the timeout for each ping. The URL is a secret, because anyone
    who has it can report the check as successful: it is never shown, and redirects are not
    followed. Proxy settings in the environment are honored.
    """

    def __init__(self, url: str, timeout_s: float = TIMEOUT_S) -> None:
        """
        Validate and store the ping URL.

        Raises:
            ValueError: It is not an http or https URL with a host. The message does not quote it.
        """
        self._url = _parse_ping_url(url)
        self._timeout_s = timeout_s
        self._start_thread: threading.Thread | None = None

    def start(self) -> None:
        """Send the start ping, without waiting for a response."""
        self._start_thread = self._send_in_background("start", "", [])

    def end(self, status: int, text: str) -> str | None:
        """
        Send a status, where 0 means success, and the check's status line.

        Returns:
            An error message that names only the host, or None on success.
        """
        if self._start_thread is not None:
            # Wait for the start ping, or it might arrive after this one.
            self._start_thread.join(self._timeout_s)
        failures: list[str] = []
        thread = self._send_in_background(str(status), text, failures)
        thread.join(self._timeout_s)
        why = TIMED_OUT if thread.is_alive() else next(iter(failures), None)
        return why and f"the ping to {self._url.hostname} failed: {why}"

    def _send_in_background(self, suffix: str, text: str, failures: list[str]) -> threading.Thread:
        """Send a ping in a daemon thread, because a DNS lookup cannot be given a timeout."""
        thread = threading.Thread(target=self._send, args=(suffix, text, failures), daemon=True)
        thread.start()
        return thread

    def _send(self, suffix: str, text: str, failures: list[str]) -> None:
        """Send `text` to the ping URL plus `/suffix`, and append any error to `failures`."""
        request = Request(
            url=urlunsplit(self._url._replace(path=f"{self._url.path.rstrip('/')}/{suffix}")),
            until=time.monotonic() + self._timeout_s,
            data=text.encode(),
            use_proxy=True,
        )
        try:
            body = request.fetch_start(max(map(len, IGNORED_PINGS)))
        except ProcessReadError as error:
            failures.append(str(error))
        else:
            if why := IGNORED_PINGS.get(body.strip()):
                failures.append(why)


def _parse_ping_url(url: str) -> SplitResult:
    """Split a ping URL. Raise ValueError unless it is plain http(s) without credentials."""
    try:
        parts = urlsplit(url)
        is_http_url = parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0
    except ValueError:
        is_http_url = False
    is_plain = url.isascii() and url.isprintable() and " " not in url
    if not is_http_url or not is_plain or parts.username is not None:
        raise ValueError("must look like https://hc-ping.com/..., without user or password")
    return parts
