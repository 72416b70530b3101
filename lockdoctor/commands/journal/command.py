"""The commands `journal list`, `journal show` and `journal restore`."""

import typer

from lockdoctor.commands.journal.options import EntryFlags, ListFlags, RestoreCommandFlags
from lockdoctor.options.formats import FormatFlags, ListFormatFlags
from lockdoctor.options.run import JournalFlags
from lockdoctor.options.typer_adapter import ListingGroup, SectionedCommand, to_typer_callback
lazy from lockdoctor.commands.journal import query as journal_query  # loads rich
lazy from lockdoctor.commands.journal import restore as restoration  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor journal
  lockdoctor journal list --format json | jq '.entries[] | .result'
  lockdoctor journal show 5f0c
  lockdoctor journal restore 5f0c --dry-run
  lockdoctor journal restore 5f0c --only /app/config --yes

\b
Exit status: 0 done or planned; 1 a key was not restored; 2 usage;
3 etcd or the journal failed; 130 interrupted.
"""


def list_entries(flags: ListFlags, format_flags: ListFormatFlags, journal: JournalFlags) -> int:
    """List lockdoctor's writes to etcd, newest first."""
    return journal_query.list_entries(flags, format_flags, journal)


def show(entry: EntryFlags, format_flags: FormatFlags, journal: JournalFlags) -> int:
    """
    Show one entry: who acted and why, the keys, and the outcome.

    Keys and values are shown as they were right before the action.
    """
    return journal_query.show_entry(entry, format_flags, journal)


def restore(flags: RestoreCommandFlags) -> int:
    """
    Restore the keys that an entry deleted, unless they exist again.

    Prints a plan and asks first. A key gets its old value back, but not its
    old lease. A lock's key joins the end of the queue.
    """
    return restoration.restore_entry(flags)


group = typer.Typer(cls=ListingGroup, rich_markup_mode=None, add_completion=False)


@group.callback(epilog=EXAMPLES)
def journal() -> None:
    """
    List lockdoctor's writes to etcd, and restore deleted keys.

    The default command is list. Only restore writes to etcd, and it asks first.
    """


group.command("list", cls=SectionedCommand)(to_typer_callback(list_entries))
group.command("show", cls=SectionedCommand)(to_typer_callback(show))
group.command("restore", cls=SectionedCommand)(to_typer_callback(restore))
