"""Run `init`: scan, propose, ask, write, and print the cron line."""

from __future__ import annotations

import dataclasses
import os
import shlex
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.init.answers import find_answered_lock, propose_from_flags
from lockdoctor.commands.init.config_file import ConfigFile, format_beginning
from lockdoctor.commands.init.cron_line import (
    CheckSettings,
    Instruction,
    collect_check_settings,
    find_unusual_history,
    list_cron_instructions,
)
from lockdoctor.commands.init.families import (
    find_families,
    measure_history_s,
    measure_longest_holds,
)
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.proposals import Proposal, propose_all
from lockdoctor.commands.init.render import render_instructions, render_survey, show
from lockdoctor.commands.init.scope import CheckScope, find_check_scope
from lockdoctor.commands.init.update import ConfigUpdate
from lockdoctor.config.clusters import (
    find_file_doubt,
    find_table_scope,
    is_other_cluster,
    merge_connection,
    with_address,
)
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.formatting import count, safe
from lockdoctor.core.locks.locks import LockId, outermost_prefixes
from lockdoctor.core.locks.policy import Limits
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import count_leased_keys
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.errors import ClusterError, FileRefusedError, HistoryError
from lockdoctor.files.inputs import CONFIG, read_bytes
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import LimitFlags, list_configured_prefixes
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.output.messages.undetermined import describe_unjudged
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import (
    print_message,
)
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.prepare import Run, build_scan_request, prepare_run
from lockdoctor.scan.request import ScanMode

DEFAULT_CONFIG = Path("lockdoctor.toml")

WHAT_IS_SAVED = (
    "With --write, init saves --max-hold and --kind for one lock that is held or in the history."
)
HAS_LINE = "If a line already checks these locks, add that --config to it instead."
NOT_CONFIGURED = "No [[prefix]] in the file covers this. Add one, unless the cron line names it."
OWN_FILE = "For settings and a cron line, run init with --config and a file for this cluster."


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or write them."""
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    may_write = flags.write or is_interactive
    out = sys.stdout if may_write else sys.stderr  # otherwise, standard output is the TOML
    file, config = _open_config(flags, may_write=may_write)
    configured = outermost_prefixes(list_configured_prefixes(config.rules))
    if not (flags.selects_keys or configured):
        flags = dataclasses.replace(flags, prefix=["/"])

    run = prepare_run(flags, ScanMode.INIT, config)
    report = _scan(run)
    records, runs, sightings = _read_history(run, report.cluster.cluster_id)
    longest_s = measure_longest_holds(report, records.values(), sightings)
    scope = find_check_scope(report.prefixes, configured, longest_s, runs)
    named = find_answered_lock(flags, report.prefixes, longest_s, is_part=bool(scope.wider))
    policy = run.config.build_policy(Limits())  # without the flags: it is the file that changes
    families = find_families(report, records, runs, policy, named)
    answered = [propose_from_flags(family, flags) for family in families if family.subject == named]
    others = [family for family in families if family.subject != named]
    is_other = is_other_cluster(config, flags, os.environ)
    proposals = answered + propose_all(others, policy, is_other_cluster=is_other)
    history_s = max(measure_history_s(runs, prefix) for prefix in report.prefixes)
    notes = [*_list_scan_notes(run, report), *_list_file_notes(proposals, file, is_other=is_other)]
    show(out, *render_survey(proposals, report, history_s), *(f"\n{note}" for note in notes))

    # An answer would change the other cluster's alarms, and no check of this one would read it.
    is_foreign = is_other and find_file_doubt(config, flags, os.environ) is not None
    if is_foreign and answered:
        raise FileRefusedError(f"{file.path} is for another cluster. {OWN_FILE}")
    if is_foreign and is_interactive and not flags.write:
        show(out, f"\n{safe(str(file.path))} is left as it is. {OWN_FILE}")
        return ExitStatus.NOTHING_FOUND

    file, settings = _collect_settings(run, config, file, scope)
    outcome = _update(ConfigUpdate(file, policy, proposals), flags, longest_s, asks=is_interactive)
    show(out, f"\n{outcome}")

    if answered:
        flags = dataclasses.replace(flags, kind=None, max_hold_s=None)
    # A flag stays with the locks that it was given for, and the next steps may cover more.
    covers_more = set(scope.wider or scope.prefixes) != set(report.prefixes)
    if covers_more and (unsaved := format_limit_flags(flags)):
        show(out, f"\nNot saved: {' '.join(unsaved)}. {WHAT_IS_SAVED}")
        flags = dataclasses.replace(flags, **dataclasses.asdict(LimitFlags()))
    if is_foreign:  # with --config, its limits would let `revoke --yes` act on this cluster
        steps = [Instruction(OWN_FILE)]
    elif scope.wider:
        steps = list(_list_one_lock_steps(file, settings, scope, report.user_flags))
    else:
        config = read_config(file.path) if may_write and file.path.is_file() else config
        steps = _list_cron_steps(flags, config, file, settings)
    if steps:
        show(out, *render_instructions(steps))
    return ExitStatus.NOTHING_FOUND


def _open_config(flags: InitFlags, *, may_write: bool) -> tuple[ConfigFile, Config]:
    """Read the config file, if any. One that cannot be changed is refused before the scan."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    file = ConfigFile(path=path, content=read_bytes(path, CONFIG) if path.is_file() else b"")
    config = read_config(path if path.exists() else None)
    if may_write:
        file.require_changeable()
    return replace(file, cluster=find_table_scope(config, flags, os.environ)), config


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


def _list_file_notes(
    proposals: Iterable[Proposal], file: ConfigFile, *, is_other: bool
) -> Iterator[str]:
    """Yield to which clusters new tables will apply, if that is not obvious."""
    if not any(proposal.doubt or proposal.limit_s or proposal.answer for proposal in proposals):
        return
    name = safe(str(file.path))
    if file.cluster is not None:
        which = safe(file.cluster) or "runs against none of its [clusters.NAME]"
        yield (
            f"{name} has several clusters, so new tables apply only to {which}. Every host that"
            " reads the file then needs lockdoctor 0.6.0 or later."
        )
    if is_other:
        yield (
            f"The [connection] in {name} has other endpoints than this run, and new tables apply"
            " there too. If that is another cluster, add a [clusters.NAME] for this one first."
        )


def _collect_settings(
    run: Run[InitFlags], config: Config, file: ConfigFile, scope: CheckScope
) -> tuple[ConfigFile, CheckSettings]:
    """Return the file, which begins with this run's settings if it is new, and those settings."""
    connection = merge_connection(config, run.flags, os.environ, run.flags.cluster)
    if not file.is_new:
        return file, collect_check_settings(connection, run.history, scope.prefixes, os.environ)
    # The limits of a file without an address would confirm leaks on every other cluster too.
    connection = with_address(connection)
    settings = collect_check_settings(connection, run.history, scope.prefixes, os.environ)
    history = find_unusual_history(settings, config)
    beginning = format_beginning(settings.connection, history, scope.prefixes)
    return replace(file, beginning=beginning), settings


def _update(
    update: ConfigUpdate, flags: InitFlags, longest_s: Mapping[bytes, float], *, asks: bool
) -> str:
    """Change the config file or print the change, and return the outcome."""
    if asks:
        return update.ask_and_write(longest_s, confirms=not flags.write)
    outcome = update.write_unasked() if flags.write else update.print_tables()
    if doubts := sum(bool(proposal.doubt) for proposal in update.proposals):
        outcome += f" On a terminal, init asks about {count(doubts, 'family', 'families')}."
    return outcome


def _list_cron_steps(
    flags: InitFlags, config: Config, file: ConfigFile, settings: CheckSettings
) -> list[Instruction]:
    """Return how to set up the checks, with the config as it is after the change."""
    config = replace(config, file=file.path if file.is_readable else None)
    steps = list(list_cron_instructions(flags, config, settings, os.environ))
    if file.is_new and file.is_readable:
        steps.insert(-1, Instruction(HAS_LINE))
    return steps


def _list_one_lock_steps(
    file: ConfigFile, settings: CheckSettings, scope: CheckScope, user_flags: UserFlags
) -> Iterator[Instruction]:
    """Yield how the checks get an answer about one lock. A line of its own would miss the rest."""
    if not file.is_readable:
        return
    if file.is_new:  # it names the password's file, so the checks that read it need that too
        yield from settings.preparations
    sentence = "Your checks must read this file. If their cron line lacks this flag, add it:"
    yield Instruction(sentence, f"--config {shlex.quote(str(file.path.absolute()))}")
    command = scan_command(scope.wider, replace(user_flags, limits=()), name="init")
    yield Instruction("If you have no cron line yet, this prints one:", command)
    if scope.is_missed:
        yield Instruction(NOT_CONFIGURED)
