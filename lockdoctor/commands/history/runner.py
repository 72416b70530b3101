"""Run the `history` subcommands: runs, show, changes, prune, export and copy."""

import os
from functools import partial

from lockdoctor.commands.history.json_output import (
    write_changes,
    write_json_lines,
    write_runs,
    write_stored,
)
from lockdoctor.commands.history.options import CopyFlags, PruneFlags, SubjectFlags
from lockdoctor.commands.history.render import (
    render_runs,
    render_stored,
    render_stored_changes,
    write_runs_csv,
)
from lockdoctor.commands.history.times import choose_times
from lockdoctor.core.formatting import count, format_bytes, printable
from lockdoctor.core.locks.leases import try_parse_lease_id
from lockdoctor.errors import ConfigError, NotFoundError
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.history.copying import copy_history
from lockdoctor.history.database.paths import resolve_place
from lockdoctor.history.location import resolve_history_place
from lockdoctor.history.reader import HistoryReader, open_reader
from lockdoctor.history.retention import DEFAULT_KEEP_S, DEFAULT_MAX_BYTES, PruneResult, prune_file
from lockdoctor.history.sqlite_store import LOCK_WAIT_S
from lockdoctor.options.formats import FormatFlags, ListFormatFlags, OutputFormat
from lockdoctor.options.run import HistorySourceFlags
from lockdoctor.output.json.values import write_versioned
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_output, write_result
lazy from lockdoctor.history.postgres_retention import prune_database  # optional extra

_OUTPUT_NAME = "the history"
"""What to call the output in an error about writing it."""


def list_runs(history_flags: HistorySourceFlags, format_flags: ListFormatFlags) -> ExitStatus:
    with _open_reader(history_flags) as reader:
        runs = reader.runs()
    if format_flags.format == OutputFormat.CSV:
        write_output(_OUTPUT_NAME, partial(write_runs_csv, runs))
    else:
        parts = render_runs(runs, choose_times())
        write_result(format_flags.format, _OUTPUT_NAME, partial(write_runs, runs), parts)
    return ExitStatus.NOTHING_FOUND


def show_stored(
    subject: SubjectFlags, history_flags: HistorySourceFlags, format_flags: FormatFlags
) -> ExitStatus:
    name = os.fsencode(subject.subject)  # the exact bytes of the command line
    with _open_reader(history_flags) as reader:
        stored = reader.find_records(name, try_parse_lease_id(subject.subject))
    if not (stored.holds or stored.leases or stored.findings):
        raise NotFoundError(
            f"{printable(name)} is not in the history. `lockdoctor history runs` lists what was"
            " scanned."
        )
    parts = render_stored(name, stored, choose_times())
    write_result(format_flags.format, _OUTPUT_NAME, partial(write_stored, name, stored), parts)
    return ExitStatus.NOTHING_FOUND


def list_changes(history_flags: HistorySourceFlags, format_flags: FormatFlags) -> ExitStatus:
    """Print each cluster's leader changes, ended registrations and disruptions."""
    with _open_reader(history_flags) as reader:
        changes = reader.changes(SystemClock().now())
    write_result(
        format_flags.format,
        _OUTPUT_NAME,
        partial(write_changes, changes),
        render_stored_changes(changes),
    )
    return ExitStatus.NOTHING_FOUND


def prune(
    limits: PruneFlags, history_flags: HistorySourceFlags, format_flags: FormatFlags
) -> ExitStatus:
    pruned = _prune_history(limits, resolve_history_place(history_flags.history, os.environ))
    if format_flags.format == OutputFormat.JSON:
        runs = {"deleted": pruned.deleted_runs, "runs": pruned.remaining_runs}
        sizes = {"bytes_before": pruned.bytes_before, "bytes_after": pruned.bytes_after}
        write_output(_OUTPUT_NAME, partial(write_versioned, runs | sizes))
        return ExitStatus.NOTHING_FOUND
    deleted = count(pruned.deleted_runs, "run") if pruned.deleted_runs else "nothing"
    before, after = format_bytes(pruned.bytes_before), format_bytes(pruned.bytes_after)
    size_text = after if before == after else f"{after}, was {before}"
    text = f"Deleted {deleted}; {count(pruned.remaining_runs, 'run')} left ({size_text}).\n"
    write_output(_OUTPUT_NAME, lambda out: out.write(text))
    return ExitStatus.NOTHING_FOUND


def _prune_history(limits: PruneFlags, place: HistoryLocation) -> PruneResult:
    """Prune a history file or database to the given limits, or to the defaults."""
    keep_s = DEFAULT_KEEP_S if limits.older_than_s is None else limits.older_than_s
    if isinstance(place, DatabaseAddress):
        if limits.max_size is not None:
            raise ConfigError("--max-size only applies to a history file. Use --older-than.")
        return prune_database(place, keep_s, LOCK_WAIT_S)
    max_bytes = DEFAULT_MAX_BYTES if limits.max_size is None else limits.max_size
    clock_anchor = SystemClock().read_anchor()
    return prune_file(place, clock_anchor, keep_s=keep_s, max_bytes=max_bytes, wait_s=LOCK_WAIT_S)


def export(history_flags: HistorySourceFlags) -> ExitStatus:
    """Stream the whole history to stdout as JSON Lines."""
    with _open_reader(history_flags) as reader:
        write_output(_OUTPUT_NAME, partial(write_json_lines, reader.export()))
    return ExitStatus.NOTHING_FOUND


def copy(places: CopyFlags, format_flags: FormatFlags) -> ExitStatus:
    source, target = (resolve_place(place, os.environ) for place in (places.source, places.target))
    copied = copy_history(source, target)
    if format_flags.format == OutputFormat.JSON:
        write_output(_OUTPUT_NAME, partial(write_versioned, copied._asdict()))
        return ExitStatus.NOTHING_FOUND
    resumed = ", resuming an interrupted copy" if copied.was_begun else ""
    amount = f"{count(copied.runs, 'run')} ({count(copied.rows, 'row')})"
    text = f"Copied {amount} to {target} and verified them{resumed}.\n"
    write_output(_OUTPUT_NAME, lambda out: out.write(text))
    return ExitStatus.NOTHING_FOUND


def _open_reader(history_flags: HistorySourceFlags) -> HistoryReader:
    return open_reader(
        resolve_history_place(history_flags.history, os.environ), SystemClock().read_anchor()
    )
