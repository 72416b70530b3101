"""The metrics of one check, and the -w and -c thresholds on them."""

from collections.abc import Mapping, Sequence
from itertools import chain

from msgspec import Struct
from msgspec.structs import astuple

from lockdoctor.commands.check.ranges import Range
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.verdict import GROUP_VERDICTS, LONG_HOLD_VERDICTS, Severity, VerdictKind
from lockdoctor.core.report.findings import CachedLocks, Finding, LockReport, count_held_locks
from lockdoctor.core.report.report import Report


class Metrics(Struct, frozen=True, kw_only=True):
    """The counts and durations of one check. METRIC_NAMES lists their names for -w and -c."""

    locks: int
    """
    Recognized locks. Unrecognized keys are not counted here or in `held`, `waiters`, `leaked`.
    """
    held: int
    """Locks with a holder."""
    waiters: int
    leaked: int
    """
    Locks proven to be leaked. Suspected leaks and locks without a lease count only as findings.
    """
    findings: int
    """Verdicts of WARNING or worse."""
    accepted: int
    """Verdicts of WARNING or worse that an [[accept]] entry silences."""
    treated: int
    """Locks that --treat freed in this run, including attempts with an unknown outcome."""
    sessions: int | None
    """Keyless leases, cluster-wide. None if the leases could not be listed."""
    oldest_hold_s: float
    """
    The proven minimum age of the oldest hold of a lock.

    Accepted holds are excluded. Elections and registrations are excluded too, because they are held
    indefinitely by design.
    """
    lookups: int
    """TimeToLive requests sent."""
    seconds: float
    """The duration of the run."""
    leases: int | None
    """All leases in the cluster, with or without keys. None if they could not be listed."""

    @property
    def by_name(self) -> dict[str, float | None]:
        """Return the values by public metric name, in output order."""
        return dict(zip(METRIC_NAMES, astuple(self), strict=True))


METRIC_NAMES = (
    *("locks", "held", "waiters", "leaked", "findings", "accepted"),
    *("treated", "sessions", "oldest_hold", "lookups", "seconds", "leases"),
)
"""The public metric names. Their order must match the fields of `Metrics`."""

DURATION_METRICS = frozenset({"oldest_hold", "seconds"})
"""The names of the metrics that are durations in seconds; all others are counts."""


def compute_metrics(report: Report, took_s: float, treated: int = 0) -> Metrics:
    """
    Compute the metrics of a check from its report.

    Args:
        took_s: The duration of the whole run, including the time to connect.
        treated: How many locks --treat freed after the scan.
    """
    return Metrics(
        locks=report.lock_count,
        held=count_held_locks(report.lock_groups, report.cached),
        waiters=count_waiters(report.lock_groups),
        leaked=sum(verdict.kind is VerdictKind.LEAKED_LOCK for verdict in report.findings),
        findings=len(report.findings),
        accepted=len(report.accepted),
        treated=treated,
        sessions=len(report.sessions) if report.has_session_list else None,
        oldest_hold_s=oldest_hold_s(report.lock_groups, report.cached),
        lookups=report.lookups,
        seconds=took_s,
        leases=report.lease_count,
    )


def finding_prefix(finding: Finding, report: Report) -> bytes | None:
    """Return the scanned prefix of a finding; None if the finding is about keyless leases."""
    if finding.lock is not None:
        return finding.lock.prefix
    if finding.verdict.kind not in GROUP_VERDICTS:
        return None
    key = finding.verdict.key or b""
    # A finding about a group has no single lock, so use the longest prefix that covers its key.
    return max(
        (prefix for prefix in report.prefixes if is_under_prefix(key, prefix)),
        key=len,
        default=None,
    )


def count_waiters(locks: Sequence[LockReport]) -> int:
    """Count the waiters of all recognized locks."""
    return sum(len(lock.lock.waiters) for lock in locks if lock.lock.kind is not Kind.UNKNOWN)


def oldest_hold_s(locks: Sequence[LockReport], cached: Sequence[CachedLocks]) -> float:
    """Return the proven age of the oldest hold that is not accepted, or 0 if there is none."""
    counted = (lock for lock in locks if _is_held_as_lock(lock) and not _is_accepted(lock))
    cached_ages_s = (group.oldest_s for group in cached if group.kind is Kind.LOCK)
    return max(chain((lock.held_s for lock in counted), cached_ages_s), default=0.0)


def _is_held_as_lock(report: LockReport) -> bool:
    """Return whether a lock is held, and is not an election or a registration."""
    lock = report.lock
    return (
        lock.kind is Kind.LOCK
        and lock.holder is not None
        and lock.kind_of(lock.holder).kind is Kind.LOCK
    )


class ExceededLimit(Struct, frozen=True, kw_only=True):
    """A metric that violates its -w or -c threshold."""

    severity: Severity
    metric: str
    value: float
    limit: Range


class MetricLimits(Struct, frozen=True, kw_only=True):
    """The -w and -c thresholds by metric name. They apply in addition to the verdicts."""

    warning: Mapping[str, Range]
    critical: Mapping[str, Range]

    def find_exceeded(self, metrics: Metrics) -> tuple[ExceededLimit, ...]:
        """Return the violated thresholds, critical ones first, and at most one per metric."""
        by_metric: dict[str, ExceededLimit] = {}
        thresholds = ((Severity.CRITICAL, self.critical), (Severity.WARNING, self.warning))
        for severity, limits in thresholds:
            for name, value in metrics.by_name.items():
                limit = limits.get(name)
                if value is not None and limit and limit.should_alert(value):
                    exceeded = ExceededLimit(
                        severity=severity, metric=name, value=value, limit=limit
                    )
                    by_metric.setdefault(name, exceeded)
        return tuple(by_metric.values())


def _is_accepted(lock: LockReport) -> bool:
    """Return whether an [[accept]] entry silences a verdict about the lock's long hold."""
    return any(verdict.accepted and verdict.kind in LONG_HOLD_VERDICTS for verdict in lock.verdicts)
