"""Run `init`: scan, propose, ask, write, and print the cron line."""

from __future__ import annotations

import dataclasses
import os
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TextIO

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.init.config_file import ConfigFile, read_existing
from lockdoctor.commands.init.config_text import format_beginning
from lockdoctor.commands.init.cron_line import (
    CheckSettings,
    build_cron_line,
    can_send_mail,
    collect_check_settings,
    find_unusual_history,
)
from lockdoctor.commands.init.families import find_families, measure_history_s
from lockdoctor.commands.init.neighbors import measure_longest_holds
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.proposals import Proposal, propose_all
from lockdoctor.commands.init.questions import Interview
from lockdoctor.commands.init.render import cron_parts, one_lock_parts, survey_parts
from lockdoctor.commands.init.scope import find_wider_prefixes
from lockdoctor.commands.init.update import ConfigUpdate
from lockdoctor.config.clusters import find_table_scope, is_doubted, is_other_cluster, with_address
from lockdoctor.config.connection import ConnectionValues, merge_sources
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.locks import LockId, outermost_prefixes
from lockdoctor.core.locks.policy import Limits
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import HoldRecord
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import count_leased_keys
from lockdoctor.errors import ClusterError, HistoryError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import EVERY_KEY, list_configured_prefixes
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.undetermined import describe_unjudged
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.processes.server_metrics.expiry_probe import probe_expiry_count
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import (
    print_message,
    should_use_color,
    terminal_width,
    write_rendered,
)
from lockdoctor.scan.bootstrap import execute_scan
from lockdoctor.scan.prepare import Run, build_scan_request, list_connection_sources, prepare_run
from lockdoctor.scan.request import ScanMode

DEFAULT_CONFIG = Path("lockdoctor.toml")

NOT_CONFIGURED = "No [[prefix]] in the file covers this. Add one, unless the cron line names it."
OWN_FILE = "For settings and a cron line, run init with --config and a file for this cluster."


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or write them."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    may_write = flags.write or is_interactive
    file, config = _open_config(path, flags, may_write=may_write)
    configured = outermost_prefixes(list_configured_prefixes(config.rules))
    if not (flags.selects_keys or configured):
        flags = dataclasses.replace(flags, prefix=["/"])
    run = prepare_run(flags, ScanMode.INIT, config)
    report, history = _scan(run), run.history
    records, runs, sightings = _read_history(
        history, report.cluster.cluster_id, run.history_addresses
    )
    policy = run.config.build_policy(Limits())  # without the flags: it is the file that changes
    is_other = is_other_cluster(config, flags, os.environ)
    families = find_families(report, records, runs, policy)
    proposals = propose_all(families, policy, is_other_cluster=is_other)

    # Where standard output is the TOML, everything else goes to standard error.
    out = sys.stdout if may_write else sys.stderr
    history_s = max(measure_history_s(runs, prefix) for prefix in report.prefixes)
    notes = [
        *_list_unjudged_notes(report),
        *_list_metrics_notes(flags, run.settings),
        *_list_cluster_notes(proposals, file, is_other=is_other),
    ]
    _show([*survey_parts(proposals, report, history_s), *(Text(f"\n{n}") for n in notes)], out)

    is_foreign = is_doubted(config, flags, os.environ)
    if is_foreign and is_interactive and not flags.write:
        # An answer would change the other cluster's alarms, and no check of this one would read it.
        _show([Text(f"\n{safe(str(path))} is left as it is. {OWN_FILE}")], out)
        return ExitStatus.NOTHING_FOUND

    longest_s = measure_longest_holds(report, records.values(), sightings)
    is_configured = all(prefix.startswith(configured) for prefix in report.prefixes)
    scopes = [configured, *(stored.prefixes for stored in runs)]
    wider = find_wider_prefixes(report.prefixes, longest_s, scopes)
    if not (wider or is_configured):  # a line for a part of what is checked would hide the rest
        checked = (stored.prefixes for stored in runs if stored.command == ScanMode.CHECK.value)
        wider = find_wider_prefixes(report.prefixes, report.prefixes, checked)
    prefixes = configured if wider or is_configured else report.prefixes
    sources = _list_sources(flags, config, file)
    settings = collect_check_settings(sources, history, prefixes, os.environ)
    beginning = _format_beginning(settings, config) if file.is_new else ""
    update = ConfigUpdate(
        file=file, policy=policy, proposals=proposals, longest_s=longest_s, beginning=beginning
    )
    outcome = _apply(update, flags, is_interactive=is_interactive)

    if may_write and path.is_file():
        config = read_config(path)
    config = replace(config, file=path if path.is_file() or path.is_fifo() else None)
    _show([Text(f"\n{outcome}")], out)
    if is_foreign:
        # With --config, the limits of that other cluster would let `revoke --yes` act here.
        _show([Text(f"\n{OWN_FILE}")], out)
    elif not wider:
        cron = build_cron_line(flags, config, settings, os.environ)
        is_new_file = file.is_new and config.file is not None
        _show(cron_parts(cron, is_new_file=is_new_file, has_mail=can_send_mail()), out)
    elif config.file is not None:
        # A new file names the password's file, so the checks that read it need that too.
        preparations = settings.preparations if file.is_new else ()
        _show(one_lock_parts(path.absolute(), wider, report, preparations), out)
        if configured and not is_configured:
            _show([Text(NOT_CONFIGURED)], out)
    return ExitStatus.NOTHING_FOUND


def _list_sources(flags: InitFlags, config: Config, file: ConfigFile) -> Sequence[ConnectionValues]:
    """Return the connection settings to write down, highest precedence first."""
    sources = list_connection_sources(flags, config, os.environ, warn=lambda _: None)
    if file.is_new:
        # The limits of a file without an address would confirm leaks on every other cluster too.
        return [with_address(merge_sources(sources))]
    return sources


def _list_unjudged_notes(report: Report) -> Iterator[str]:
    unasked = (lock for lock in report.lock_groups if lock.lock.name not in report.prefixes)
    if counts := count_leased_keys(unasked):
        yield f"Checks skip {describe_unjudged(counts)}. If one is a lock, run init for that key."


def _list_metrics_notes(flags: InitFlags, connection: ConnectionSettings) -> Iterator[str]:
    if not flags.reads_metrics():
        return
    if fault := SignalAwareRunner().run(probe_expiry_count(flags.metrics, connection)):
        yield fault.explain()


def _format_beginning(settings: CheckSettings, config: Config) -> str:
    named = [prefix for prefix in settings.prefixes if prefix != EVERY_KEY]
    return format_beginning(settings.connection, find_unusual_history(settings, config), named)


def _list_cluster_notes(
    proposals: Iterable[Proposal], file: ConfigFile, *, is_other: bool
) -> Iterator[str]:
    if not any(proposal.doubt or proposal.limit_s for proposal in proposals):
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


def _apply(update: ConfigUpdate, flags: InitFlags, *, is_interactive: bool) -> str:
    if is_interactive:
        return update.ask_and_write(Interview(sys.stdin, sys.stderr), confirms=not flags.write)
    return update.write_unasked() if flags.write else update.print_tables()


def _open_config(path: Path, flags: InitFlags, *, may_write: bool) -> tuple[ConfigFile, Config]:
    file = ConfigFile(path=path, content=read_existing(path))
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
    history: HistoryLocation | None, cluster_id: int, addresses: Sequence[str]
) -> tuple[Mapping[LockId, HoldRecord], Sequence[StoredRun], Sequence[StoredSightings]]:
    """Return a cluster's ended holds, runs and seen keys; all empty without a usable history."""
    if history is None:
        return {}, (), ()
    try:
        with open_reader(history, SystemClock().read_anchor()) as reader:
            runs = [run for run in reader.runs() if run.cluster_id == cluster_id]
            return (
                reader.hold_records(cluster_id, addresses),
                runs,
                reader.sightings(cluster_id, addresses),
            )
    except HistoryError as error:
        print_message(str(error))
        return {}, (), ()


def _show(parts: Iterable[RenderableType], out: TextIO) -> None:
    if out is sys.stdout:
        write_rendered(parts, "the result")
    else:
        color = should_use_color(out, os.environ)
        write_renderables(parts, out, width=terminal_width(), color=color)
