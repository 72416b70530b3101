"""The --format option that most commands share."""

import enum
from typing import ClassVar

from lockdoctor.options.parsers import RUN_HEADING, choices, option, option_group


class OutputFormat(enum.StrEnum):
    """The output formats of most commands. Only commands that print a list offer CSV."""

    TABLE = "table"
    JSON = "json"
    CSV = "csv"


@option_group
class FormatFlags:
    """The --format option: table or JSON."""

    heading: ClassVar[str] = RUN_HEADING
    format: str = option(
        "-o --format table|json",
        "Output format (default: table).",
        OutputFormat.TABLE,
        **choices(OutputFormat.TABLE, OutputFormat.JSON),
    )


@option_group
class ListFormatFlags(FormatFlags):
    """The --format option of commands that print a list: table, JSON or CSV."""

    format: str = option(
        "-o --format FORMAT",
        "table, json or csv (default: table).",
        OutputFormat.TABLE,
        **choices(*OutputFormat),
    )
