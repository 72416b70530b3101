"""The options of `serve`."""

from pathlib import Path
from typing import Any, ClassVar

from lockdoctor.commands.serve.public_url import parse_public_url
from lockdoctor.options.cluster import PositionalPrefixFlags
from lockdoctor.options.parsers import option, option_group, positive_int
from lockdoctor.options.run import LockFlags, LookupFlags


@option_group
class ServerFlags:
    """The server's address, access control and metrics limit."""

    heading: ClassVar[str] = "Server"
    listen: str = option(
        "--listen HOST:PORT", "Address to listen on (default 127.0.0.1:9817).", "127.0.0.1:9817"
    )
    public_url: list[Any] = option(
        "--public-url URL",
        "URL under which a reverse proxy serves the UI; repeatable.",
        [],
        parser=parse_public_url,
    )
    web_config: Path | None = option(
        "--web-config FILE", "TLS and basic auth, in Prometheus' web config format."
    )
    max_series: int = option(
        "--max-series N",
        "Limit on per-lock series in /metrics (default 100).",
        100,
        parser=positive_int,
    )
    hash_password: bool = option(
        "--hash-password", "Hash a password for --web-config and exit.", False
    )


@option_group
class AllClustersFlags:
    """Whether to scan every cluster in lockdoctor.toml."""

    heading: ClassVar[str] = PositionalPrefixFlags.heading
    all_clusters: bool = option(
        "--all-clusters", "Watch every [clusters.NAME] in lockdoctor.toml.", False
    )


@option_group
class ServeFlags(LockFlags, PositionalPrefixFlags, AllClustersFlags, ServerFlags, LookupFlags):
    """The options of `serve`."""
