"""
Render a check's result as Prometheus gauges, for node_exporter's textfile collector.

Labels never name a key or a lease: those change constantly, and each would add a time series. Only
locks with a finding are named, up to a limit.

Labels that apply to the whole check, such as `cluster`, also keep the textfiles of different checks
apart. If two files have the same metric with the same labels, node_exporter drops one.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple, TextIO

from prometheus_client import CollectorRegistry, Gauge, generate_latest

from lockdoctor.commands.check import metrics
from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    CheckResult,
    ClusterChecks,
    FailedCheck,
)
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.formatting import display_name, lock_title, printable
from lockdoctor.core.locks.actions import Result
from lockdoctor.core.locks.alarms import KNOWN_ALARMS
from lockdoctor.core.model.verdict import (
    GROUP_VERDICTS,
    HARMLESS_VERDICTS,
    SESSION_VERDICTS,
    Severity,
    VerdictKind,
)
from lockdoctor.core.report.findings import Finding, count_held_locks, count_locks_by_verdict
from lockdoctor.core.report.report import Report
from lockdoctor.remediation.plan.unattended import UnattendedResult

NO_PREFIX = ""
"""The `prefix` label for findings about keyless leases, which belong to no prefix."""

RESERVED_LABELS = frozenset({"alarm", "lock", "prefix", "result", "severity", "verdict"})
"""The label names that the gauges use themselves, and that --label therefore cannot set."""

MAX_LOCK_SERIES = 100
"""How many findings per cluster get their own time series, with the lock's name as a label."""


class LockFinding(NamedTuple):
    """The labels and values of the time series for one finding on a lock."""

    prefix: str
    lock: str
    verdict: str
    severity: Severity
    rank: int
    """1 for the lock's worst finding, 2 for the next, and so on. Only rank 1 triggers an alert."""
    held_s: float
    is_blocking: bool | None
    """Whether other clients wait for the lock, or did in this hold; None if they cannot be seen."""


def lock_findings(report: Report) -> list[LockFinding]:
    """Return the findings about locks, worst first, with one entry per lock name and verdict."""
    found: dict[tuple[str, str], LockFinding] = {}
    ranks: Counter[str] = Counter()
    for verdict, lock in report.located_findings:
        if lock and (key := (lock_title(lock.lock), verdict.kind.value)) not in found:
            ranks[key[0]] += 1
            blocks = None if lock.lock.hides_waiters and not lock.is_blocking else lock.is_blocking
            found[key] = LockFinding(
                printable(lock.prefix), *key, verdict.severity, ranks[key[0]], lock.held_s, blocks
            )
    return list(found.values())


def write_prometheus(check: CheckOutcome, out: TextIO, labels: Mapping[str, str]) -> None:
    """
    Write a check's gauges. A failed check has only `up`, its status, its time and its duration.

    Args:
        labels: Added to every sample. With several clusters, `cluster` is set to each one's name.
    """
    gauges = CheckGauges()
    if isinstance(check, ClusterChecks):
        for name, result in check.by_name.items():
            _add_check(gauges, result, {**labels, "cluster": printable(name.encode())})
    else:
        _add_check(gauges, check, labels)
    out.write(gauges.render())


def _add_check(gauges: CheckGauges, check: AnyCheckResult, labels: Mapping[str, str]) -> None:
    gauges.add(check, labels)
    gauges.set("duration_seconds", "Duration of the last check.", check.took_s)
    if isinstance(check, CheckResult):
        # Within each severity, export the longest holds. An order by hold time is stable, unlike
        # one by the number of waiters, so the same locks keep their series from one check to the
        # next.
        findings = lock_findings(check.report)
        findings.sort(key=lambda finding: (-finding.severity, -finding.held_s, finding.lock))
        for finding in findings[:MAX_LOCK_SERIES]:
            gauges.add_lock_finding(finding, labels)


class CheckGauges:
    """Collects the gauges of one or more clusters, and renders them for Prometheus."""

    def __init__(self) -> None:
        self._labels: Mapping[str, str] = {}
        self._registry = CollectorRegistry()
        self._gauges: dict[str, Gauge] = {}

    def render(self) -> str:
        """Render all gauges in Prometheus' text format."""
        return generate_latest(self._registry).decode()

    def add(self, check: AnyCheckResult, labels: Mapping[str, str]) -> None:
        """Add one cluster's gauges. Every cluster must use the same label names."""
        self._labels = labels
        if isinstance(check, FailedCheck):
            self._add_run(check, up=False, at=check.at)
        else:
            self._add_run(check, up=not check.report.interrupted, at=check.report.started_at)
            self._add_report(check)

    def add_lock_finding(self, finding: LockFinding, labels: Mapping[str, str]) -> None:
        """Add the time series for one finding on a lock. `labels` are the labels of its cluster."""
        own = {
            "prefix": finding.prefix,
            "lock": finding.lock,
            "verdict": finding.verdict,
            "severity": finding.severity.name.lower(),
        }
        help_text = "Findings by lock: 1 for a lock's worst finding, 2 for its next, and so on."
        self.set_labeled("lock_finding", help_text, finding.rank, {**labels, **own})
        # Not a label of lock_finding: a change in the queue would then end one alert and start
        # another. The rules read it only in their annotations.
        if finding.is_blocking is not None:
            help_text = "1 if other clients wait for a finding's lock, or did in this hold, else 0."
            self.set_labeled("lock_blocking", help_text, finding.is_blocking, {**labels, **own})

    def _add_run(self, check: AnyCheckResult, *, up: bool, at: float) -> None:
        self.set("up", "1 if the scan of etcd completed, else 0.", up)
        help_text = "The check's status: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN."
        self.set("status", help_text, check.health.value)
        self.set_last_run(at)

    def set_last_run(self, at: float) -> None:
        """Set the time of the last check, even a failed one, for the cluster added last."""
        self.set("last_run_timestamp_seconds", "Start of the last check.", at)

    def _add_report(self, result: CheckResult) -> None:
        values = result.metrics
        self.set("lookups", "Lease TTL requests in the last check.", values.lookups)
        if values.sessions is not None:
            self.set("sessions", "Keyless leases, cluster-wide.", values.sessions)
        if values.leases is not None:
            self.set("leases", "All leases in the cluster.", values.leases)
        self._add_alarms(result.report)
        if result.remediation:
            self._add_remediation(result.remediation)
        for prefix in result.report.prefixes:
            self._add_prefix(prefix, result.report)
        self._add_findings(result.report)
        self._add_session_leak(result.report)
        self._add_accepted(result.report)

    def _add_alarms(self, report: Report) -> None:
        """Add 1 or 0 for each etcd alarm, or nothing if the alarms could not be read."""
        if report.cluster.alarms is None:
            return
        raised = {alarm.name for alarm in report.cluster.alarms}
        help_text = "1 if etcd has raised the alarm, else 0."
        for name in sorted(raised | set(KNOWN_ALARMS)):
            self.set("etcd_alarm", help_text, name in raised, alarm=name)

    def _add_remediation(self, unattended: UnattendedResult) -> None:
        counts = Counter(outcome.result for outcome in unattended.results)
        help_text = "Locks that check --treat acted on, by result."
        for result in Result:
            self.set("treated", help_text, counts[result], result=result.value)
        help_text = "1 if check --treat failed or stopped early, else 0."
        self.set("treatment_failed", help_text, bool(unattended.failure))

    def _add_prefix(self, prefix: bytes, report: Report) -> None:
        label = printable(prefix)
        locks = [lock for lock in report.recognized_groups if lock.prefix == prefix]
        cached = [group for group in report.cached if group.prefix == prefix]
        self.set("held", "Locks with a holder.", count_held_locks(locks, cached), prefix=label)
        waiters, oldest_s = metrics.count_waiters(locks), metrics.oldest_hold_s(locks, cached)
        self.set("waiters", "Clients waiting for a lock.", waiters, prefix=label)
        self.set("oldest_hold_seconds", "Minimum age of the oldest hold.", oldest_s, prefix=label)
        counts = count_locks_by_verdict(locks, cached)
        for kind in VerdictKind:
            if kind not in SESSION_VERDICTS | GROUP_VERDICTS:
                self.set(
                    "locks", "Locks by verdict.", counts[kind], prefix=label, verdict=kind.value
                )

    def _add_findings(self, report: Report) -> None:
        """Count findings by verdict and severity. Zeros are written too, so that alerts resolve."""
        counts = Counter(
            (_prefix_label(finding, report), finding.verdict.kind, finding.verdict.severity)
            for finding in report.located_findings
        )
        help_text = "Findings by verdict and severity. Session findings have an empty prefix."
        for prefix, kind in _possible_findings(report):
            for severity in (Severity.WARNING, Severity.CRITICAL):
                own = {"prefix": prefix, "verdict": kind.value, "severity": severity.name.lower()}
                self.set("findings", help_text, counts[prefix, kind, severity], **own)

    def _add_session_leak(self, report: Report) -> None:
        """Add the size of a session leak, with the labels of its alert and the lock behind it."""
        help_text = "Keyless leases during a session leak, and the lock whose waiters leak them."
        for verdict in report.findings:
            # The lock is not a label of `findings`: not every check can identify it, and each
            # change would end one alert and start another.
            if isinstance(leak := verdict.reason, SessionLeak):
                self.set(
                    "session_leak_leases",
                    help_text,
                    leak.count,
                    lock=display_name(leak.locks[0]) if leak.locks else "",
                    verdict=verdict.kind.value,
                    severity=verdict.severity.name.lower(),
                )

    def _add_accepted(self, report: Report) -> None:
        counts = Counter(
            (_prefix_label(finding, report), finding.verdict.kind) for finding in report.accepted
        )
        help_text = "Findings silenced by [[accept]] in lockdoctor.toml."
        for prefix, kind in _possible_findings(report):
            self.set("accepted", help_text, counts[prefix, kind], prefix=prefix, verdict=kind.value)

    def set(self, name: str, help_text: str, value: float, **labels: str) -> None:
        """Set a gauge, with the labels of the most recently added cluster plus `labels`."""
        self.set_labeled(name, help_text, value, {**self._labels, **labels})

    def set_labeled(
        self, name: str, help_text: str, value: float, labels: Mapping[str, str]
    ) -> None:
        """Set a gauge with exactly the given labels, which may be empty."""
        if name not in self._gauges:
            self._gauges[name] = Gauge(
                f"lockdoctor_{name}", help_text, labels, registry=self._registry
            )
        gauge = self._gauges[name]
        (gauge.labels(**labels) if labels else gauge).set(value)


def _prefix_label(finding: Finding, report: Report) -> str:
    prefix = metrics.finding_prefix(finding, report)
    return NO_PREFIX if prefix is None else printable(prefix)


def _possible_findings(report: Report) -> Iterator[tuple[str, VerdictKind]]:
    """Yield the prefix label and verdict of every finding that this scan could have produced."""
    for kind in VerdictKind:
        if kind in HARMLESS_VERDICTS:
            continue
        if kind in SESSION_VERDICTS or kind is VerdictKind.OVERDUE:  # that lease may have no key
            yield NO_PREFIX, kind
        if kind not in SESSION_VERDICTS:
            yield from ((printable(prefix), kind) for prefix in report.prefixes)
