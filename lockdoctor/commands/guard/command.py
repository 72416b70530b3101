"""The `guard` command."""

from lockdoctor.commands.guard.options import GuardFlags
lazy from lockdoctor.commands.guard.runner import run_guard  # loads grpc

EXAMPLES = """\b
Examples:
  lockdoctor guard --start-etcd -- go test -count=1 ./...
  lockdoctor guard --prefix /my-lock/ -- pytest
  lockdoctor guard --start-etcd --junit guard.xml -- pytest
  lockdoctor guard --start-etcd --baseline known --write-baseline -- pytest

\b
Exit status: the command's own if it failed (128 + N for signal N). Otherwise
0 no leftovers, 1 leftovers, 2 bad usage, 3 could not check, 130 interrupted.
"""


def guard(flags: GuardFlags) -> int:
    """
    Run a test suite, and fail if it leaves locks or sessions behind.

    Compares the keys under the prefixes before and after the command, then samples
    each leftover for a third of its TTL to see whether it is still kept alive.
    A lock that expires without a release while the command runs also counts.
    Processes that the command left running are not stopped. The report goes to
    stderr; with -o json it goes to stdout, and the command's output to stderr.
    See docs/guides/guard.md for CI examples.
    """
    return run_guard(flags)
