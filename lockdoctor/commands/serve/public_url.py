"""Parse --public-url, the URL under which a reverse proxy serves the web UI."""

import re
from collections.abc import Iterable
from urllib.parse import unquote, urlsplit

import typer
from msgspec import Struct

_HOST = re.compile(r"[\w.-]+|[0-9a-f:.]+")

EXAMPLE_PATH = "/etcd-locks"

BUILT_IN_ROUTES = ("/-/", "/api/", "/locks/", "/metrics/", "/static/")
"""The path prefixes of the built-in routes, which a --public-url must not use."""


class PublicUrl(Struct, frozen=True):
    """The host and the path of a --public-url."""

    host: str
    """The host name in lowercase."""
    path: str = ""
    """The decoded path without a trailing slash; empty if the UI is at the host's root."""


def parse_public_url(value: str | PublicUrl) -> PublicUrl:
    """Parse a --public-url value. The scheme and the path are optional."""
    if isinstance(value, PublicUrl):
        return value
    text = value.strip()
    try:
        parts = urlsplit(text if "://" in text else f"//{text}")
        host = parts.hostname or ""
    except ValueError:
        host, parts = "", urlsplit("")
    if not _HOST.fullmatch(host) or "@" in parts.netloc:
        raise typer.BadParameter(
            f"{value!r} is not a URL. Write it like https://ops.example.org{EXAMPLE_PATH}/"
        )
    path = re.sub(r"/+", "/", unquote(parts.path)).rstrip("/")
    # Such a path would be ambiguous, since a proxy may or may not strip it.
    if f"{path}/".startswith(BUILT_IN_ROUTES):
        raise typer.BadParameter(
            f"{path} clashes with a built-in route. Use another path, like https://{host}{EXAMPLE_PATH}/"
        )
    return PublicUrl(host.rstrip("."), path)


def strip_public_path(path: str, raw: bytes, urls: Iterable[PublicUrl]) -> tuple[str, bytes] | None:
    """
    Strip the longest matching --public-url path from a request path.

    Args:
        path: The request path, percent-decoded.
        raw: The request path as sent. It may contain encoded slashes.

    Returns:
        What remains of `path` and of `raw`, or None if no public URL matches.
    """
    matching = [url.path for url in urls if url.path and f"{path}/".startswith(f"{url.path}/")]
    if not matching:
        return None
    longest = max(matching, key=len)
    # Strip `raw` by segments, since percent-encoding makes its length differ from `path`.
    segment_count = longest.count("/") + 1
    rest = raw.split(b"/", segment_count)[segment_count:]
    return path[len(longest) :], b"/" + rest[0] if rest else b""
