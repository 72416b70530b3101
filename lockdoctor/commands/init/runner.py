"""Run `init`: scan, propose, ask, write, and print the cron line."""

from __future__ import annotations

import dataclasses
import os
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TextIO

from msgspec.structs import replace

from lockdoctor.commands.init import changes, cron_line
from lockdoctor.commands.init.answers import apply_flags, find_answered_lock
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.cron_line import Instruction
from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.grouping import (
    find_families,
    measure_history_s,
    measure_longest_holds,
)
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.proposals import propose_all
from lockdoctor.commands.init.questions import ask_for_tables
from lockdoctor.commands.init.scope import Prefixes, covers, find_wider_prefixes
from lockdoctor.commands.init.screen import Dialog, render_families, show, show_steps
from lockdoctor.commands.init.toml_text import format_beginning
from lockdoctor.config import clusters
from lockdoctor.config.connection import ConnectionValues
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.formatting import count, safe
from lockdoctor.core.locks.locks import LockId, outermost_prefixes
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import count_leased_keys
from lockdoctor.errors import ClusterError, FileRefusedError, HistoryError
from lockdoctor.files.inputs import CONFIG, read_bytes
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import LimitFlags, list_configured_prefixes
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.output.messages.undetermined import describe_unjudged
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.remediation.which_cluster import find_cluster_doubt
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.prepare import Run, build_scan_request, prepare_run
from lockdoctor.scan.request import ScanMode

DEFAULT_CONFIG = Path("lockdoctor.toml")
HAS_LINE = "If a line already checks these locks, add that --config to it instead."
OWN_FILE = "For settings and a cron line, run init with --config and a file for this cluster."


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or write them."""
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    may_write = flags.write or is_interactive
    out = sys.stdout if may_write else sys.stderr  # otherwise, standard output is the TOML
    file, config = _open_config(flags, may_write=may_write)
    configured = outermost_prefixes(list_configured_prefixes(config.tables))
    if not (flags.selects_keys or configured):
        flags = dataclasses.replace(flags, prefix=["/"])

    run = prepare_run(flags, ScanMode.INIT, config)
    report = _scan(run)
    records, runs, sightings = _read_history(run, report.cluster.cluster_id)
    longest_s = measure_longest_holds(report, records.values(), sightings)
    wider = find_wider_prefixes(report.prefixes, configured, longest_s, runs)
    named = find_answered_lock(flags, report.prefixes, longest_s, is_part=bool(wider))
    policy = run.config.build_policy(Limits())  # without the flags: it is the file that changes
    is_other = clusters.is_other_cluster(config, flags, os.environ)
    found = find_families(report, records, runs, policy, named)
    answered = [apply_flags(family, flags) for family in found if family.subject == named]
    others = (family for family in found if family.subject != named)
    families = answered + propose_all(others, policy, is_other_cluster=is_other)
    history_s = max(measure_history_s(runs, prefix) for prefix in report.prefixes)
    notes = [*_list_scan_notes(run, report), *_list_file_notes(families, file, is_other=is_other)]
    show(out, *render_families(families, report, history_s), *(f"\n{note}" for note in notes))

    is_doubted = find_cluster_doubt(run, report).refusal is not None
    # An answer would change the other cluster's alarms, and no check of this one would read it.
    is_foreign = is_other and is_doubted
    if is_foreign and answered:
        raise FileRefusedError(f"{file.path} is for another cluster. {OWN_FILE}")
    if is_foreign and is_interactive and not flags.write:
        show(out, f"\n{file.name} is left as it is. {OWN_FILE}")
        return ExitStatus.NOTHING_FOUND

    prefixes = configured if wider or covers(configured, report.prefixes) else report.prefixes
    file, connection, steps = _prepare_connection(run, config, file, prefixes)
    dialog = Dialog(sys.stdin, sys.stderr) if is_interactive else None
    show(out, "", _update(file, families, policy, longest_s, dialog, writes=flags.write))

    if answered:
        flags = dataclasses.replace(flags, **Limits(kind=None, max_hold_s=None))
    if set(wider or prefixes) != set(report.prefixes):
        flags = _drop_limit_flags(flags, out)
    has_file = file.path.is_file() or file.path.is_fifo()
    if is_doubted:  # with --config, its limits would let `revoke --yes` act on this cluster
        show(out, f"\n{file.name} may be for another cluster. {OWN_FILE}")
    elif not wider:
        config = read_config(file.path) if may_write and file.path.is_file() else config
        config = replace(config, file=file.path if has_file else None)
        steps += cron_line.list_cron_instructions(
            flags, config, connection, run.history, prefixes, os.environ
        )
        if file.is_new and has_file:
            steps.insert(-1, Instruction(HAS_LINE))
        show_steps(out, steps)
    elif has_file:  # a new file names the password's file, so the checks that read it need that too
        steps = steps if file.is_new else []
        show_steps(out, [*steps, *_list_one_lock_steps(file, report, wider, configured)])
    return ExitStatus.NOTHING_FOUND


def _open_config(flags: InitFlags, *, may_write: bool) -> tuple[ConfigFile, Config]:
    """Read the config file, if any. One that cannot be changed is refused before the scan."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    file = ConfigFile(path=path, content=read_bytes(path, CONFIG) if path.is_file() else b"")
    config = read_config(path if path.exists() else None)
    if may_write:
        file.require_changeable()
    return replace(file, cluster=clusters.find_table_scope(config, flags, os.environ)), config


def _scan(run: Run[InitFlags]) -> Report:
    """
    Scan the prefixes, and return the report.

    Raises:
        ClusterError: The scan is incomplete. A lock that it missed could be a leader.
    """
    result = execute_scan(run, build_scan_request(run))
    report = result.report
    if result.by_signal:
        raise KeyboardInterrupt
    if report.similar_prefixes:
        raise ClusterError(similar_prefix_text(report.similar_prefixes[0]))
    failures = (f"could not scan {gap_text(gap)}" for gap in report.coverage_gaps if gap.is_failure)
    if why := report.interrupted or next(failures, None):
        raise ClusterError(
            f"The scan is incomplete, so nothing is proposed: {why.rstrip('.')}. Run init again."
        )
    return report


def _read_history(
    run: Run[InitFlags], cluster_id: int
) -> tuple[Mapping[LockId, HoldRecord], Sequence[StoredRun], Sequence[StoredSightings]]:
    """Return a cluster's ended holds, runs and seen keys; all empty without a usable history."""
    if run.history is None:
        return {}, (), ()
    try:
        with open_reader(run.history, SystemClock().read_anchor()) as reader:
            runs = [stored for stored in reader.runs() if stored.cluster_id == cluster_id]
            records = reader.hold_records(cluster_id, run.history_addresses)
            return records, runs, reader.sightings(cluster_id, run.history_addresses)
    except HistoryError as error:
        print_message(str(error))
        return {}, (), ()


def _list_scan_notes(run: Run[InitFlags], report: Report) -> Iterator[str]:
    """Yield what checks will not see."""
    unasked = (lock for lock in report.lock_groups if lock.lock.name not in report.prefixes)
    if counts := count_leased_keys(unasked):
        yield f"Checks skip {describe_unjudged(counts)}. If one is a lock, run init for that key."
    if run.flags.reads_metrics():
        probe = probe_expiry_count(run.flags.metrics, run.settings)
        if fault := SignalAwareRunner().run(probe):
            yield fault.explain()


def _list_file_notes(families: list[Family], file: ConfigFile, *, is_other: bool) -> Iterator[str]:
    """Yield to which clusters new tables will apply, if that is not obvious."""
    if not any(family.doubt or family.table for family in families):
        return
    if file.cluster is not None:
        which = safe(file.cluster) or "runs against none of its [clusters.NAME]"
        yield (
            f"{file.name} has several clusters, so new tables apply only to {which}. Every host"
            " that reads the file then needs lockdoctor 0.6.0 or later."
        )
    if is_other:
        yield (
            f"The [connection] in {file.name} has other endpoints than this run, and new tables"
            " apply there too. If it is another cluster, first add a [clusters.NAME] for this one."
        )


def _prepare_connection(
    run: Run[InitFlags], config: Config, file: ConfigFile, prefixes: Prefixes
) -> tuple[ConfigFile, ConnectionValues, list[Instruction]]:
    """Return the file, begun if it is new, the connection for checks, and how to save secrets."""
    connection = clusters.merge_connection(config, run.flags, os.environ, run.flags.cluster)
    if not file.is_new:
        return file, *cron_line.replace_secrets(connection, os.environ)
    # The limits of a file without an address would confirm leaks on every other cluster too.
    connection, steps = cron_line.replace_secrets(clusters.with_address(connection), os.environ)
    history = cron_line.find_unusual_history(run.history, config)
    beginning = format_beginning(connection, history, prefixes)
    return replace(file, beginning=beginning), connection, steps


def _update(
    file: ConfigFile,
    families: list[Family],
    policy: Policy,
    longest_s: Mapping[bytes, float],
    dialog: Dialog | None,
    *,
    writes: bool,
) -> str:
    """Resolve the doubts with a person or leave them as comments, and return the outcome."""
    tables, comments, hint = [family for family in families if family.table], [], ""
    if dialog:
        tables = ask_for_tables(dialog, families, file, policy, longest_s)
        tables = list(changes.confine(tables, policy, dialog))
    elif doubts := sum(bool(family.doubt) for family in families):
        comments = changes.comment_out_doubts(families, file, policy)
        hint = f" On a terminal, init asks about {count(doubts, 'family', 'families')}."
    if not (tables or comments or file.beginning):
        return f"Nothing to add to {file.name}.{hint}"
    if not (writes or dialog):
        return changes.print_change(file, tables, comments) + hint
    return changes.write_change(file, tables, comments, None if writes else dialog) + hint


def _drop_limit_flags(flags: InitFlags, out: TextIO) -> InitFlags:
    """Return the flags for steps that cover more than this run. A limit stays with its locks."""
    if unsaved := format_limit_flags(flags):
        show(
            out,
            f"\nNot saved: {' '.join(unsaved)}. With --write, init saves --max-hold and --kind for"
            " one lock that is held or in the history.",
        )
    return dataclasses.replace(flags, **dataclasses.asdict(LimitFlags()))


def _list_one_lock_steps(
    file: ConfigFile, report: Report, wider: Prefixes, configured: Prefixes
) -> Iterator[Instruction]:
    """Yield how the checks get an answer about one lock. A line of its own would miss the rest."""
    sentence = "Your checks must read this file. If their cron line lacks this flag, add it:"
    yield Instruction(sentence, f"--config {shlex.quote(str(file.path.absolute()))}")
    command = scan_command(wider, replace(report.user_flags, limits=()), name="init")
    yield Instruction("If you have no cron line yet, this prints one:", command)
    if configured and not covers(configured, report.prefixes):
        yield Instruction(
            "No [[prefix]] in the file covers this. Add one, unless the cron line names it."
        )
