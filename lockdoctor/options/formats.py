"""The --format option that most commands share."""

import enum
from dataclasses import dataclass
from typing import ClassVar

from lockdoctor.options.parsers import RUN_HEADING, choices, option


class OutputFormat(enum.StrEnum):
    """The output formats of most commands. Only commands that print a list offer CSV."""

    TABLE = "table"
    JSON = "json"
    CSV = "csv"


@dataclass(frozen=True, kw_only=True)
class FormatFlags:
    """The --format option: table or JSON."""

    heading: ClassVar[str] = RUN_HEADING
    format: str = option(
        "-o --format table|json",
        "Output format (default: table).",
        OutputFormat.TABLE,
        **choices(OutputFormat.TABLE, OutputFormat.JSON),
    )


@dataclass(frozen=True, kw_only=True)
class ListFormatFlags(FormatFlags):
    """The --format option of commands that print a list: table, JSON or CSV."""

    format: str = option(
        "-o --format FORMAT",
        "table, json or csv (default: table).",
        OutputFormat.TABLE,
        **choices(*OutputFormat),
    )
