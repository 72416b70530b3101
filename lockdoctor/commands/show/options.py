"""The options of `show`."""

from pathlib import Path
from typing import ClassVar

from lockdoctor.options.parsers import RUN_HEADING, argument, option, option_group
from lockdoctor.options.run import DetailFlags, SamplingFlags, SetupFlags
from lockdoctor.options.sources import ProcessFlags


@option_group
class ShowFlags(SamplingFlags, DetailFlags, SetupFlags, ProcessFlags):
    """The options of `show`."""

    heading: ClassVar[str] = RUN_HEADING
    subject: str = argument(
        "KEY-OR-LEASE",
        "A lock name, a key, or a lease ID or its last digits.",
        rich_help_panel="Arguments",
    )
    explain_kind: bool = option(
        "--explain-kind", "Explain which lock recipe matches the key, and why.", False
    )
    svg: Path | None = option("--svg FILE", "Also write the screen as an SVG image.")
