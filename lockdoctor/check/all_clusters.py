"""Checks every cluster of lockdoctor.toml, several at a time."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import time
from collections.abc import Iterable

from msgspec.structs import replace

from lockdoctor.check.clusters import ClusterChecks
from lockdoctor.check.health import AnyCheckResult, CheckResult, FailedCheck
from lockdoctor.check.metrics import MetricLimits
from lockdoctor.check.options import CheckFlags
from lockdoctor.check.report import error_text, notifier_of, reporter_of
from lockdoctor.check.run import ENDED, limits_of, wrong_cluster
from lockdoctor.errors import ConfigError
from lockdoctor.files.paths import HistoryPlace
from lockdoctor.history.settings import history_path
from lockdoctor.ports import StopRequest
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.config.file import Config, find_config, read_config
from lockdoctor.runtime.config.given import for_scan, given_flags
from lockdoctor.runtime.signals import Signals
from lockdoctor.runtime.terminal import print_message
from lockdoctor.runtime.thread import run_in_thread
from lockdoctor.scan.report import scan_request
from lockdoctor.scan.run import RunDependencies, examine_within, settings_of
from lockdoctor.scan.steps.request import ScanRequest

_OF_ONE_CLUSTER = ("cluster", "endpoints", "discovery_srv", "treat", "pcap", "etcd_log")
"""The options that concern one cluster."""


def check_clusters(flags: CheckFlags) -> int:
    """Check the clusters, report the result, and return the exit status."""
    reporter = reporter_of(flags)
    reporter.begin()
    clock = SystemClock()
    started_at = clock.now()
    try:
        file = read_config(find_config(flags.config, os.environ))
        _require_clusters(flags, file)
        reporter = replace(reporter, notifier=notifier_of(flags, file))
        request = replace(
            scan_request(flags, file, "check"), leaves_out_settled=not reporter.lists_locks
        )
        runs = _Runs(flags, file, request, limits_of(flags), history_path(flags, os.environ))
    except Exception as error:  # noqa: BLE001  # monitoring must be informed of any error
        return reporter.report(FailedCheck(at=started_at, took_s=0.0, why=error_text(error)))
    signals, by_signal = Signals(runs.stop), False
    try:
        signals.run(runs.all())
    except KeyboardInterrupt:  # a second signal: the clusters that are done are reported
        by_signal = True
    took_s = clock.now() - started_at
    missing = FailedCheck(at=started_at, took_s=took_s, why=ENDED)
    by_name = {name: runs.done.get(name, missing) for name in file.clusters}
    checks = ClusterChecks(by_name=by_name, took_s=took_s)
    return reporter.report(checks, by_signal=by_signal or signals.received)


class _StopAll(StopRequest):
    """Passes a request to end on to the runs of all clusters."""

    def __init__(self) -> None:
        super().__init__()
        self._runs: list[StopRequest] = []

    def new(self) -> StopRequest:
        self._runs.append(StopRequest())
        return self._runs[-1]

    def request(self, reason: str) -> None:
        super().request(reason)
        for run in self._runs:
            run.request(reason)


class _Runs:
    """The runs over all clusters, each with a time limit of its own."""

    def __init__(
        self,
        flags: CheckFlags,
        file: Config,
        request: ScanRequest,
        limits: MetricLimits,
        history: HistoryPlace | None,
    ) -> None:
        self.stop = _StopAll()
        self.done: dict[str, AnyCheckResult] = {}
        self._flags, self._file, self._request = flags, file, request
        self._limits, self._history = limits, history
        self._printed = set[str]()

    async def all(self) -> None:
        """Check the clusters in parallel; a failure concerns its own cluster."""
        places = asyncio.Semaphore(self._flags.parallel)

        async def one(name: str) -> None:
            async with places:
                if self.stop.reason is None:
                    self.done[name] = await self._result(name)

        await asyncio.gather(*map(one, self._file.clusters))

    async def _result(self, name: str) -> AnyCheckResult:
        clock = SystemClock()
        started_at = clock.now()
        try:
            return await self._check(name, clock, started_at)
        except Exception as error:  # noqa: BLE001  # as above
            why = error_text(error)
            return FailedCheck(at=started_at, took_s=clock.now() - started_at, why=why)

    async def _check(self, name: str, clock: SystemClock, started_at: float) -> CheckResult:
        flags, stop = dataclasses.replace(self._flags, cluster=name), self.stop.new()
        settings = await run_in_thread(  # it can read DNS records
            lambda: settings_of(flags, self._file, os.environ, self._print_once, may_ask=False),
            until=time.monotonic() + flags.timeout_s,
        )
        given = given_flags(flags, settings, os.environ)
        prefixes = self._request.prefixes if flags.are_given else ()
        dependencies = RunDependencies(
            max_rate=flags.max_rate,
            history=self._history,
            acceptances=self._file.acceptances,
            given=for_scan(given, flags, prefixes),
            quiet=True,
        )
        request = replace(self._request, cluster=name)
        report = await examine_within(settings, request, dependencies, flags.timeout_s, stop)
        return CheckResult(
            report=report,
            took_s=clock.now() - started_at,
            limits=self._limits,
            first_run_unknown=flags.first_run_unknown,
            problems=wrong_cluster(settings),
        )

    def _print_once(self, message: str) -> None:
        if message not in self._printed:
            self._printed.add(message)
            print_message(message)


def _require_clusters(flags: CheckFlags, file: Config) -> None:
    given: Iterable[str] = (name for name in _OF_ONE_CLUSTER if getattr(flags, name))
    if name := next(iter(given), None):
        flag = f"--{name.replace('_', '-')}"
        raise ConfigError(f"{flag} concerns one cluster. Use it without --all-clusters.")
    if not file.clusters:
        where = f"{file.file} has none" if file.file else "no such file exists; see --config"
        raise ConfigError(
            f"--all-clusters needs clusters in lockdoctor.toml, and {where}. Add a [clusters.NAME]."
        )
