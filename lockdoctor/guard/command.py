"""The command `guard`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from lockdoctor.runtime.options.flags import CodeFlags, ConnectionFlags, PrefixFlags
from lockdoctor.runtime.options.run import WatchFlags
from lockdoctor.runtime.options.types import argument, option


@dataclass(frozen=True, kw_only=True)
class GuardFlags(PrefixFlags, WatchFlags, CodeFlags, ConnectionFlags):
    """The command to run, and what counts as a leftover."""

    heading: ClassVar[str] = "What to guard"
    command: list[str] = argument("-- COMMAND", "The command with its arguments.", [])
    start_etcd: bool = option(
        "--start-etcd",
        "Run an empty etcd for the command; its address is in ETCD_ENDPOINTS.",
        False,
    )
    baseline: Path | None = option("--baseline FILE", "Leftovers that are known and accepted.")
    write_baseline: bool = option(
        "--write-baseline", "Write what is left now to the file of --baseline.", False
    )
    require_writes: bool = option(
        "--require-writes", "Exit with 3 if the command wrote no key: cached results.", False
    )
    junit: Path | None = option("--junit FILE", "Also write a JUnit report.")


EXAMPLES = """\b
Examples:
  lockdoctor guard --prefix /my-lock/ -- go test -count=1 ./...
  lockdoctor guard --start-etcd -- pytest
  lockdoctor guard --start-etcd --junit guard.xml -- make test
  lockdoctor guard --start-etcd --baseline known --write-baseline -- pytest

\b
Exit status: that of the command if it failed (128 + N for signal N). Else:
0 nothing left behind, 1 leftovers, 2 bad usage, 3 could not examine,
130 interrupted.
"""


def guard(flags: GuardFlags) -> int:
    """
    Run a test suite, and fail if it leaves locks or sessions behind.

    Compares the keys below the prefixes before and after the command. What is
    left is watched for a third of its TTL, which shows whether a client still
    renews it. guard does not end what the command left running. Its report is on
    standard error; with -o json it is on standard output, and the command's
    output on standard error. docs/guard.md has examples for CI.
    """
    from lockdoctor.guard.run import run_guard  # noqa: PLC0415  # loads grpc

    return run_guard(flags)
