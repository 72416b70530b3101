"""The options of `history`."""

import re
from typing import Any

import typer

from lockdoctor.files.history_location import parse_history_location
from lockdoctor.options.parsers import argument, duration, option, option_group

_UNITS = {"B": 1, "kB": 10**3, "MB": 10**6, "GB": 10**9}
_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*([kMG]?B)", re.ASCII | re.IGNORECASE)


def parse_size(text: str) -> int:
    """Parse a size such as 50MB or 1.5 GB into bytes."""
    match = _SIZE.fullmatch(text)
    if not match:
        raise typer.BadParameter(f"{text!r} is not a size; write 500kB, 50MB or 1.5GB")
    number, unit = match.groups()
    by_unit = {name.lower(): factor for name, factor in _UNITS.items()}
    return int(float(number) * by_unit[unit.lower()])


@option_group
class CopyFlags:
    """The source and the target of a copy."""

    source: Any = argument(
        "FROM", "A history file or a postgresql:// URL.", parser=parse_history_location
    )
    target: Any = argument("TO", "A new file or an empty database.", parser=parse_history_location)


@option_group
class SubjectFlags:
    """The lock or lease to show."""

    subject: str = argument("LOCK-OR-LEASE", "A lock name, a key, or a lease ID in hex.")


@option_group
class PruneFlags:
    """The age and size limits of `history prune`."""

    older_than_s: float | None = option(
        "--older-than TIME", "Delete runs older than this (default 30d).", parser=duration
    )
    max_size: int | None = option(
        "--max-size SIZE",
        "Delete the oldest runs until the file fits (default 200MB).",
        parser=parse_size,
    )
