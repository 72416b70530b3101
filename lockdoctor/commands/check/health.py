"""Combine verdicts, limits and failures into the one status of a health check."""

import enum
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.check.metrics import ExceededLimit, MetricLimits, Metrics, compute_metrics
from lockdoctor.core.evidence.coverage import CoverageGap
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
lazy from lockdoctor.core.analysis.accepted_findings import Acceptance
lazy from lockdoctor.remediation.plan.unattended import UnattendedResult


class Health(enum.Enum):
    """
    The four statuses of a monitoring plugin. The value is the exit status.

    OK, WARNING and CRITICAL have the same values as in `Severity`.

    Source: the guidelines of the Monitoring Plugins project, "Plugin return codes".
    """

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3

    @property
    def weight(self) -> int:
        """
        Return the rank for picking the worst status: OK < WARNING < UNKNOWN < CRITICAL.

        This is not the order of the exit statuses: a proven CRITICAL must not be hidden because
        something else could not be read.
        """
        return _BY_WEIGHT.index(self)


_BY_WEIGHT = [Health.OK, Health.WARNING, Health.UNKNOWN, Health.CRITICAL]

_NEEDS_HOLD_TIME = frozenset({VerdictKind.UNDETERMINED, VerdictKind.SUSPECTED_LEAK})
"""The verdicts of a lock that a later check may report, once it knows the age of the hold."""


class CheckResult(Struct, frozen=True, kw_only=True, dict=True):
    """The result of checking one cluster."""

    report: Report
    took_s: float
    """The duration of the whole run, including the time to connect."""
    limits: MetricLimits
    """The thresholds from -w and -c."""
    first_run_unknown: bool
    """Whether a first run, which has no earlier run to compare with, is UNKNOWN instead of OK."""
    problems: tuple[str, ...] = ()
    """Errors that occurred after the scan, such as a failed notification; one sentence each."""
    # Quoted, or defining the struct would evaluate them, and so load the lazy imports.
    remediation: "UnattendedResult | None" = None  # noqa: UP037
    """What --treat did after the scan. It does not affect the status."""
    policy: Policy = field(default_factory=Policy)
    """The limits and other settings that were used to classify the locks."""
    acceptances: "Sequence[Acceptance]" = ()  # noqa: UP037

    @cached_property
    def metrics(self) -> Metrics:
        """Return the counts and durations that are reported as perfdata."""
        return compute_metrics(
            self.report, self.took_s, self.remediation.action_count if self.remediation else 0
        )

    @cached_property
    def exceeded_limits(self) -> tuple[ExceededLimit, ...]:
        """Return the metrics that violate their -w or -c threshold, worst first."""
        return self.limits.find_exceeded(self.metrics)

    @property
    def is_first_run(self) -> bool:
        """Return whether there is no earlier run to compare with. A first run can prove little."""
        return not self.report.past_runs

    @cached_property
    def lacks_history(self) -> bool:
        """
        Return whether the check would be OK only because its history is empty.

        In a container without a volume, every check starts with an empty history, and would stay OK
        over a leak. A history that has any run has outlived that run, so the next check will know
        the hold times. An election is left out, because it is meant to be held indefinitely.
        """
        if not (self.is_first_run and self.report.is_history_empty):
            return False
        return not (self.severity or self.exceeded_limits) and any(
            lock.has_finding or lock.verdict.kind in _NEEDS_HOLD_TIME
            for lock in self.report.lock_groups
            if lock.lock.kind is Kind.LOCK
        )

    @property
    def failures(self) -> tuple[CoverageGap, ...]:
        """Return the parts of the scan that failed with an error. They may hide findings."""
        return tuple(gap for gap in self.report.coverage_gaps if gap.is_failure)

    @property
    def severity(self) -> Severity:
        """Return CRITICAL if etcd has raised an alarm, otherwise the worst finding's severity."""
        if self.report.cluster.alarms:
            return Severity.CRITICAL
        return max(
            (finding.verdict.severity for finding in self.effective_findings), default=Severity.OK
        )

    @property
    def effective_findings(self) -> tuple[Finding, ...]:
        """
        Return the findings that count toward the status.

        In a first run, only proven findings count, because an unproven one can wait for the next
        run. The exception is a deadlock, which always counts.
        """
        return tuple(
            finding
            for finding in self.report.located_findings
            if not self.is_first_run
            or finding.verdict.confidence is Confidence.PROVEN
            or finding.verdict.kind is VerdictKind.DEADLOCK
        )

    @cached_property
    def health(self) -> Health:
        """
        Return the overall status: the worst of the findings, thresholds and failures.

        An undetermined lock does not count: every new hold starts out undetermined, so the check
        would never be OK. The exceptions are in `is_partial`.
        """
        return max(self._statuses(), key=lambda health: health.weight)

    def with_problem(self, problem: str) -> CheckResult:
        """Return a copy with an additional error that occurred after the scan."""
        return replace(self, problems=(*self.problems, problem))

    @property
    def is_partial(self) -> bool:
        """
        Return whether the result may be missing findings.

        An error after the scan, such as a failed notification, does not make the result partial.
        """
        lacks_earlier_run = self.lacks_history or (self.is_first_run and self.first_run_unknown)
        prefix_looks_mistyped = bool(self.report.similar_prefixes)
        has_failed = bool(self.failures or self.report.interrupted)
        return has_failed or lacks_earlier_run or prefix_looks_mistyped

    def _statuses(self) -> Iterator[Health]:
        yield Health(self.severity)
        yield from (Health(exceeded.severity) for exceeded in self.exceeded_limits)
        if is_failing(self):
            yield Health.UNKNOWN


class FailedCheck(Struct, frozen=True, kw_only=True):
    """A health check that failed before it read any lock."""

    at: float
    """When the check started, as a POSIX timestamp."""
    took_s: float
    reason: str
    """The error, in one sentence. It may quote untrusted text from a server."""
    health: Health = Health.UNKNOWN

    def with_problem(self, problem: str) -> FailedCheck:
        """Return a copy with another error appended to the reason."""
        return replace(self, reason=f"{self.reason}; {problem}")


type AnyCheckResult = CheckResult | FailedCheck
"""The result of checking one cluster, whether or not the check could read it."""


def is_failing(check: AnyCheckResult) -> bool:
    """Return whether a check failed, may be missing findings, or had an error after the scan."""
    return isinstance(check, FailedCheck) or check.is_partial or bool(check.problems)


class ClusterChecks(Struct, frozen=True, kw_only=True, dict=True):
    """The results of `check --all-clusters`."""

    by_name: Mapping[str, AnyCheckResult]
    """Each cluster's result by its name, in the order of lockdoctor.toml."""
    took_s: float
    """The duration of the whole run."""
    problems: tuple[str, ...] = ()
    """Errors that occurred after the checks, such as a failed notification; one sentence each."""

    @cached_property
    def worst_first(self) -> tuple[tuple[str, AnyCheckResult], ...]:
        """Return (cluster name, result) pairs in the order CRITICAL, UNKNOWN, WARNING, OK."""
        ranked = sorted(self.by_name.items(), key=lambda item: -item[1].health.weight)
        return tuple(ranked)

    @property
    def counts(self) -> Counter[Health]:
        """Return the number of clusters for each status."""
        return Counter(check.health for check in self.by_name.values())

    @property
    def health(self) -> Health:
        """Return the worst cluster's status, but at least UNKNOWN if `problems` is not empty."""
        statuses = list(self.counts)
        if self.problems:
            statuses.append(Health.UNKNOWN)
        return max(statuses, key=lambda health: health.weight)

    def with_problem(self, problem: str) -> ClusterChecks:
        """Return a copy with an additional error that occurred after the checks."""
        return replace(self, problems=(*self.problems, problem))


type CheckOutcome = AnyCheckResult | ClusterChecks
"""The result of one run of `check`, for one cluster or for several."""
