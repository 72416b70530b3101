"""Run `init`: scan, propose, ask, append, and print the cron line."""

from __future__ import annotations

import dataclasses
import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TextIO

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.analysis.report import Report
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.errors import ClusterError, ConfigError, FileRefusedError, HistoryError, OutputError
from lockdoctor.evidence.coverage import gap_text
from lockdoctor.formatting import count, safe
from lockdoctor.history.reader import open_reader
from lockdoctor.history_location import HistoryLocation
from lockdoctor.init.config_text import (
    append_tables,
    format_table,
    format_undecided,
    propose_table,
    read_existing,
    require_appendable,
)
from lockdoctor.init.cron_line import build_cron_line, find_checked_prefixes
from lockdoctor.init.families import find_families, measure_history_s
from lockdoctor.init.options import InitFlags
from lockdoctor.init.proposals import Proposal, propose_all
from lockdoctor.init.questions import Interview
from lockdoctor.init.render import cron_parts, survey_parts
from lockdoctor.locks.locks import LockId
from lockdoctor.locks.policy import Limits
from lockdoctor.model.history_rows import StoredRun
from lockdoctor.model.hold_lengths import HoldRecord
from lockdoctor.options.cluster import select_prefixes
from lockdoctor.options.run import DEFAULT_WINDOW_S
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import (
    print_message,
    should_use_color,
    terminal_width,
    write_output,
    write_rendered,
)
from lockdoctor.scan.bootstrap import (
    TIMEOUT_MARGIN_S,
    execute_scan,
    list_connection_sources,
    resolve_connection_settings,
)
from lockdoctor.scan.request import ScanMode
from lockdoctor.scan.runner import build_scan_dependencies, build_scan_request

DEFAULT_CONFIG = Path("lockdoctor.toml")


def run_init(flags: InitFlags) -> ExitStatus:
    """Propose settings for the locks under the prefixes, and print or append them."""
    path = find_config(flags.config, os.environ) or DEFAULT_CONFIG
    is_interactive = all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr))
    if flags.write:
        require_appendable(path)
    existing = read_existing(path)
    config = read_config(path if path.exists() else None)
    flags = _with_default_prefix(flags, config, path)
    report, history = _scan(flags, config)
    records, runs = _read_history(history, report.cluster.cluster_id)
    proposals = propose_all(find_families(report, records, runs, config.build_policy(Limits())))

    # Where standard output is the TOML, everything else goes to standard error.
    out = sys.stdout if flags.write or is_interactive else sys.stderr
    history_s = max(measure_history_s(runs, prefix) for prefix in report.prefixes)
    _show(survey_parts(proposals, report, history_s), out)
    if is_interactive:
        outcome = _ask_and_append(proposals, path, existing, must_confirm=not flags.write)
    else:
        outcome = _print_or_append(proposals, path, existing, writes=flags.write)
    checked = find_checked_prefixes(runs, report.prefixes)
    cron = build_cron_line(
        flags,
        replace(config, file=path if path.is_file() else None),
        list_connection_sources(flags, config, os.environ, warn=lambda _: None),
        history,
        (checked or report.prefixes) if flags.selects_keys else (),
        os.environ,
    )
    _show([Text(f"\n{outcome}"), *cron_parts(cron, is_checked=bool(checked))], out)
    return ExitStatus.NOTHING_FOUND


def _with_default_prefix(flags: InitFlags, config: Config, path: Path) -> InitFlags:
    """Select / if neither the flags nor the config file select keys, and skip a missing file."""
    if not path.exists() and (flags.config or os.environ.get("LOCKDOCTOR_CONFIG")):
        flags = dataclasses.replace(flags, config=Path(os.devnull))
    if not flags.selects_keys:
        try:
            select_prefixes(flags, config.rules)
        except ConfigError:
            return dataclasses.replace(flags, prefix=["/"])
    return flags


def _scan(flags: InitFlags, config: Config) -> tuple[Report, HistoryLocation | None]:
    """
    Scan the prefixes, and return the report and the history in which it was stored.

    Raises:
        ClusterError: The scan is incomplete. A lock that it missed could be a leader.
    """
    window_s = DEFAULT_WINDOW_S if flags.window is None else flags.window
    request = replace(
        build_scan_request(flags, config, ScanMode.INIT, window_s),
        full_window=flags.window is not None,
        may_follow_up=flags.window is None,
    )
    settings = resolve_connection_settings(flags, config, os.environ)
    dependencies = build_scan_dependencies(flags, config, settings, request)
    result = execute_scan(settings, request, dependencies, window_s + TIMEOUT_MARGIN_S)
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
    return report, dependencies.history


def _read_history(
    history: HistoryLocation | None, cluster_id: int
) -> tuple[Mapping[LockId, HoldRecord], Sequence[StoredRun]]:
    """Return a cluster's record of holds and its runs; both empty without a usable history."""
    if history is None:
        return {}, ()
    try:
        with open_reader(history, SystemClock().read_anchor()) as reader:
            runs = [run for run in reader.runs() if run.cluster_id == cluster_id]
            return reader.hold_records(cluster_id), runs
    except HistoryError as error:
        print_message(str(error))
        return {}, ()


def _ask_and_append(
    proposals: Sequence[Proposal], path: Path, existing: bytes, *, must_confirm: bool
) -> str:
    """Ask about each doubt, append the tables, and return a sentence about the outcome."""
    interview = Interview(sys.stdin, sys.stderr)
    tables = [*filter(None, map(propose_table, proposals)), *interview.ask_about(proposals)]
    name, which = safe(str(path)), count(len(tables), "table")
    if not tables:
        return f"Nothing to add to {name}."
    if must_confirm and not interview.confirm(f"Add {which} to {name}?"):
        return "Nothing was changed."
    text = "\n".join(map(format_table, tables))
    try:
        append_tables(path, existing, text)
    except (FileRefusedError, OutputError):
        write_output("the tables", lambda out: _write_utf8(f"\n{text}\n", out))  # keep the answers
        raise
    return f"Added {which} to {name}."


def _print_or_append(
    proposals: Sequence[Proposal], path: Path, existing: bytes, *, writes: bool
) -> str:
    """Print or append the tables, those in doubt as comments. Return a sentence about that."""
    tables = [format_table(table) for table in map(propose_table, proposals) if table]
    comments = list(format_undecided(proposals, existing))
    name, text = safe(str(path)), "\n".join([*tables, *comments])
    parts = [count(len(tables), "table")] * bool(tables)
    parts += [count(len(comments), "commented-out table")] * bool(comments)
    if not text:
        outcome = f"Nothing to add to {name}."
    elif writes:
        append_tables(path, existing, text)
        outcome = f"Added {' and '.join(parts)} to {name}."
    else:
        _show([Text("")], sys.stderr)
        write_output("the tables", lambda out: _write_utf8(text, out))
        outcome = f"Nothing was changed. --write appends this to {name}."
    if doubts := sum(bool(proposal.doubt) for proposal in proposals):
        outcome += f" On a terminal, init asks about {count(doubts, 'family', 'families')}."
    return outcome


def _write_utf8(text: str, out: TextIO) -> None:
    """Write TOML, which is UTF-8 in every locale."""
    if buffer := getattr(out, "buffer", None):
        buffer.write(text.encode())
    else:
        out.write(text)


def _show(parts: Iterable[RenderableType], out: TextIO) -> None:
    if out is sys.stdout:
        write_rendered(parts, "the result")
    else:
        color = should_use_color(out, os.environ)
        write_renderables(parts, out, width=terminal_width(), color=color)
