"""The options of `init`."""

from typing import ClassVar

from lockdoctor.options.cluster import PositionalPrefixFlags
from lockdoctor.options.parsers import RUN_HEADING, duration, option, option_group
from lockdoctor.options.run import LockFlags, LookupFlags
from lockdoctor.options.sources import MetricsFlags


@option_group
class WriteFlags:
    """Whether to change the config file, and how long to sample first."""

    heading: ClassVar[str] = RUN_HEADING
    write: bool = option("--write", "Change the config file without confirmation.", False)
    window: float | None = option(
        "--window TIME", "How long to sample TTLs; 0 for once (default up to 60s).", parser=duration
    )


@option_group
class InitFlags(LockFlags, PositionalPrefixFlags, WriteFlags, LookupFlags, MetricsFlags):
    """The options of `init`."""
