"""Run `check` on one cluster, or on all of them."""

import asyncio
import os
import time
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    CheckResult,
    ClusterChecks,
    FailedCheck,
)
from lockdoctor.commands.check.metrics import DURATION_METRICS, METRIC_NAMES, MetricLimits
from lockdoctor.commands.check.options import CheckFlags, CheckFormat, StatusFlags
from lockdoctor.commands.check.ranges import Range, convert_range_to_seconds, parse_range
from lockdoctor.commands.check.reporter import CheckReporter, build_reporter, error_text, load_job
from lockdoctor.config.file import Config
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ConfigError, WrongClusterError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.options.cluster import select_prefixes
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.runtime.thread import run_in_thread
from lockdoctor.scan.bootstrap import execute_scan, execute_scan_async
from lockdoctor.scan.prepare import (
    Run,
    build_scan_request,
    default_to_all_keys,
    load_config,
    prepare_run,
    split_by_cluster,
)
from lockdoctor.scan.request import ScanMode, ScanRequest
lazy from lockdoctor.commands.check.changes import build_change_printer  # only with --changes
lazy from lockdoctor.commands.check.remediate import (  # only with --treat
    prepare_remediation,
    remediate_leaks,
)

INTERRUPTED_MESSAGE = "Interrupted by a signal before the first result."


def run_check(flags: CheckFlags) -> int:
    """Check one cluster or all of them, report the result, and return the exit status."""
    reporter = build_reporter(flags)
    if flags.changes:
        reporter = replace(reporter, changes=build_change_printer(flags), job=load_job(flags))
    with reporter.running():
        return _Check(flags, reporter).run()


class _Check:
    """One run of `check`. However it ends, the result goes to every output."""

    def __init__(self, flags: CheckFlags, reporter: CheckReporter) -> None:
        self._flags = flags
        self._reporter = replace(reporter, cluster=flags.cluster or "")
        """
        The reporter, which gets its job and its cluster step by step during setup.

        If setup fails, the failure is reported with whatever is known by then.
        """
        self._clock = SystemClock()
        self._started_at = self._clock.now()
        self._by_signal = False

    def run(self) -> int:
        """Check, report the result, and return the exit status."""
        flags = self._flags
        outcome: CheckOutcome
        try:
            self._reporter = self._reporter.with_alerts(flags)
            limits = parse_metric_limits(flags)
            check = self._check_all if flags.all_clusters else self._check_one
            outcome = check(load_config(flags), limits)
        except KeyboardInterrupt:
            outcome, self._by_signal = self._fail(INTERRUPTED_MESSAGE, self._started_at), True
        except WrongClusterError as error:
            print_message(str(error))
            outcome = self._fail(str(error), self._started_at)
        except Exception as error:  # noqa: BLE001  # monitoring must be informed of any error
            outcome = self._fail(error_text(error), self._started_at)
        return self._reporter.report(outcome, by_signal=self._by_signal)

    def _check_one(self, config: Config, limits: MetricLimits) -> CheckResult:
        """Check the one cluster that the flags select, and run --treat."""
        flags = self._flags
        run = prepare_run(self._select_keys(config), ScanMode.CHECK, config)
        self._reporter = replace(self._reporter, cluster=run.cluster_label)
        self._reporter = self._reporter.with_config(flags, config)
        if flags.treat:
            run = prepare_remediation(run)
        scanned = execute_scan(run, self._build_request(run))
        unattended, self._by_signal = None, scanned.by_signal
        if flags.treat and not self._by_signal:
            try:
                unattended, self._by_signal = remediate_leaks(run, scanned.report)
            except KeyboardInterrupt:  # the signal arrived outside the remediation's own handlers
                self._by_signal = True
        result = self._build_result(run, scanned.report, limits, self._started_at)
        return replace(result, remediation=unattended)

    def _check_all(self, config: Config, limits: MetricLimits) -> ClusterChecks:
        """Check up to --parallel clusters at a time. A failure affects only its own cluster."""
        selected = self._select_keys(config)
        clusters = split_by_cluster(selected, config)
        # Validate the settings that all clusters share first, so that an error in them is reported
        # once and not for each cluster.
        select_prefixes(selected, config.tables)
        resolve_scan_history(self._flags, os.environ, config)
        self._reporter = self._reporter.with_config(self._flags, config)
        stop, slots = _BroadcastStop(), asyncio.Semaphore(self._flags.parallel)
        printed = set[str]()
        results: dict[str, AnyCheckResult] = {}

        def warn_once(message: str) -> None:
            if message not in printed:
                printed.add(message)
                print_message(message)

        async def check_cluster(flags: CheckFlags) -> AnyCheckResult:
            started_at, own_stop = self._clock.now(), stop.create_child()
            try:
                run = await run_in_thread(  # SRV discovery can block on DNS
                    lambda: prepare_run(
                        flags, ScanMode.CHECK, config, warn=warn_once, may_ask=False
                    ),
                    until=time.monotonic() + flags.timeout_s,
                )
                report = await execute_scan_async(run, self._build_request(run), own_stop)
                return self._build_result(run, report, limits, started_at)
            except Exception as error:  # noqa: BLE001  # the other clusters must still be checked
                return self._fail(error_text(error), started_at)

        async def check_when_free(name: str) -> None:
            async with slots:
                if stop.reason is None:
                    results[name] = await check_cluster(clusters[name])

        async def check_each() -> None:
            await asyncio.gather(*map(check_when_free, clusters))

        signals = SignalAwareRunner(stop)
        try:
            signals.run(check_each())
            self._by_signal = signals.received
        except KeyboardInterrupt:  # a second signal: report the clusters that have finished
            self._by_signal = True
        unfinished = self._fail(INTERRUPTED_MESSAGE, self._started_at)
        results.update(_share_empty_history(results))
        by_name = {name: results.get(name, unfinished) for name in clusters}
        return ClusterChecks(by_name=by_name, took_s=unfinished.took_s)

    def _select_keys(self, config: Config) -> CheckFlags:
        """Return the flags for the scan. The job is still identified by the flags as given."""
        # --treat deletes keys, and a script may act on JSON, so neither gets all keys by default.
        if self._flags.treat or self._flags.format == CheckFormat.JSON:
            return self._flags
        return default_to_all_keys(self._flags, config)

    def _build_request(self, run: Run[CheckFlags]) -> ScanRequest:
        return replace(build_scan_request(run), uses_verdict_cache=not self._reporter.lists_locks)

    def _build_result(
        self, run: Run[CheckFlags], report: Report, limits: MetricLimits, started_at: float
    ) -> CheckResult:
        return CheckResult(
            report=report,
            took_s=self._clock.now() - started_at,
            limits=limits,
            first_run_unknown=run.flags.first_run_unknown,
            problems=_check_cluster_identity(run.settings),
            policy=run.policy,
            acceptances=run.config.acceptances,
        )

    def _fail(self, reason: str, started_at: float) -> FailedCheck:
        return FailedCheck(at=started_at, took_s=self._clock.now() - started_at, reason=reason)


def _share_empty_history(results: Mapping[str, AnyCheckResult]) -> dict[str, CheckResult]:
    """
    If one cluster's check found the history empty, return all the results with that fact.

    The clusters that came later found the runs that this same process had just stored. Those do not
    show that the history outlives the process.
    """
    checked = {name: check for name, check in results.items() if isinstance(check, CheckResult)}
    if not any(check.report.is_history_empty for check in checked.values()):
        return {}
    return {
        name: replace(check, report=replace(check.report, is_history_empty=True))
        for name, check in checked.items()
    }


def _check_cluster_identity(settings: ConnectionSettings) -> tuple[str, ...]:
    """Print and return the error if a different cluster has answered; otherwise return ()."""
    try:
        settings.identity.require_no_mismatch()
    except WrongClusterError as error:
        print_message(str(error))
        return (str(error),)
    return ()


def parse_metric_limits(flags: StatusFlags) -> MetricLimits:
    """Parse the -w and -c thresholds."""
    return MetricLimits(
        warning=_parse_thresholds("--warning", flags.warning),
        critical=_parse_thresholds("--critical", flags.critical),
    )


def _parse_thresholds(flag: str, texts: Iterable[str]) -> dict[str, Range]:
    """Parse the METRIC=RANGE values of one flag into ranges by metric name."""
    ranges: dict[str, Range] = {}
    for text in texts:
        name, _, limit = text.partition("=")
        if name not in METRIC_NAMES:
            raise ConfigError(
                f"{flag} {text} is invalid. Write METRIC=RANGE, with"
                f" one of {', '.join(METRIC_NAMES)}."
            )
        if name in ranges:
            raise ConfigError(f"{flag} {text} is a second range for {name}. Keep only one.")
        try:
            ranges[name] = parse_range(
                convert_range_to_seconds(limit) if name in DURATION_METRICS else limit
            )
        except ValueError as error:
            raise ConfigError(f"{flag} {text}: {error}.") from error
    return ranges


class _BroadcastStop(StopRequest):
    """A stop request that is forwarded to the scan of every cluster."""

    def __init__(self) -> None:
        super().__init__()
        self._children: list[StopRequest] = []

    def create_child(self) -> StopRequest:
        """Return a stop request for one cluster's scan. It fires when this request does."""
        self._children.append(StopRequest())
        return self._children[-1]

    def request(self, reason: str) -> None:
        super().request(reason)
        for child in self._children:
            child.request(reason)
