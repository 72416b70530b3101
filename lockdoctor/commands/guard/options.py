"""The options of `guard`."""

from pathlib import Path
from typing import ClassVar

from lockdoctor.options.cluster import ConnectionFlags, PrefixFlags
from lockdoctor.options.parsers import argument, option, option_group
from lockdoctor.options.run import SamplingFlags
from lockdoctor.options.sources import CodeFlags


@option_group
class GuardFlags(PrefixFlags, SamplingFlags, CodeFlags, ConnectionFlags):
    """The command to run, and what counts as a leftover."""

    heading: ClassVar[str] = "What to guard"
    command: list[str] = argument("-- COMMAND", "Command to run, with its arguments.", [])
    start_etcd: bool = option(
        "--start-etcd",
        "Start a throwaway etcd and pass its address in ETCD_ENDPOINTS.",
        False,
    )
    fail_on_expiry: bool = option(
        "--fail-on-expiry/--no-fail-on-expiry",
        "Fail on locks that expire (default: yes).",
        True,
    )
    baseline: Path | None = option("--baseline FILE", "Accept the leftovers listed in FILE.")
    write_baseline: bool = option(
        "--write-baseline", "Save this run's leftovers to the --baseline file.", False
    )
    require_writes: bool = option(
        "--require-writes", "Exit 3 if the command wrote no keys (cached tests).", False
    )
    junit: Path | None = option("--junit FILE", "Also write a JUnit report.")
