"""Run `guard`: snapshot etcd, run the command, and report what it left behind."""

import asyncio
import contextlib
import dataclasses
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.guard.baseline import (
    apply_baseline,
    build_baseline,
    format_baseline,
    parse_baseline,
)
from lockdoctor.commands.guard.child_process import require_command, run_command
from lockdoctor.commands.guard.compare import GuardRequest, find_leftovers, take_snapshot
from lockdoctor.commands.guard.expiries import ExpiryWatch
from lockdoctor.commands.guard.junit_file import INTERRUPTED, JunitFile
from lockdoctor.commands.guard.leftovers import (
    BaselineEntry,
    GuardReport,
    ReplayGap,
    Snapshot,
)
from lockdoctor.commands.guard.options import GuardFlags
from lockdoctor.commands.guard.render import (
    MAX_LISTED,
    format_details,
    format_summary,
    table_lines,
    write_guard_json,
    write_junit,
)
from lockdoctor.config.clusters import select_cluster
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.errors import NO_RESPONSE_ERRORS, ConfigError, InputError, InputMissingError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.cluster_guard import ClusterGuard
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.local_server import temporary_etcd
from lockdoctor.etcd.wal import select_revoked
from lockdoctor.files.inputs import GUARD_BASELINE, read_text
from lockdoctor.files.safe_writes import BASELINE, check_output_path, write_file
from lockdoctor.lint.linter import require_extra
from lockdoctor.options.cluster import EVERY_KEY, select_prefixes
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.sources import ProcessFlags
from lockdoctor.output.progress import display_progress
from lockdoctor.processes.source_types import ProcessSource
from lockdoctor.processes.sources import create_process_sources
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import DeferredSignals, SignalAwareRunner
from lockdoctor.runtime.terminal import is_live_terminal, print_message, write_output
from lockdoctor.scan.prepare import load_config, resolve_connection_settings
from lockdoctor.source.by_lint.evidence import find_leaking_code
from lockdoctor.source.by_lint.loading import map_sessions
from lockdoctor.source.by_lint.session_map import SessionMap
from lockdoctor.source.code_search import CodeSearch, WantedLock
from lockdoctor.source.tree import Holder, RunLimit

DEFAULT_PREFIX = "/guard/"
"""The value of ETCD_PREFIX with --start-etcd, if no prefix was given."""


def run_guard(flags: GuardFlags) -> int:
    with JunitFile(flags.junit) as junit:
        require_command(flags.command)
        baseline = _load_baseline(flags)
        with require_extra():
            source = (map_sessions(flags.source) or SessionMap()) if flags.source else None
        return _guard_command(flags, source, baseline, junit)


def _guard_command(
    flags: GuardFlags,
    source: SessionMap | None,
    baseline: tuple[BaselineEntry, ...],
    junit: JunitFile,
) -> int:
    """Run the command, and report what it has left in etcd."""
    with DeferredSignals() as interruptions, _prepare_etcd(flags) as (settings, request, environ):
        if interruptions.received:
            return ExitStatus.INTERRUPTED
        # Reject a bad --pprof before the command runs. Dump files may not exist yet.
        _build_sources(dataclasses.replace(flags, pprof_file=[]), settings, SystemClock())
        before = _run_connected(settings, lambda cluster, _: take_snapshot(cluster, request))
        interruptions.install()  # reading etcd replaced the signal handlers
        clock = SystemClock()
        watch = ExpiryWatch(partial(_connect_apart, settings, clock), clock, request, before)
        status, interrupted = run_command(
            flags.command,
            environ,
            lambda has_exited: asyncio.run(watch.watch_command(has_exited)),
            keeps_stdout=flags.format != OutputFormat.JSON,
        )
        if interrupted:
            print_message(INTERRUPTED)
            return status or ExitStatus.INTERRUPTED
        try:
            report = _collect_leftovers(flags, settings, request, before, watch)
        except NO_RESPONSE_ERRORS as error:
            if not status:
                raise
            print_message(str(error))  # the command's own failure takes precedence
            junit.write_error(str(error))
            return status
        finally:
            interruptions.install()
        report = _add_closed(report, request.etcd_directory)
        if flags.fail_on_expiry:
            report = replace(report.with_leftovers(report.expired), expired=())
        if source:
            report = _add_code(report, source, request.policy)
        report = _apply_baseline(flags, report, baseline)
        if source and flags.source and flags.format != OutputFormat.JSON:
            limit = RunLimit(is_interrupted=lambda: interruptions.received)
            report = _add_lists(report, CodeSearch(flags.source, source, limit))
        return _report_result(flags, report, status, junit)


def _collect_leftovers(
    flags: GuardFlags,
    settings: ConnectionSettings,
    request: GuardRequest,
    before: Snapshot,
    watch: ExpiryWatch,
) -> GuardReport:
    """Connect to etcd and find the leftovers, showing progress on a terminal."""
    is_terminal = is_live_terminal(sys.stderr, os.environ) and not flags.quiet

    async def compare(cluster: Cluster, clock: SystemClock) -> GuardReport:
        sources = _build_sources(flags, settings, clock)
        # Keep watching: a lock that expires before its first sample here would be in neither list.
        async with watch.watching():
            with display_progress(sys.stderr, is_terminal=is_terminal) as bar:
                report = await find_leftovers(
                    cluster, clock, request, before, watch.writes, bar, sources
                )
            return await watch.add_expired(report)

    return _run_connected(settings, compare)


def _add_closed(report: GuardReport, etcd_directory: Path | None) -> GuardReport:
    """Add the mutexes that only Close freed to the leftovers, if etcd's log is at hand."""
    listed = {lock.identity for lock in (*report.leftovers, *report.expired)}
    locks = {lock.key: lock for lock in report.maybe_closed if lock.key}
    locks = {key: lock for key, lock in locks.items() if key.hold not in listed}
    revoked = select_revoked(etcd_directory, locks) if etcd_directory and locks else None
    closed = (replace(locks[key], was_closed=True) for key in revoked or ())
    undecided = tuple(locks.values()) if revoked is None else ()
    return replace(report.with_leftovers(closed), maybe_closed=undecided)


def _add_code(report: GuardReport, source: SessionMap, policy: Policy) -> GuardReport:
    """Return the report with the code that probably caused its leftovers."""
    sessions = []
    for leftover in report.leftovers:
        key = leftover.key or report.last_keys.get(leftover.lease_id)
        lock = group_into_locks([key], b"", policy)[0] if key else None
        sessions.append((report.creators.get(leftover.lease_id), lock))
    return replace(
        report,
        suspect_code=tuple(find_leaking_code(sessions, source)),
        has_unusable_source=not (source.sites or source.callers or source.leaks),
    )


def _add_lists(report: GuardReport, search: CodeSearch) -> GuardReport:
    """Return the report with a `Code` list for each lock in its table."""
    rows = (*report.leftovers, *report.expired)[:MAX_LISTED]
    locks = {row.name: row.lock for row in rows if row.lock}
    if not locks:
        return report
    wanted = [
        WantedLock.by_name(lock, Holder(), search.sessions.callers) for lock in locks.values()
    ]
    found = search.run(wanted, locks)
    return replace(
        report,
        lock_code={lock_id.name: listed for lock_id, listed in found.lists.items()},
        source_root=search.directory,
        coverage_gaps=(*report.coverage_gaps, *found.gaps),
    )


def _build_sources(
    flags: GuardFlags, settings: ConnectionSettings, clock: SystemClock
) -> tuple[ProcessSource, ...]:
    process_flags = ProcessFlags(pprof=flags.pprof, pprof_file=flags.pprof_file, no_metrics=True)
    return create_process_sources(process_flags, settings, clock, has_window=False)


def _load_baseline(flags: GuardFlags) -> tuple[BaselineEntry, ...]:
    """Read the --baseline file. With --write-baseline, only check that it can be written."""
    if flags.baseline is None:
        if flags.write_baseline:
            raise ConfigError("--write-baseline needs --baseline FILE.")
        return ()
    if flags.write_baseline:
        check_output_path(flags.baseline, BASELINE)
        return ()
    try:
        return parse_baseline(read_text(flags.baseline, GUARD_BASELINE))
    except InputMissingError as error:
        advice = "Add --write-baseline to create it."
        raise InputError("guard baseline", flags.baseline, error.reason, advice) from error
    except ValueError as error:
        advice = "Fix the line, or replace the file with --write-baseline."
        raise InputError("guard baseline", flags.baseline, str(error), advice) from error


@contextlib.contextmanager
def _prepare_etcd(
    flags: GuardFlags,
) -> Iterator[tuple[ConnectionSettings, GuardRequest, dict[str, str]]]:
    """
    Provide the connection settings, the request and the command's environment.

    With --start-etcd, a throwaway etcd runs for the duration of the block.
    """
    config = load_config(flags)
    if not flags.start_etcd:
        config = select_cluster(config, flags, os.environ)
        prefixes = select_prefixes(flags, config.tables)
        request = GuardRequest(prefixes, config.build_policy(Limits()), flags.window_s)
        yield resolve_connection_settings(flags, config, os.environ), request, dict(os.environ)
        return
    if flags.endpoints or flags.cluster or flags.discovery_srv:
        raise ConfigError("--start-etcd cannot be combined with --endpoints or --cluster.")
    prefixes = select_prefixes(flags, ()) if flags.selects_keys else (EVERY_KEY,)
    with temporary_etcd() as server:
        # Drop the user's credentials and certificates, which are for another etcd.
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("ETCDCTL_") or name == "ETCDCTL_API"
        }
        overrides = {
            "ETCD_ENDPOINTS": server.address,
            "ETCDCTL_ENDPOINTS": server.address,
            "ETCD_PREFIX": os.fsdecode(prefixes[0]) or DEFAULT_PREFIX,
        }
        settings = ConnectionSettings(endpoints=(server.endpoint,))
        request = GuardRequest(
            prefixes, config.build_policy(Limits()), flags.window_s, server.directory
        )
        yield settings, request, inherited | overrides


def _run_connected[T](
    settings: ConnectionSettings, work: Callable[[Cluster, SystemClock], Awaitable[T]]
) -> T:
    """Run `work` on a new connection, which cannot suffer from what the command did to etcd."""

    async def connected() -> T:
        clock = SystemClock()
        async with await connect(settings, clock) as cluster:
            return await work(cluster, clock)

    return SignalAwareRunner().run(connected())


@contextlib.asynccontextmanager
async def _connect_apart(
    settings: ConnectionSettings, clock: SystemClock
) -> AsyncIterator[Cluster]:
    """Connect without sharing the run's cluster ID, so that a mismatch here cannot end the run."""
    own_settings = dataclasses.replace(settings, identity=ClusterGuard())
    async with await connect(own_settings, clock) as cluster:
        yield cluster


def _apply_baseline(
    flags: GuardFlags, report: GuardReport, baseline: tuple[BaselineEntry, ...]
) -> GuardReport:
    """Return the report without the accepted leftovers. --write-baseline first accepts them all."""
    if flags.baseline and flags.write_baseline:
        baseline = build_baseline(report.leftovers)
        text = format_baseline(baseline)
        write_file(flags.baseline, BASELINE, lambda out: out.write(text))
    unaccepted, stale = apply_baseline(report.leftovers, baseline)
    accepted_count = len(report.leftovers) - len(unaccepted)
    return replace(
        report, leftovers=tuple(unaccepted), accepted_count=accepted_count, unused_entries=stale
    )


def _report_result(
    flags: GuardFlags, report: GuardReport, command_status: int, junit: JunitFile
) -> int:
    """
    Write all requested outputs, and return the exit status.

    If the command itself failed, its status is returned.
    """
    status = _decide_status(flags, report)
    junit.write(partial(write_junit, report, is_inconclusive=status is ExitStatus.NOT_EXAMINED))
    if flags.format == OutputFormat.JSON:
        write_output("the report", partial(write_guard_json, report, command_status))
    else:
        with contextlib.suppress(OSError):  # the terminal is gone
            sys.stderr.writelines(f"{line}\n" for line in table_lines(report))
            print_message(format_summary(report))
            sys.stderr.writelines(f"{line}\n" for line in format_details(report))
    return command_status or status


def _decide_status(flags: GuardFlags, report: GuardReport) -> ExitStatus:
    """Return the exit status for a command that succeeded."""
    if flags.require_writes and report.has_written is False:
        return ExitStatus.NOT_EXAMINED
    if report.leftovers:
        return ExitStatus.FINDINGS
    is_inconclusive = report.may_have_missed_sessions or report.replay_gap is ReplayGap.UNFINISHED
    return ExitStatus.NOT_EXAMINED if is_inconclusive else ExitStatus.NOTHING_FOUND
