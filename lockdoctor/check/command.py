"""The command `check`."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from lockdoctor.runtime.options.flags import (
    AddressFlags,
    ConnectionFlags,
    LimitFlags,
    PositionalPrefixFlags,
)
from lockdoctor.runtime.options.run import HistoryFlags, JournalFlags, LockFlags, LookupFlags
from lockdoctor.runtime.options.types import RUN, choices, count, duration, option


class CheckFormat(str, enum.Enum):
    """The formats that `check` can write."""

    NAGIOS = "nagios"
    JSON = "json"
    PROMETHEUS = "prometheus"
    TABLE = "table"


@dataclass(frozen=True, kw_only=True)
class ClustersFlags:
    """Whether to check every cluster of lockdoctor.toml."""

    heading: ClassVar[str] = PositionalPrefixFlags.heading
    all_clusters: bool = option(
        "--all-clusters", "In every cluster of lockdoctor.toml ([clusters.NAME]).", False
    )
    parallel: int = option(
        "--parallel N", "Maximum clusters at a time (default 8).", 8, parser=count
    )


@dataclass(frozen=True, kw_only=True)
class StatusFlags:
    """The limits for the status, and the time limit of the check."""

    heading: ClassVar[str] = "Thresholds, in addition to the verdicts"
    warning: list[str] = option(
        "-w --warning METRIC=RANGE", "WARNING outside RANGE (waiters=5); repeatable.", []
    )
    critical: list[str] = option(
        "-c --critical METRIC=RANGE", "CRITICAL outside RANGE; repeatable.", []
    )
    first_run_unknown: bool = option(
        "--first-run-unknown", "UNKNOWN, not OK, without an earlier run.", False
    )
    timeout_s: float = option(
        "--timeout TIME",
        "Maximum time for the check, not --treat (default 30s).",
        30.0,
        parser=duration,
        rich_help_panel=RUN,
    )


@dataclass(frozen=True, kw_only=True)
class ReportFlags:
    """The formats and destinations of the result."""

    heading: ClassVar[str] = "Output"
    format: str = option(
        "-o --format FORMAT",
        "nagios, json, prometheus or table (default nagios).",
        CheckFormat.NAGIOS,
        **choices(*CheckFormat),
    )
    output: list[str] = option("--output FORMAT=FILE", "Another format, to a file; repeatable.", [])
    textfile: Path | None = option(
        "--textfile FILE", "Same as --output prometheus=FILE, for node_exporter."
    )
    label: list[str] = option(
        "--label NAME=VALUE", "Add a label to every metric of prometheus; repeatable.", []
    )
    ping_url: str | None = option(
        "--ping-url URL", "Ping a service like healthchecks.io at start and end.", secret=True
    )
    quiet: bool = option("-q --quiet", "Print no output if the status is OK.", False)


@dataclass(frozen=True, kw_only=True)
class NotifyFlags:
    """Who is informed of changes."""

    heading: ClassVar[str] = ReportFlags.heading
    notify: list[str] = option(
        "--notify URL",
        "Send new, worse and ended findings; repeatable. [LOCKDOCTOR_NOTIFY]",
        [],
        secret=True,
    )
    notify_unknown: bool = option(
        "--notify-unknown", "Also send that a cluster could not be examined.", False
    )
    notify_test: bool = option("--notify-test", "Only send a test message to each URL.", False)


@dataclass(frozen=True, kw_only=True)
class TreatFlags:
    """Whether leaked locks are freed."""

    heading: ClassVar[str] = RUN
    treat: bool = option("--treat", "Free leaked locks as lockdoctor.toml allows.", False)


@dataclass(frozen=True, kw_only=True)
class CheckFlags(
    LockFlags,
    PositionalPrefixFlags,
    ClustersFlags,
    StatusFlags,
    TreatFlags,
    ReportFlags,
    NotifyFlags,
    LookupFlags,
    HistoryFlags,
    JournalFlags,
    LimitFlags,
    AddressFlags,
    ConnectionFlags,
):
    """The options of `check`."""


EXAMPLES = """\b
Examples:
  lockdoctor check /my-lock/
  lockdoctor check /jobs/ --max-hold 10m -w waiters=5 -c waiters=50
  lockdoctor check --quiet --textfile /var/lib/node_exporter/lockdoctor.prom

\b
RANGE, as in monitoring plugins: 10 (alarm above 10 or below 0), 10: (below
10), ~:10 (above 10), 10:20 (outside), @10:20 (inside).
METRIC: locks, held, waiters, leaked, findings, accepted, treated, sessions,
oldest_hold (seconds, or like 1h), lookups, seconds, leases.

\b
Exit status: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN (could not examine, bad
usage too), 130 interrupted.
"""

BRIEF = {
    LimitFlags.heading: "see `lockdoctor help limits`\n"
    "  --kind, --max-hold, --critical-hold, --max-wait, --max-ttl, --max-idle-session",
    "Other sources": "--pcap, --etcd-log; see `lockdoctor help processes`",
}


def check(flags: CheckFlags) -> int:
    """
    Check the locks below a prefix, for cron and for monitoring systems.

    Takes one reading, within seconds, and joins it to those of earlier runs.
    Only a hold longer than --max-hold is proven leaked, from the second run on.
    Without a limit, holds of 5 min or more are mentioned.
    check writes to etcd only with --treat.
    """
    if flags.notify_test:
        from lockdoctor.check.notify import send_tests  # noqa: PLC0415  # as below

        return send_tests(flags)
    from lockdoctor.check.run import check_clusters, run_check  # noqa: PLC0415  # loads grpc

    return check_clusters(flags) if flags.all_clusters else run_check(flags)
