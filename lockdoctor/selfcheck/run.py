"""Runs the self-check: settings, inspection, files, output."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.errors import FileRefusedError, HistoryError, JournalError
from lockdoctor.files.own_files import FileKind, may_write_in, require_writable
from lockdoctor.history.database.ownership import HISTORY
from lockdoctor.history.reader import open_reader
from lockdoctor.history.settings import chosen_place
from lockdoctor.ports import StopRequest
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.config.file import find_config, read_config
from lockdoctor.runtime.diagnostics import versions
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.options.connection import ConnectionFlags
from lockdoctor.runtime.options.format import FormatFlags
from lockdoctor.runtime.options.prefixes import PrefixFlags, prefixes
from lockdoctor.runtime.options.run import HistoryFlags, JournalFlags
from lockdoctor.runtime.signals import Signals
from lockdoctor.runtime.terminal import write_result
from lockdoctor.scan.run import settings_of
from lockdoctor.selfcheck.document import write_json
from lockdoctor.selfcheck.inspection import inspect
from lockdoctor.selfcheck.pages import selfcheck_parts
from lockdoctor.selfcheck.rules import Permission, judge
from lockdoctor.treatment.record.file import JOURNAL, FileJournal, journal_path


def run_selfcheck(
    form: FormatFlags,
    targets: PrefixFlags,
    history: HistoryFlags,
    journal: JournalFlags,
    connection: ConnectionFlags,
) -> ExitStatus:
    """Check everything that a scan needs, and print the results."""
    file = read_config(find_config(connection.config, os.environ))
    asked = prefixes(targets, file.rules)
    settings = settings_of(connection, file, os.environ)
    clock = SystemClock()
    stop = StopRequest()
    signals = Signals(stop)
    facts = signals.run(inspect(settings, clock, asked, stop))
    local = (
        *_history(history, clock, os.environ, connection.config),
        _journal(journal.journal, os.environ),
        Permission(
            what="versions",
            note=", ".join(map(" ".join, versions().items())),
        ),
    )
    found = judge(replace(facts, local=local))
    write = partial(write_json, found, asked)
    write_result(form.format, "the result", write, selfcheck_parts(found, asked))
    if signals.received:
        return ExitStatus.INTERRUPTED
    if found.is_blind:
        return ExitStatus.NOT_EXAMINED
    return ExitStatus.FINDINGS if found.has_problem else ExitStatus.NOTHING_FOUND


def _history(
    flags: HistoryFlags, clock: SystemClock, environ: Mapping[str, str], config: Path | None
) -> Iterator[Permission]:
    if flags.no_history:
        return
    place = chosen_place(flags.history, environ, config)
    what = f"history {place}"
    if isinstance(place, Path) and not _is_there(place):
        yield _to_be_begun(what, place, HISTORY)
        return
    try:
        with open_reader(place, clock.mark()) as reader:
            yield Permission(what=what, note=f"{len(reader.runs()):,} runs stored")
    except HistoryError as failed:
        yield Permission(what=what, refusal=str(failed))


def _journal(named: Path | None, environ: Mapping[str, str]) -> Permission:
    path = journal_path(named, environ)
    what = f"journal {path}"
    if not _is_there(path):
        return _to_be_begun(what, path, JOURNAL)
    journal = FileJournal(path)
    try:
        stored = sum(1 for _ in journal.entries())
    except JournalError as failed:
        return Permission(what=what, refusal=str(failed))
    return Permission(what=what, note="; ".join([f"{stored:,} entries", *journal.notes]))


def _is_there(path: Path) -> bool:
    """Return whether a file exists; if that is unreadable, opening gives the reason."""
    try:
        return path.exists()
    except OSError:
        return True


def _to_be_begun(what: str, path: Path, kind: FileKind) -> Permission:
    """Return whether a missing file can be created."""
    try:
        require_writable(path, kind)
    except (FileRefusedError, OSError) as refused:
        return Permission(what=what, refusal=str(refused))
    folder = next(parent for parent in path.absolute().parents if parent.exists())
    if not may_write_in(folder):
        return Permission(what=what, refusal=f"cannot be made: {folder} may not be written to")
    return Permission(what=what, note="not there yet; it is made when it is needed")
