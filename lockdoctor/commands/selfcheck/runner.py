"""Run `selfcheck`: probe etcd, check the local history and journal, and print the result."""

import os
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.selfcheck.options import SelfcheckFlags
from lockdoctor.commands.selfcheck.probes import inspect_cluster
from lockdoctor.commands.selfcheck.render import selfcheck_parts, write_json
from lockdoctor.commands.selfcheck.rules import LocalFile, ScanStep, StepResult, analyze
from lockdoctor.config.file import Config
from lockdoctor.core.formatting import count
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.errors import (
    FileRefusedError,
    HistoryError,
    JournalError,
)
from lockdoctor.files.safe_writes import FileKind, can_write_in, require_writable
from lockdoctor.history.database.paths import HISTORY
from lockdoctor.history.location import resolve_history_place
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import select_prefixes
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.run import HistoryFlags
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.remediation.journal_file import JOURNAL, FileJournal, journal_path
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.diagnostics import installed_versions
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import write_result
from lockdoctor.scan.prepare import default_to_all_keys, load_config, resolve_connection_settings


def run_selfcheck(flags: SelfcheckFlags) -> ExitStatus:
    """Check everything that a scan needs, and print the results."""
    config = load_config(flags)
    if flags.format == OutputFormat.TABLE:
        flags = default_to_all_keys(flags, config)
    scan_prefixes = select_prefixes(flags, config.tables)
    settings = resolve_connection_settings(flags, config, os.environ)
    reads_metrics = flags.reads_metrics()
    clock = SystemClock()
    stop = StopRequest()
    signals = SignalAwareRunner(stop)
    facts = signals.run(inspect_cluster(settings, clock, scan_prefixes, stop))
    if reads_metrics and facts.steps and not signals.received:
        fault = SignalAwareRunner().run(probe_expiry_count(flags.metrics, settings))
        step = StepResult(
            subject=ScanStep.READ_METRICS, failure=fault and fault.explain(), is_optional=True
        )
        facts = replace(facts, steps=(*facts.steps, step))
    local = (
        *_check_history(flags, clock, os.environ, config),
        _check_journal(flags.journal, os.environ),
        StepResult(
            subject="versions",
            note=", ".join(map(" ".join, installed_versions().items())),
        ),
    )
    result = analyze(replace(facts, local=local))
    write = partial(write_json, result, scan_prefixes)
    write_result(flags.format, "the result", write, selfcheck_parts(result, scan_prefixes))
    if signals.received:
        return ExitStatus.INTERRUPTED
    if result.is_etcd_unreadable:
        return ExitStatus.NOT_EXAMINED
    return ExitStatus.FINDINGS if result.has_problem else ExitStatus.NOTHING_FOUND


def _check_history(
    flags: HistoryFlags, clock: SystemClock, environ: Mapping[str, str], config: Config
) -> Iterator[StepResult]:
    """Yield whether the history can be read or, if it does not exist yet, created."""
    if flags.no_history:
        return
    location = resolve_history_place(flags.history, environ, config)
    subject = LocalFile("history", str(location))
    if isinstance(location, Path) and not location.exists():
        yield _check_creatable(subject, location, HISTORY)
        return
    try:
        with open_reader(location, clock.read_anchor()) as reader:
            yield StepResult(subject=subject, note=count(len(reader.runs()), "run"))
    except HistoryError as error:
        yield StepResult(subject=subject, failure=str(error))


def _check_journal(configured_path: Path | None, environ: Mapping[str, str]) -> StepResult:
    """Check whether the journal can be read or, if it does not exist yet, created."""
    path = journal_path(configured_path, environ)
    subject = LocalFile("journal", str(path))
    if not path.exists():
        return _check_creatable(subject, path, JOURNAL)
    journal = FileJournal(path)
    try:
        entry_count = sum(1 for _ in journal.entries())
    except JournalError as error:
        return StepResult(subject=subject, failure=str(error))
    return StepResult(
        subject=subject, note="; ".join([count(entry_count, "entry", "entries"), *journal.notes])
    )


def _check_creatable(subject: LocalFile, path: Path, kind: FileKind) -> StepResult:
    """Check whether a file that does not exist yet could be created."""
    try:
        require_writable(path, kind)
    except (FileRefusedError, OSError) as error:
        return StepResult(subject=subject, failure=str(error))
    directory = next(parent for parent in path.absolute().parents if parent.exists())
    if not can_write_in(directory):
        return StepResult(
            subject=subject, failure=f"cannot be created: {directory} is not writable"
        )
    return StepResult(subject=subject, note="created on first use")
