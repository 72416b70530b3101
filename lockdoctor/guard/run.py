"""Runs `guard`: a picture of etcd, the command, and what it left behind."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import sys
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from lockdoctor.errors import NO_ANSWER, ConfigError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.server.temporary_etcd import own_etcd
from lockdoctor.files.kinds import BASELINE, JUNIT
from lockdoctor.files.outputs import require_place, write_file
from lockdoctor.guard.baseline import KnownLeftover, entries_of, parse_baseline, without_known
from lockdoctor.guard.child import require_command, run_command
from lockdoctor.guard.document import write_guard_json
from lockdoctor.guard.junit import write_junit
from lockdoctor.guard.leftovers import Picture
from lockdoctor.guard.options import GuardFlags
from lockdoctor.guard.report import GuardReport
from lockdoctor.guard.steps import GuardRequest, find_leftovers, take_picture
from lockdoctor.guard.words import baseline_text, details, summary
from lockdoctor.lint import lint_paths
from lockdoctor.locks.policy import Policy
from lockdoctor.pages.progress import progress
from lockdoctor.ports import Cluster
from lockdoctor.processes.port import ProcessSource
from lockdoctor.processes.sources import process_sources
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.config.file import Config, find_config, read_config
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.options.format import OutputFormat
from lockdoctor.runtime.options.prefixes import EVERY_KEY, prefixes
from lockdoctor.runtime.options.processes import ProcessFlags
from lockdoctor.runtime.signals import Interruptions, Signals
from lockdoctor.runtime.terminal import is_live_terminal, print_message, write_output
from lockdoctor.scan.run import settings_of
from lockdoctor.scan.source import leaking_code, of_sessions
from lockdoctor.wording import printable

PREFIX = "/guard/"
"""The prefix for the command where none is given."""

_Result = TypeVar("_Result")


def run_guard(flags: GuardFlags) -> int:
    """Run the command, and report what it left behind."""
    require_command(flags.command)
    known = _known(flags)
    code = of_sessions(lint_paths([flags.source])) if flags.source else []
    if flags.junit:
        require_place(flags.junit, JUNIT)
    with Interruptions() as interruptions, _etcd(flags) as (settings, request, environ):
        if interruptions.received:
            return ExitStatus.INTERRUPTED
        _sources(
            dataclasses.replace(flags, pprof_file=[]), settings, SystemClock()
        )  # an error ends it now
        before = _read(settings, lambda cluster, _: take_picture(cluster, request))
        interruptions.install()  # the read had its own handlers
        shows_text = flags.format != OutputFormat.JSON
        status, interrupted = run_command(flags.command, environ, keeps_stdout=shows_text)
        if interrupted:
            print_message("Interrupted. What the command left in etcd was not examined.")
            return status or ExitStatus.INTERRUPTED
        try:
            report = _compare(flags, settings, request, before)
        except NO_ANSWER as failed:
            if not status:
                raise
            print_message(str(failed))  # the status of the command comes first
            return status
        finally:
            interruptions.install()
        if code and report.leftovers:
            openers = (report.openers.get(each.lease_id) for each in report.leftovers)
            report = replace(report, code=tuple(leaking_code(openers, code)))
        return _write(flags, report, known, status)


def _compare(
    flags: GuardFlags, settings: ConnectionSettings, request: GuardRequest, before: Picture
) -> GuardReport:
    """Read what is new in etcd, and the processes that might have opened it."""
    is_terminal = is_live_terminal(sys.stderr, os.environ) and not flags.quiet

    async def compare(cluster: Cluster, clock: SystemClock) -> GuardReport:
        sources = _sources(flags, settings, clock)
        with progress(sys.stderr, is_terminal=is_terminal) as bar:
            return await find_leftovers(cluster, clock, request, before, bar, sources)

    return _read(settings, compare)


def _sources(
    flags: GuardFlags, settings: ConnectionSettings, clock: SystemClock
) -> tuple[ProcessSource, ...]:
    named = ProcessFlags(pprof=flags.pprof, pprof_file=flags.pprof_file, no_metrics=True)
    return process_sources(named, settings, clock, watches=False)


def _known(flags: GuardFlags) -> tuple[KnownLeftover, ...]:
    """Return the entries of the baseline; none where this run writes it."""
    if flags.baseline is None:
        if flags.write_baseline:
            raise ConfigError("--write-baseline needs a file. Add `--baseline FILE`.")
        return ()
    if flags.write_baseline:
        require_place(flags.baseline, BASELINE)
        return ()
    try:
        return parse_baseline(flags.baseline.read_text(encoding="utf-8"))
    except OSError as error:
        raise ConfigError(
            f"Cannot read {flags.baseline}: {error.strerror}. Add --write-baseline to create it."
        ) from error
    except ValueError as error:
        raise ConfigError(
            f"Cannot read {flags.baseline}: {error}. Correct it, or add --write-baseline."
        ) from error


@contextlib.contextmanager
def _etcd(flags: GuardFlags) -> Iterator[tuple[ConnectionSettings, GuardRequest, dict[str, str]]]:
    """Return the etcd to read, the keys, and the environment of the command."""
    file = read_config(find_config(flags.config, os.environ))
    if not flags.start_etcd:
        request = _request(flags, file, prefixes(flags, file.rules))
        yield settings_of(flags, file, os.environ), request, dict(os.environ)
        return
    if flags.endpoints or flags.cluster or flags.discovery_srv:
        raise ConfigError("--start-etcd and --endpoints exclude each other. Give one of them.")
    named = prefixes(flags, ()) if flags.are_given else (EVERY_KEY,)
    with own_etcd() as server:
        # The user's own account and certificates are not for this etcd.
        kept = {k: v for k, v in os.environ.items() if not k.startswith("ETCDCTL_")}
        version = {k: v for k, v in os.environ.items() if k == "ETCDCTL_API"}
        own = {
            "ETCD_ENDPOINTS": server.address,
            "ETCDCTL_ENDPOINTS": server.address,
            "ETCD_PREFIX": os.fsdecode(named[0]) or PREFIX,
        }
        settings = ConnectionSettings(endpoints=(server.endpoint,))
        yield settings, _request(flags, file, named), kept | version | own


def _request(flags: GuardFlags, file: Config, named: tuple[bytes, ...]) -> GuardRequest:
    return GuardRequest(
        prefixes=named,
        policy=Policy(rules=file.rules, recipes=file.book),
        window_s=flags.window_s,
        is_alone=flags.start_etcd,
    )


def _read(
    settings: ConnectionSettings, work: Callable[[Cluster, SystemClock], Awaitable[_Result]]
) -> _Result:
    """Connect for one step: no connection stays open while the command runs."""

    async def connected() -> _Result:
        clock = SystemClock()
        async with await connect(settings, clock) as cluster:
            return await work(cluster, clock)

    return Signals().run(connected())


def _write(
    flags: GuardFlags, report: GuardReport, known: tuple[KnownLeftover, ...], status: int
) -> int:
    """Write the report where it is wanted, and return the exit status."""
    named = [(each, printable(each.name)) for each in report.leftovers]
    if flags.baseline and flags.write_baseline:
        known = entries_of(named)
        text = baseline_text(known)
        write_file(flags.baseline, BASELINE, lambda out: out.write(text))
    left, stale = without_known(named, known)
    accepted = len(named) - len(left)
    report = replace(report, leftovers=tuple(left), known=accepted, stale=stale)
    if flags.junit:
        write_file(flags.junit, JUNIT, lambda out: write_junit(report, out))
    if flags.format == OutputFormat.JSON:
        write_output("the report", partial(write_guard_json, report, status))
    else:
        print_message(summary(report))
        with contextlib.suppress(OSError):  # the terminal is gone
            sys.stderr.writelines(f"{line}\n" for line in details(report))
    if status:
        return status
    if flags.require_writes and report.has_written is False:
        return ExitStatus.NOT_EXAMINED
    return ExitStatus.FINDINGS if report.leftovers else ExitStatus.NOTHING_FOUND
