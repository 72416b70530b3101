"""The commands `history runs`, `show`, `changes`, `prune`, `export` and `copy`."""

import typer

from lockdoctor.commands.history.options import CopyFlags, PruneFlags, SubjectFlags
from lockdoctor.options.formats import FormatFlags, ListFormatFlags
from lockdoctor.options.run import HistorySourceFlags
from lockdoctor.options.typer_adapter import ListingGroup, SectionedCommand, to_typer_callback
lazy from lockdoctor.commands.history import runner  # loads rich and sqlite3

EXAMPLES = """\b
Examples:
  lockdoctor history
  lockdoctor history show /my-lock/orders
  lockdoctor history show 32698f1c0a1b2c3d
  lockdoctor history export | jq 'select(.record == "finding")'
  lockdoctor history prune --older-than 7d
  lockdoctor history copy history.sqlite3 postgresql://lockdoctor@db/ops

\b
Exit status: 0 done, 2 usage error, 3 the history is unusable, or `show` found
nothing.
"""


def runs(format_flags: ListFormatFlags, history_flags: HistorySourceFlags) -> int:
    """List the stored runs, latest first."""
    return runner.list_runs(history_flags, format_flags)


def show(
    subject: SubjectFlags, format_flags: FormatFlags, history_flags: HistorySourceFlags
) -> int:
    """
    Show the stored holds, TTL samples and findings of a lock or lease.

    LOCK-OR-LEASE must match exactly. HELD is a lower bound: the time between
    the first and the last run that saw the hold.
    """
    return runner.show_stored(subject, history_flags, format_flags)


def changes(format_flags: FormatFlags, history_flags: HistorySourceFlags) -> int:
    """List leader changes, ended registrations and etcd outages."""
    return runner.list_changes(history_flags, format_flags)


def prune(limits: PruneFlags, format_flags: FormatFlags, history_flags: HistorySourceFlags) -> int:
    """
    Delete old runs and shrink the file.

    Checks also prune automatically: runs older than 30 days, and the oldest
    runs once the file exceeds 200 MB.
    """
    return runner.prune(limits, history_flags, format_flags)


def export(history_flags: HistorySourceFlags) -> int:
    """
    Export the history as JSON lines.

    The "record" field of each line is run, hold, lease or finding.
    """
    return runner.export(history_flags)


def copy(places: CopyFlags, format_flags: FormatFlags) -> int:
    """
    Copy a history to a new file or empty database, and verify it.

    Stop any checks that write to either one first. An interrupted copy resumes
    when run again. FROM is never modified.
    """
    return runner.copy(places, format_flags)


group = typer.Typer(cls=ListingGroup, rich_markup_mode=None, add_completion=False)


@group.callback(epilog=EXAMPLES)
def history() -> None:
    """
    Inspect, prune, export or copy the history of earlier runs.

    The default command is runs. Only prune modifies the history.
    """


for _command in (runs, show, changes, prune, export, copy):
    group.command(_command.__name__, cls=SectionedCommand)(to_typer_callback(_command))
