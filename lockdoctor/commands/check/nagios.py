"""
Write a check's result in Nagios plugin format: a status line with perfdata, then details.

Source: the guidelines of the Monitoring Plugins project, "Plugin output".
"""

from collections.abc import Iterator
from typing import TextIO

from lockdoctor.commands.check.health import (
    CheckOutcome,
    CheckResult,
    ClusterChecks,
    FailedCheck,
    Health,
)
from lockdoctor.commands.check.metrics import DURATION_METRICS
from lockdoctor.commands.check.ranges import Range
from lockdoctor.commands.check.summary import (
    build_shown_report,
    cluster_line,
    escape_pipes,
    recent_changes,
    status_line,
)
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.formatting import count, lock_title, safe
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import UndeterminedReason
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.remedies import alarm_remedy, alarm_text
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.output.messages.suggested_commands import show_command
from lockdoctor.output.messages.undetermined import describe_undetermined
from lockdoctor.output.status import verdict_status
lazy from lockdoctor.commands.check.finding_details import (
    finding_lines,  # most checks have no finding
)
lazy from lockdoctor.output.messages.block import list_separate_findings
lazy from lockdoctor.output.messages.resolved import RESOLVED, list_resolved_lines
lazy from lockdoctor.remediation.messages import describe_unattended  # only with --treat

MAX_LISTED = 10
"""The limit for each list of findings, accepted findings or changes. JSON lists them all."""


def write_nagios(check: CheckOutcome, out: TextIO) -> None:
    """Write the status line and the details."""
    lines = [f"{status_line(check)} | {' '.join(_perfdata(check))}"]
    lines += map(escape_pipes, _detail_lines(check))
    out.write("\n".join([*lines, ""]))


def _perfdata(check: CheckOutcome) -> Iterator[str]:
    """Yield every metric as label=value[UOM];warn;crit;min, with `U` for unknown."""
    if isinstance(check, CheckResult):
        limits = check.limits
        for name, value in check.metrics.by_name.items():
            unit = "s" if name in DURATION_METRICS else ""
            value_text = "U" if value is None else f"{_format_number(value)}{unit}"
            warning, critical = (
                _format_range(limits.warning.get(name)),
                _format_range(limits.critical.get(name)),
            )
            yield f"{name}={value_text};{warning};{critical};0"
        return
    if isinstance(check, ClusterChecks):
        yield f"clusters={len(check.by_name)};;;0"
        yield from (f"{health.name.lower()}={check.counts[health]};;;0" for health in Health)
    yield f"seconds={_format_number(check.took_s)}s;;;0"


def _format_range(limit: Range | None) -> str:
    return limit.text if limit else ""


def _format_number(value: float) -> str:
    """Format a number with up to three decimals and no trailing zeros."""
    return f"{value:.3f}".rstrip("0").rstrip(".")


def _detail_lines(check: CheckOutcome) -> Iterator[str]:
    """Yield the lines after the status line, with each cluster's lines indented under its name."""
    if isinstance(check, ClusterChecks):
        for name, result in check.worst_first:
            yield cluster_line(name, result)
            yield from (f"  {line}" for line in _detail_lines(result))
    elif not isinstance(check, FailedCheck):
        if check.remediation:
            yield from describe_unattended(check.remediation)
        yield from _report_lines(build_shown_report(check))


def _report_lines(report: Report) -> Iterator[str]:
    """Yield a report's detail lines: etcd alarms and findings first, coverage and notes last."""
    for alarm in report.cluster.alarms or ():
        yield f"CRITICAL: {alarm_text(alarm)}"
        yield f"  What to do: {alarm_remedy(alarm)}"
    if report.findings or report.resolved:
        yield from _findings_lines(report)
    yield from map(_format_accepted, report.accepted[:MAX_LISTED])
    yield from (f"Changed: {change.sentence()}" for change in recent_changes(report)[-MAX_LISTED:])
    yield from (
        f"Not classified: {describe_undetermined(group)}"
        for group in report.undetermined_groups
        # Skip locks whose lease ended between two requests. That is normal for a busy lock.
        if group.reason is not UndeterminedReason.LEASE_GONE
    )
    # Do not suggest inspecting an election: its waiters are standbys, which are meant to wait.
    queued = (lock.lock for lock in report.recognized_groups if lock.lock.waiters)
    locks = (lock for lock in queued if lock.kind is Kind.LOCK and not has_leader_word(lock.name))
    contended = next(locks, None)
    if contended and not report.findings:
        yield f"To inspect a lock with waiters: {show_command(contended, report.user_flags)}"
    if cached := sum(group.lock_count for group in report.cached):
        yield f"Unchanged since an earlier check, so not sampled: {count(cached, 'lock')}"
    yield from (f"Did not scan {gap_text(gap)}" for gap in report.coverage_gaps)
    yield from (f"Note: {note_text(note)}" for note in report.notes)


def _findings_lines(report: Report) -> Iterator[str]:
    """Yield the current findings in full, then those resolved since the last run."""
    findings = list_separate_findings(report)
    for finding in findings[:MAX_LISTED]:
        yield from finding_lines(finding, report)
    if len(findings) > MAX_LISTED:
        yield f"... and {count(len(findings) - MAX_LISTED, 'more finding')}"
    for text in list_resolved_lines(report):
        yield f"{RESOLVED}: {text}"


def _format_accepted(finding: Finding) -> str:
    """Describe an accepted finding in one line, with its expiry date and reason."""
    verdict, lock = finding
    description = verdict_status(verdict)
    if lock:
        description = f"{lock_title(lock.lock)} {description}"
    accepted = verdict.accepted
    if not accepted:
        return ""
    return f"Accepted until {accepted.until}: {description} ({safe(accepted.reason)})"
