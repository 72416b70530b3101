"""The `watch` command."""

from lockdoctor.commands.watch.options import WatchCommandFlags
lazy from lockdoctor.commands.watch.runner import run_watch  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor watch /my-lock/
  lockdoctor watch /jobs/ --max-hold 10m   # no job takes longer
  lockdoctor watch /my-lock/ >> events.log
  lockdoctor watch /my-lock/ -o json | jq 'select(.event == "expired")'

\b
Keys: arrows select a lock, Enter opens it, / filters, r shows the command
that releases it, ? lists all keys, q quits.

\b
Exit status: 0 after q, whatever was found, 2 usage error, 3 scan failed,
130 interrupted.
"""


def watch(flags: WatchCommandFlags) -> int:
    """
    Show a live table of locks, with events as they happen.

    In a pipe or with -o json, prints one line per event instead. Never writes
    to etcd.

    Without a prefix here or in lockdoctor.toml, watch reads all keys.
    """
    return run_watch(flags)
