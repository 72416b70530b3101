"""The `init` command."""

from lockdoctor.commands.init.options import InitFlags
from lockdoctor.options.cluster import LimitFlags
lazy from lockdoctor.commands.init.runner import run_init  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor init /locks/              # after a week of checks
  lockdoctor init /locks/export/       # after a warning about a job
  lockdoctor init /locks/export/ --max-hold 90m --write
  lockdoctor init /locks/ --write --config /etc/lockdoctor/lockdoctor.toml

\b
Exit status: 0 done, 2 bad usage, 3 scan or write failed, 130 interrupted.
"""

BRIEF = {LimitFlags.heading: "for the scan and the cron line; see `lockdoctor help limits`"}


def init(flags: InitFlags) -> int:
    """
    Record leaders and hold limits in lockdoctor.toml, and print a cron line.

    Scans once, and asks whether the long holds in the history were jobs, a
    leader or leaks. Locks with only brief holds get a limit without a question.
    For a leak, or a lock that was force-released in the last week, it asks when
    to warn about the next one.
    A new file also gets the connection, the history and the prefixes. Without a
    terminal it prints the TOML and changes nothing. The default prefixes are
    those in lockdoctor.toml, or else all keys. For one lock, --max-hold or --kind
    with --write is the answer.
    """
    return run_init(flags)
