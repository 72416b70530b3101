"""Flags for sampling, output, history and journal, and the full option sets of scan and list."""

from pathlib import Path
from typing import Any, ClassVar

from lockdoctor.core.locks.leases import MAX_LOOKUPS_PER_S
from lockdoctor.files.history_location import parse_history_location
from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, PositionalPrefixFlags
from lockdoctor.options.formats import FormatFlags, ListFormatFlags
from lockdoctor.options.parsers import RUN_HEADING, duration, option, option_group, positive_int
from lockdoctor.options.sources import (
    SOURCES_HEADING,
    ProcessFlags,
)

DEFAULT_WINDOW_S = 60.0

SOURCES_BRIEF = {
    SOURCES_HEADING: "--local, --pid PID, --pprof [NAME=]URL, --pprof-file, --source, --pcap,"
    " --etcd-log, --metrics, --no-metrics; see `lockdoctor help processes`"
}
"""The one-line summary of the process flags in the help of scan and show."""


@option_group
class SamplingFlags(FormatFlags):
    """How long to sample leases, and whether to show progress meanwhile."""

    window: float | None = option(
        "--window TIME", "How long to sample TTLs; 0 for once (default up to 60s).", parser=duration
    )
    quiet: bool = option("-q --quiet", "Hide the live view.", False)

    @property
    def window_s(self) -> float:
        """The longest time to sample: --window, or the default."""
        return DEFAULT_WINDOW_S if self.window is None else self.window


@option_group
class RunFlags(SamplingFlags):
    """The sampling window, and a timeout for the whole run."""

    timeout_s: float | None = option(
        "--timeout TIME", "Timeout for the whole run (default window + 2m).", parser=duration
    )


@option_group
class TableFlags:
    """Which rows the table lists."""

    heading: ClassVar[str] = RUN_HEADING
    shows_all: bool = option("--all", "List every lock and finding, without folding.", False)
    leases: bool = option("--leases", "List leases, keyless ones included.", False)


@option_group
class DetailFlags:
    """How much evidence a report shows, and its HTML copy."""

    heading: ClassVar[str] = RUN_HEADING
    details: bool = option("--details", "Add the evidence and the TTL samples.", False)
    html: Path | None = option("--html FILE", "Also write the report as an HTML page.")


@option_group
class LookupFlags:
    """Which leases to sample, and how fast."""

    heading: ClassVar[str] = RUN_HEADING
    max_rate: int = option(
        "--max-rate N",
        f"Maximum lease requests per second (default {MAX_LOOKUPS_PER_S}).",
        MAX_LOOKUPS_PER_S,
        parser=positive_int,
    )
    no_sessions: bool = option("--no-sessions", "Skip keyless leases (leaked sessions).", False)


@option_group
class HistoryFlags:
    """The history file, and whether to use it."""

    heading: ClassVar[str] = RUN_HEADING
    history: Any = option(
        "--history FILE",
        "History of earlier runs. [LOCKDOCTOR_HISTORY]",
        parser=parse_history_location,
    )
    no_history: bool = option("--no-history", "Do not read or write the history.", False)


@option_group
class HistorySourceFlags:
    """The --history option of commands that work on the history itself."""

    heading: ClassVar[str] = RUN_HEADING
    history: Any = option(
        "--history FILE",
        "History: a file, or postgresql://... (default lockdoctor/history.sqlite3 in the XDG state"
        " directory, ~/.local/state). [LOCKDOCTOR_HISTORY]",
        parser=parse_history_location,
    )


@option_group
class JournalFlags:
    """The journal of writes to etcd."""

    heading: ClassVar[str] = RUN_HEADING
    journal: Path | None = option(
        "--journal FILE", "Journal of writes to etcd. [LOCKDOCTOR_JOURNAL]"
    )


@option_group
class SetupFlags(HistoryFlags, LimitFlags, ConnectionFlags):
    """
    The flags of every command that scans, from which `scan/prepare` sets up its run.

    A subclass repeats a base class only to list its own options before that one in the help.
    """


@option_group
class LockFlags(PositionalPrefixFlags, LookupFlags, SetupFlags):
    """The flags of every command that scans prefixes."""


@option_group
class ListFlags(LockFlags, PositionalPrefixFlags, ListFormatFlags, TableFlags, LookupFlags):
    """The options of `list`."""


@option_group
class ScanFlags(
    LockFlags,
    PositionalPrefixFlags,
    ListFormatFlags,
    RunFlags,
    TableFlags,
    DetailFlags,
    LookupFlags,
    ProcessFlags,
):
    """The options of `scan`."""
