"""The options of `check`."""

import enum
from pathlib import Path
from typing import ClassVar

from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, PositionalPrefixFlags
from lockdoctor.options.parsers import (
    RUN_HEADING,
    choices,
    duration,
    option,
    option_group,
    positive_int,
)
from lockdoctor.options.run import HistoryFlags, JournalFlags, LockFlags, LookupFlags
from lockdoctor.options.sources import AddressFlags, MetricsFlags


class CheckFormat(enum.StrEnum):
    """The formats that `check` can write."""

    NAGIOS = "nagios"
    JSON = "json"
    PROMETHEUS = "prometheus"
    TABLE = "table"


@option_group
class ClustersFlags:
    """Whether to check every cluster of lockdoctor.toml."""

    heading: ClassVar[str] = PositionalPrefixFlags.heading
    all_clusters: bool = option(
        "--all-clusters", "Check every [clusters.NAME] in lockdoctor.toml.", False
    )
    parallel: int = option(
        "--parallel N", "Check this many clusters at a time (default 8).", 8, parser=positive_int
    )


@option_group
class StatusFlags:
    """The thresholds that affect the status, and the check's timeout."""

    heading: ClassVar[str] = "Thresholds, in addition to the verdicts"
    warning: list[str] = option(
        "-w --warning METRIC=RANGE", "Warn if METRIC is outside RANGE; repeatable.", []
    )
    critical: list[str] = option(
        "-c --critical METRIC=RANGE", "Likewise for CRITICAL; repeatable.", []
    )
    first_run_unknown: bool = option(
        "--first-run-unknown", "Exit UNKNOWN if there is no earlier run.", False
    )
    timeout_s: float = option(
        "--timeout TIME",
        "Time limit, excluding --treat (default 30s).",
        30.0,
        parser=duration,
        rich_help_panel=RUN_HEADING,
    )


@option_group
class ReportFlags:
    """The formats and destinations of the result, including notifications."""

    heading: ClassVar[str] = "Output"
    format: str = option(
        "-o --format FORMAT",
        "nagios, json, prometheus or table (default nagios).",
        CheckFormat.NAGIOS,
        **choices(*CheckFormat),
    )
    output: list[str] = option("--output FORMAT=FILE", "Also write FORMAT to FILE; repeatable.", [])
    textfile: Path | None = option(
        "--textfile FILE", "Same as --output prometheus=FILE, for node_exporter."
    )
    label: list[str] = option(
        "--label NAME=VALUE", "Add a label to every Prometheus metric; repeatable.", []
    )
    ping_url: str | None = option(
        "--ping-url URL", "Ping a service like healthchecks.io at start and end."
    )
    changes: bool = option(
        "--changes", "Print only what appeared, escalated or resolved; for cron.", False
    )
    quiet: bool = option("-q --quiet", "Print nothing if the status is OK.", False)
    notify: list[str] = option(
        "--notify URL",
        "Notify when a finding appears, escalates or resolves; repeatable. [LOCKDOCTOR_NOTIFY]",
        [],
    )
    notify_unknown: bool = option(
        "--notify-unknown", "Also notify when a cluster cannot be scanned.", False
    )
    notify_test: bool = option("--notify-test", "Send a test notification and exit.", False)


@option_group
class TreatFlags:
    """Whether to free leaked locks."""

    heading: ClassVar[str] = RUN_HEADING
    treat: bool = option("--treat", "Release leaked locks where lockdoctor.toml allows it.", False)


@option_group
class CheckFlags(
    LockFlags,
    PositionalPrefixFlags,
    ClustersFlags,
    StatusFlags,
    TreatFlags,
    ReportFlags,
    LookupFlags,
    HistoryFlags,
    JournalFlags,
    LimitFlags,
    MetricsFlags,
    AddressFlags,
    ConnectionFlags,
):
    """The options of `check`."""
