"""The command `show`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from lockdoctor.runtime.options.flags import AddressFlags, ConnectionFlags, LimitFlags
from lockdoctor.runtime.options.run import HistoryFlags, WatchFlags
from lockdoctor.runtime.options.types import RUN, argument, option


@dataclass(frozen=True, kw_only=True)
class ShowFlags(WatchFlags, HistoryFlags, LimitFlags, AddressFlags, ConnectionFlags):
    """The options of `show`."""

    heading: ClassVar[str] = RUN
    subject: str = argument(
        "KEY-OR-LEASE",
        "Name of a lock, a key, or a lease as etcdctl prints it.",
        rich_help_panel="Arguments",
    )
    explain_kind: bool = option(
        "--explain-kind", "Show which recipe takes the key, and why the others do not.", False
    )
    svg: Path | None = option("--svg FILE", "Also write the page as SVG.")
    html: Path | None = option("--html FILE", "Also write an HTML page, for a ticket.")


EXAMPLES = """\b
Examples:
  lockdoctor show /my-lock/orders
  lockdoctor show 32698f1c0a1b2c3d --html orders.html
  lockdoctor show /my-lock/orders --window 5m --svg orders.svg
  lockdoctor show /my-lock/orders/7587869c --explain-kind

\b
Exit status: 0 nothing wrong with it, 1 findings, 2 bad usage,
3 not there, or could not be examined, 130 interrupted.
"""


def show(flags: ShowFlags) -> int:
    """
    Show everything known about one lock or lease.

    The holder and the waiters, since when, and how each lease is kept alive;
    the TTL over time, in this run and in earlier runs; what the clients wrote
    about themselves; the other keys on the lease; the verdicts, and what to
    do. show never writes to etcd.
    """
    from lockdoctor.commands.show_run import run_show  # noqa: PLC0415  # loads grpc and rich

    return run_show(flags)
