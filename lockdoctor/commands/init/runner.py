"""Run `init`: scan, propose, ask, write, and print the cron line."""

from __future__ import annotations

import dataclasses
import os
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, TextIO

from msgspec.structs import replace

from lockdoctor.commands.init import changes, coverage, cron_line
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
from lockdoctor.errors import AccessDeniedError, ClusterError, FileRefusedError, HistoryError
from lockdoctor.files.inputs import CONFIG, read_bytes
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import LimitFlags, list_configured_prefixes
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.output.messages.undetermined import describe_unclassified
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.remediation.which_cluster import find_cluster_doubt
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.prepare import Run, build_scan_request, prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest

DEFAULT_CONFIG = Path("lockdoctor.toml")
HAS_LINE = "If a line already checks these locks, add that --config to it instead."
OWN_FILE = "For settings and a cron line, run init with --config and a file for this cluster."


class _Survey(NamedTuple):
    """What the scan and the history show, before any question is asked."""

    report: Report
    families: list[Family]
    policy: Policy
    """That of the config file, without the flags: it is the file that changes."""
    longest_s: Mapping[bytes, float]
    """The longest hold of each lock that the scan or the history has seen."""
    answered: Family | None
    """The lock that --max-hold or --kind is about, with its new table."""
    wider: Prefixes
    """The prefixes in use, if this run covers only a part of them."""
    has_checks: bool
    """Whether `check` has run with this history, so that a cron line probably exists."""
    history_s: float


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or write them."""
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    may_write = flags.write or is_interactive
    out = sys.stdout if may_write else sys.stderr  # otherwise, standard output is the TOML
    file, config = _open_config(flags, may_write=may_write)
    configured = _list_prefixes(config)
    is_bare = not (flags.selects_keys or configured)
    if is_bare:
        flags = dataclasses.replace(flags, all_keys=True)

    run = prepare_run(flags, ScanMode.INIT, config)
    report = _scan_all_keys(run) if is_bare else _scan(run, build_scan_request(run))
    is_other = clusters.is_other_cluster(config, flags, os.environ)
    survey = _survey(run, report, configured, is_other=is_other)
    families = survey.families
    notes = [*_list_scan_notes(run, report), *_list_file_notes(families, file, is_other=is_other)]
    show(
        out, *render_families(families, report, survey.history_s), *(f"\n{note}" for note in notes)
    )

    is_doubted = find_cluster_doubt(run, report).refusal is not None
    # An answer would change the other cluster's alarms, and no check of this one would read it.
    is_foreign = is_other and is_doubted
    if is_foreign and survey.answered:
        raise FileRefusedError(f"{file.path} is for another cluster. {OWN_FILE}")
    if is_foreign and is_interactive and not flags.write:
        show(out, f"\n{file.name} is left as it is. {OWN_FILE}")
        return ExitStatus.NOTHING_FOUND

    if file.is_new and not survey.wider:
        configured = report.prefixes
    # A script may go on to run `check` or `revoke --yes` without a prefix, which needs one in the
    # file. The cron line covers all keys either way.
    in_file = (b"/",) if is_bare and not is_interactive else configured
    file, connection, steps = _prepare_connection(run, config, file, in_file)
    dialog = Dialog(sys.stdin, sys.stderr) if is_interactive else None
    tables = _choose_tables(survey, file, dialog)
    declared = [family for family in tables if family.doubt or family is survey.answered]
    if not is_doubted:
        missing = coverage.find_missing_prefixes(declared, survey.policy, configured, report)
        added = _offer_prefixes(run, missing, out, None if flags.write else dialog)
        file = replace(file, added_prefixes=tuple(added))
    show(out, "", _update(file, families, tables, survey.policy, dialog, writes=flags.write))

    # The `init` that `revoke` suggests repeats its flags, which were about the freed locks alone.
    is_about_freed = is_interactive and coverage.names_freed_locks(report.prefixes, families)
    if survey.answered or (is_about_freed and declared):
        flags = dataclasses.replace(flags, **Limits(kind=None, max_hold_s=None))
    checked = survey.wider or (configured if covers(configured, report.prefixes) else ())
    if is_about_freed or (checked and set(checked) != set(report.prefixes)):
        flags = _drop_limit_flags(flags, out)
    if is_doubted:  # with --config, its limits would let `revoke --yes` act on this cluster
        show(out, f"\n{file.name} may be for another cluster. {OWN_FILE}")
    else:
        config = read_config(file.path) if may_write and file.path.is_file() else config
        run = dataclasses.replace(run, flags=flags)
        show_steps(out, _list_cron_steps(run, survey, file, config, connection, steps))
    return ExitStatus.NOTHING_FOUND


def _list_prefixes(config: Config) -> Prefixes:
    return outermost_prefixes(list_configured_prefixes(config.tables))


def _survey(
    run: Run[InitFlags], report: Report, configured: Prefixes, *, is_other: bool
) -> _Survey:
    """Join a scan with the history, and propose what each family of locks should get."""
    records, runs, sightings = _read_history(run, report.cluster.cluster_id)
    longest_s = measure_longest_holds(report, records.values(), sightings)
    wider = find_wider_prefixes(report.prefixes, configured, longest_s, runs)
    named = find_answered_lock(run.flags, report.prefixes, longest_s, is_part=bool(wider))
    policy = run.config.build_policy(Limits())
    found = find_families(report, records, runs, policy, named)
    answered = [apply_flags(family, run.flags) for family in found if family.subject == named]
    others = (family for family in found if family.subject != named)
    return _Survey(
        report=report,
        families=answered + propose_all(others, policy, is_other_cluster=is_other),
        policy=policy,
        longest_s=longest_s,
        answered=next(iter(answered), None),
        wider=wider,
        has_checks=any(stored.command == ScanMode.CHECK.value for stored in runs),
        history_s=max(measure_history_s(runs, prefix) for prefix in report.prefixes),
    )


def _open_config(flags: InitFlags, *, may_write: bool) -> tuple[ConfigFile, Config]:
    """Read the config file, if any. One that cannot be changed is refused before the scan."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    file = ConfigFile(path=path, content=read_bytes(path, CONFIG) if path.is_file() else b"")
    config = read_config(path if path.exists() else None)
    if may_write:
        file.require_changeable()
    return replace(file, cluster=clusters.find_table_scope(config, flags, os.environ)), config


def _scan_all_keys(run: Run[InitFlags]) -> Report:
    """Scan every key, or those under / if the etcd user may read no more than that."""
    request = build_scan_request(run)
    try:
        return _scan(run, request)
    except AccessDeniedError as denied:
        try:
            report = _scan(run, replace(request, prefixes=(b"/",)))
        except AccessDeniedError:
            raise denied from None
        print_message(f"Only the keys under / are covered. {denied}")
        return report


def _scan(run: Run[InitFlags], request: ScanRequest) -> Report:
    """
    Scan the prefixes, and return the report.

    Raises:
        ClusterError: The scan is incomplete. A lock that it missed could be a leader.
    """
    result = execute_scan(run, request)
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
        skipped = describe_unclassified(counts)
        yield f"Checks skip {skipped}. If one is a lock, run init for that key."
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
    # Even the default history is named, so that root finds it when it runs a command from a mail.
    history = run.history.absolute() if isinstance(run.history, Path) else run.history
    beginning = format_beginning(connection, history, prefixes)
    return replace(file, beginning=beginning), connection, steps


def _choose_tables(survey: _Survey, file: ConfigFile, dialog: Dialog | None) -> list[Family]:
    """Return the families that get a table: those with a proposal, and those with an answer."""
    if dialog is None:
        return [family for family in survey.families if family.table]
    tables = ask_for_tables(dialog, survey.families, file, survey.policy, survey.longest_s)
    return list(changes.confine(tables, survey.policy, dialog))


def _offer_prefixes(
    run: Run[InitFlags], missing: Mapping[bytes, bytes], out: TextIO, dialog: Dialog | None
) -> Iterator[bytes]:
    """
    Yield the prefixes to add to the file: those that the user confirms.

    Without a dialog, a prefix is added unless it would expose other leased keys to `revoke --yes`.

    Args:
        missing: Each prefix, with the name or pattern of the lock that needs it.
    """
    for prefix, subject in missing.items():
        # It can be wider than this run. One that the role cannot read would fail every check.
        request = replace(build_scan_request(run), prefixes=(prefix,), window_s=0.0)
        try:
            result = execute_scan(run, request)
        except ClusterError as error:
            show(out, f"\n{coverage.describe_gap(subject)} {safe(str(error))}")
            continue
        if result.by_signal:
            raise KeyboardInterrupt
        show(out, *coverage.describe_prefix(prefix, subject, result.report))
        if dialog is None and coverage.covers_other_leased_key(prefix, subject, result.report):
            show(out, "It is not added, because those keys may be locks. Omit --write to confirm.")
        elif dialog is None or dialog.confirm("Add this prefix?"):
            yield prefix


def _update(
    file: ConfigFile,
    families: list[Family],
    tables: list[Family],
    policy: Policy,
    dialog: Dialog | None,
    *,
    writes: bool,
) -> str:
    """Write or print the tables, and any unasked questions as comments. Return the outcome."""
    comments, hint = [], ""
    if not dialog and (doubts := sum(bool(family.doubt) for family in families)):
        comments = changes.comment_out_doubts(families, file, policy)
        hint = f" On a terminal, init asks about {count(doubts, 'family', 'families')}."
    if not (tables or comments or file.beginning or file.added_prefixes):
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


def _list_cron_steps(
    run: Run[InitFlags],
    survey: _Survey,
    file: ConfigFile,
    config: Config,
    connection: ConnectionValues,
    secret_steps: list[Instruction],
) -> list[Instruction]:
    """
    Return which leaks cron would still miss, and then the cron line or how to change it.

    Args:
        config: The config file as `init` has left it.
    """
    flags, report, wider = run.flags, survey.report, survey.wider
    has_file = file.path.is_file() or file.path.is_fifo()
    config = replace(config, file=file.path if has_file else None)
    configured = _list_prefixes(config)
    policy = clusters.select_cluster(config, flags, os.environ).build_policy(flags.limits())
    warnings = "\n".join(coverage.list_silent_leaks(survey.families, policy))
    steps = [Instruction(warnings)] if warnings else []
    if wider and survey.has_checks:
        if has_file:
            # A new file names the password's file, so the checks that read it need that too.
            steps += secret_steps if file.is_new else []
            steps += _list_one_lock_steps(file, report, wider, configured)
        return steps
    prefixes = configured if covers(configured, report.prefixes) else wider or report.prefixes
    steps += secret_steps
    steps += cron_line.list_cron_instructions(
        flags, config, connection, run.history, prefixes, os.environ
    )
    if has_file and (file.is_new or wider):
        steps.insert(-1, Instruction(HAS_LINE))
    return steps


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
