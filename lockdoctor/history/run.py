"""Runs the commands of `history`: opens the file, reads it, writes the answer."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from typing import TextIO

from lockdoctor.errors import ConfigError, NotFoundError
from lockdoctor.files.paths import DatabaseAddress, HistoryPlace
from lockdoctor.history import csv
from lockdoctor.history.copying import copy_history
from lockdoctor.history.database.paths import named_place
from lockdoctor.history.documents import (
    write_changes,
    write_lines,
    write_numbers,
    write_pruned,
    write_runs,
    write_stored,
)
from lockdoctor.history.options import CopyFlags, PruneFlags, SubjectFlags
from lockdoctor.history.pages import changes_parts, runs_parts, stored_parts
from lockdoctor.history.pruning import KEEP_S, MAX_BYTES, Pruned, prune_whole
from lockdoctor.history.reader import HistoryReader, open_reader
from lockdoctor.history.settings import chosen_place
from lockdoctor.history.store import WAIT_S
from lockdoctor.locks.leases import lease_id_of
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.options.format import FormatFlags, ListFormatFlags, OutputFormat
from lockdoctor.runtime.options.run import StoredFlags
from lockdoctor.runtime.terminal import write_output, write_result
from lockdoctor.wording import count, printable, size

WHAT = "what is stored"
"""The name of the output in an error."""


def list_runs(file: StoredFlags, form: ListFormatFlags) -> ExitStatus:
    """Write the stored runs."""
    with _reader(file) as reader:
        runs = reader.runs()
    if form.format == OutputFormat.CSV:
        _print(lambda out: csv.write_runs_csv(runs, out))
    else:
        page = runs_parts(runs, SystemClock().now())
        write_result(form.format, WHAT, partial(write_runs, runs), page)
    return ExitStatus.NOTHING_FOUND


def show_stored(subject: SubjectFlags, file: StoredFlags, form: FormatFlags) -> ExitStatus:
    """Write the stored facts on one lock or lease."""
    name = os.fsencode(subject.subject)  # the exact bytes of the command line
    with _reader(file) as reader:
        stored = reader.about(name, lease_id_of(subject.subject))
    if not (stored.holds or stored.leases or stored.findings):
        raise NotFoundError(
            f"No run has stored {printable(name)}. For the runs: `lockdoctor history runs`"
        )
    page = stored_parts(name, stored, SystemClock().now())
    write_result(form.format, WHAT, partial(write_stored, name, stored), page)
    return ExitStatus.NOTHING_FOUND


def list_changes(file: StoredFlags, form: FormatFlags) -> ExitStatus:
    """Write what changed among the leaders and registrations of each cluster."""
    with _reader(file) as reader:
        found = reader.changes(SystemClock().now())
    write_result(form.format, WHAT, partial(write_changes, found), changes_parts(found))
    return ExitStatus.NOTHING_FOUND


def prune(limits: PruneFlags, file: StoredFlags, form: FormatFlags) -> ExitStatus:
    """Delete old runs, and print their number."""
    pruned = _pruned(limits, chosen_place(file.history, os.environ))
    if form.format == OutputFormat.JSON:
        sizes = pruned.bytes_before, pruned.bytes_after
        _print(lambda out: write_pruned(pruned.forgotten, pruned.left, sizes, out))
        return ExitStatus.NOTHING_FOUND
    forgotten = count(pruned.forgotten, "run") if pruned.forgotten else "nothing"
    before, after = size(pruned.bytes_before), size(pruned.bytes_after)
    takes = after if before == after else f"{after}, before it was {before}"
    _print(
        lambda out: out.write(
            f"Forgot {forgotten}; {count(pruned.left, 'run')} stored in {takes}\n"
        )
    )
    return ExitStatus.NOTHING_FOUND


def _pruned(limits: PruneFlags, place: HistoryPlace) -> Pruned:
    keep_s = KEEP_S if limits.older_than_s is None else limits.older_than_s
    if isinstance(place, DatabaseAddress):
        from lockdoctor.history.postgres.pruning import prune_all  # noqa: PLC0415  # an extra

        if limits.max_size is not None:
            raise ConfigError("--max-size is for a history file. Use --older-than alone.")
        return prune_all(place, keep_s)
    max_bytes = MAX_BYTES if limits.max_size is None else limits.max_size
    mark = SystemClock().mark()
    return prune_whole(place, mark, keep_s=keep_s, max_bytes=max_bytes, wait_s=WAIT_S)


def export(file: StoredFlags) -> ExitStatus:
    """Write everything that is stored, while it is read."""
    with _reader(file) as reader:
        _print(lambda out: write_lines(reader.export(), out))
    return ExitStatus.NOTHING_FOUND


def copy(places: CopyFlags, form: FormatFlags) -> ExitStatus:
    """Copy a history, and print what the copy has."""
    source, target = (named_place(place, os.environ) for place in (places.source, places.target))
    copied = copy_history(source, target)
    if form.format == OutputFormat.JSON:
        _print(lambda out: write_numbers(copied._asdict(), out))
        return ExitStatus.NOTHING_FOUND
    again = "; an interrupted copy had a part of them" if copied.was_begun else ""
    _print(
        lambda out: out.write(
            f"Copied {count(copied.runs, 'run')} ({count(copied.rows, 'row')}) to {target}, and"
            f" compared all of them{again}\n"
        )
    )
    return ExitStatus.NOTHING_FOUND


def _reader(file: StoredFlags) -> HistoryReader:
    return open_reader(chosen_place(file.history, os.environ), SystemClock().mark())


def _print(render: Callable[[TextIO], object]) -> None:
    write_output(WHAT, render)
