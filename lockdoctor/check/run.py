"""Runs a check: reads once, adds earlier readings, judges and reports."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from lockdoctor.check.health import CheckResult, FailedCheck
from lockdoctor.check.metrics import IN_SECONDS, NAMES, MetricLimits
from lockdoctor.check.options import CheckFlags, StatusFlags
from lockdoctor.check.ranges import Range, in_seconds, parse_range
from lockdoctor.check.report import error_text, notifier_of, reporter_of
from lockdoctor.errors import ConfigError, WrongClusterError
from lockdoctor.files.own_files import require_writable
from lockdoctor.locks.policy import Policy
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.config.file import find_config, read_config
from lockdoctor.runtime.options.processes import only_addresses
from lockdoctor.runtime.options.run import JournalFlags
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.report import scan_dependencies, scan_request
from lockdoctor.scan.run import addresses, examine, settings_of

if TYPE_CHECKING:
    from lockdoctor.check.treat import UnattendedRun
    from lockdoctor.etcd.connection.settings import ConnectionSettings
    from lockdoctor.verdicts.report.report import Report

ENDED = "A signal ended the check before its first result. Run it again."


def run_check(flags: CheckFlags) -> int:
    """Run a check, report the result, and return the exit status."""
    reporter = replace(reporter_of(flags), cluster=flags.cluster or "")
    reporter.begin()
    clock = SystemClock()
    started_at = clock.now()

    def failed(why: str) -> FailedCheck:
        return FailedCheck(at=started_at, took_s=clock.now() - started_at, why=why)

    try:
        metric_limits = limits_of(flags)
        file = read_config(find_config(flags.config, os.environ))
        request = replace(
            scan_request(flags, file, "check"), leaves_out_settled=not reporter.lists_locks
        )
        settings = settings_of(flags, file, os.environ)
        name = flags.cluster or addresses(settings)
        reporter = replace(reporter, cluster=name, notifier=notifier_of(flags, file, name))
        if flags.treat:
            from lockdoctor.check.treat import treatment_policy  # noqa: PLC0415  # as below

            request = replace(request, policy=treatment_policy(request.policy))
            _require_own_journal(flags)
        dependencies = replace(
            scan_dependencies(flags, file, settings, request), others=only_addresses(flags)
        )
        examined = examine(settings, request, dependencies, flags.timeout_s)
    except KeyboardInterrupt:
        return reporter.report(failed(ENDED), by_signal=True)
    except WrongClusterError as wrong:
        print_message(str(wrong))
        return reporter.report(failed(str(wrong)))
    except Exception as error:  # noqa: BLE001  # monitoring must be informed of any error
        return reporter.report(failed(error_text(error)))
    unattended, by_signal = None, examined.by_signal
    if flags.treat and not by_signal:
        try:
            treated = _treat(settings, flags, examined.report, request.policy)
            unattended, by_signal = treated.unattended, treated.by_signal
        except KeyboardInterrupt:  # it arrived before the run
            by_signal = True
    return reporter.report(
        CheckResult(
            report=examined.report,
            took_s=clock.now() - started_at,
            limits=metric_limits,
            first_run_unknown=flags.first_run_unknown,
            problems=wrong_cluster(settings),
            unattended=unattended,
        ),
        by_signal=by_signal,
    )


def _require_own_journal(journal: JournalFlags) -> None:
    """Refuse a journal that is not lockdoctor's; other faults are reported later."""
    from lockdoctor.treatment.record.file import JOURNAL, journal_path  # noqa: PLC0415  # few checks treat

    with contextlib.suppress(OSError):
        require_writable(journal_path(journal.journal, os.environ), JOURNAL)


def wrong_cluster(settings: ConnectionSettings) -> tuple[str, ...]:
    """Return the problem if another cluster has answered since the examination."""
    try:
        settings.identity.require_no_mismatch()
    except WrongClusterError as wrong:
        print_message(str(wrong))
        return (str(wrong),)
    return ()


def _treat(
    settings: ConnectionSettings, flags: CheckFlags, report: Report, policy: Policy
) -> UnattendedRun:
    from lockdoctor.check.treat import treat  # noqa: PLC0415  # loads the treatment code
    from lockdoctor.treatment.act.note_freed import note_freed  # noqa: PLC0415  # as above
    from lockdoctor.treatment.record.file import FileJournal, journal_path  # noqa: PLC0415  # few checks treat

    file = FileJournal(journal_path(flags.journal, os.environ))
    run = treat(settings, file, report, policy)
    if run.unattended is not None:
        note_freed(flags, report.cluster.cluster_id, run.unattended.treated)
    return run


def limits_of(flags: StatusFlags) -> MetricLimits:
    """Return the ranges of the metrics."""
    return MetricLimits(
        warning=_ranges("--warning", flags.warning), critical=_ranges("--critical", flags.critical)
    )


def _ranges(flag: str, given: Iterable[str]) -> dict[str, Range]:
    ranges: dict[str, Range] = {}
    for text in given:
        name, _, limit = text.partition("=")
        if name not in NAMES:
            raise ConfigError(
                f"{flag} {text} has another form. Write METRIC=RANGE,"
                f" with one of {', '.join(NAMES)}."
            )
        if name in ranges:
            raise ConfigError(f"{flag} {text} is a second range for {name}. Give one of them.")
        try:
            ranges[name] = parse_range(in_seconds(limit) if name in IN_SECONDS else limit)
        except ValueError as error:
            raise ConfigError(f"{flag} {text}: {error}.") from error
    return ranges
