"""The options of `journal`."""

import math
from typing import ClassVar

import typer

from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import (
    RUN_HEADING,
    argument,
    duration,
    option,
    option_group,
    positive_int,
)
from lockdoctor.options.run import JournalFlags

MAX_TTL_S = 9_000_000_000
"""
The longest TTL that etcd grants.

Source: MaxLeaseTTL in etcd's server/lease/lessor.go.
"""


def _parse_ttl(value: str) -> int:
    """Parse the value of --ttl, rounding up to whole seconds, which is etcd's resolution."""
    seconds = duration(value)
    if not 1 <= seconds <= MAX_TTL_S:
        raise typer.BadParameter(f"{value!r} is not a valid TTL; etcd accepts 1s to 9000000000s")
    return math.ceil(seconds)


@option_group
class ListFlags:
    """The flags of `journal list`."""

    heading: ClassVar[str] = RUN_HEADING
    limit: int = option(
        "--limit N", "Show the last N entries (default 20).", 20, parser=positive_int
    )


@option_group
class EntryFlags:
    """The argument that names the entry for `journal show` and `journal restore`."""

    entry: str = argument("ENTRY", "Entry ID, or a unique prefix of it.")


@option_group
class RestoreFlags:
    """The flags of `journal restore`."""

    heading: ClassVar[str] = "What to restore"
    only: list[str] = option("--only KEY", "Restore only this key; repeatable.", [])
    ttl_s: int | None = option(
        "--ttl TIME",
        "Attach the keys to a new lease that expires after TIME (default: no lease).",
        parser=_parse_ttl,
    )
    yes: bool = option("-y --yes", "Restore without asking.", False)
    dry_run: bool = option("--dry-run", "Print the plan and change nothing.", False)


@option_group
class RestoreCommandFlags(EntryFlags, RestoreFlags, FormatFlags, JournalFlags, ConnectionFlags):
    """The options of `journal restore`."""
