"""The command `serve`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import unquote, urlsplit

import typer
from msgspec import Struct

from lockdoctor.errors import ConfigError, install_extra
from lockdoctor.runtime.options.flags import ConnectionFlags, LimitFlags, PositionalPrefixFlags
from lockdoctor.runtime.options.run import HistoryFlags, LockFlags, LookupFlags
from lockdoctor.runtime.options.types import count, option

# The addresses at which a reverse proxy serves the pages.


_HOST = re.compile(r"[\w.-]+|[0-9a-f:.]+")

EXAMPLE = "/etcd-locks"

OWN = ("/-/", "/api/", "/locks/", "/metrics/", "/static/")
"""How the paths of the server itself begin."""


class PublicUrl(Struct, frozen=True):
    """What matters of a public address: the name, and the path below it."""

    host: str
    """In lower case."""
    path: str = ""
    """Decoded, without a slash at its end; empty for a whole host."""


def parse_public_url(given: str | PublicUrl) -> PublicUrl:
    """Return the address in a URL, or in a host's name with or without a path."""
    if isinstance(given, PublicUrl):
        return given
    text = given.strip()
    try:
        parts = urlsplit(text if "://" in text else f"//{text}")
        host = parts.hostname or ""
    except ValueError:
        host, parts = "", urlsplit("")
    if not _HOST.fullmatch(host) or "@" in parts.netloc:
        raise typer.BadParameter(
            f"{given!r} is not a URL. Write it like https://ops.example.org{EXAMPLE}/"
        )
    path = re.sub(r"/+", "/", unquote(parts.path)).rstrip("/")
    if f"{path}/".startswith(OWN):  # a proxy can remove its path: then the two are the same
        raise typer.BadParameter(
            f"{path} is a path of the server itself. Use another, like https://{host}{EXAMPLE}/"
        )
    return PublicUrl(host.rstrip("."), path)


def without_path(path: str, raw: bytes, urls: Iterable[PublicUrl]) -> tuple[str, bytes] | None:
    """
    Return the rest of a path below that of a public address; None if it has none.

    Args:
        path: As the server has decoded it.
        raw: As the client has sent it; the names in it can have encoded slashes.
    """
    above = [url.path for url in urls if url.path and f"{path}/".startswith(f"{url.path}/")]
    if not above:
        return None
    longest = max(above, key=len)
    rest = raw.split(b"/", longest.count("/") + 1)[longest.count("/") + 1 :]
    return path[len(longest) :], b"/" + rest[0] if rest else b""


@dataclass(frozen=True, kw_only=True)
class ServerFlags:
    """The server's address, and who may read it."""

    heading: ClassVar[str] = "Server"
    listen: str = option(
        "--listen HOST:PORT", "Address of the server (default 127.0.0.1:9817).", "127.0.0.1:9817"
    )
    public_url: list[Any] = option(
        "--public-url URL",
        "Address at which a proxy serves the pages; repeatable.",
        [],
        parser=parse_public_url,
    )
    web_config: Path | None = option(
        "--web-config FILE", "TLS and passwords, in the form of Prometheus exporters."
    )
    max_series: int = option(
        "--max-series N",
        "Maximum findings with a series of their own in /metrics (default 100).",
        100,
        parser=count,
    )
    hash_password: bool = option(
        "--hash-password", "Print a password's hash for this file, and exit.", False
    )


@dataclass(frozen=True, kw_only=True)
class AllClustersFlags:
    """Whether to watch every cluster of lockdoctor.toml."""

    heading: ClassVar[str] = PositionalPrefixFlags.heading
    all_clusters: bool = option(
        "--all-clusters", "In every cluster of lockdoctor.toml ([clusters.NAME]).", False
    )


@dataclass(frozen=True, kw_only=True)
class ServeFlags(
    LockFlags,
    PositionalPrefixFlags,
    AllClustersFlags,
    ServerFlags,
    LookupFlags,
    HistoryFlags,
    LimitFlags,
    ConnectionFlags,
):
    """The options of `serve`."""


EXAMPLES = """\b
Examples:
  lockdoctor serve /my-lock/
  lockdoctor serve --all-clusters --listen 10.0.0.5:9817 --web-config web.yml

\b
Exit status: 2 bad usage, 3 an internal error, 130 ended by a signal.
"""


def serve(flags: ServeFlags) -> int:
    """
    Watch locks without end, and serve pages, metrics and JSON over HTTP.

    / is a page for people, /metrics is for Prometheus, /api/v1/report is the
    report of `scan -o json`. docs/serve.md describes every address. serve reads
    lockdoctor.toml again when it changes. It never writes to etcd.
    It needs the extra `serve`: in a checkout, pipx install --force '.[serve]'.
    """
    try:
        from lockdoctor.serve.run import run_serve  # noqa: PLC0415  # needs the extra
    except ImportError as error:
        raise ConfigError(
            f"`lockdoctor serve` needs the extra `serve` ({error}). {install_extra('serve')}"
        ) from error
    return run_serve(flags)
