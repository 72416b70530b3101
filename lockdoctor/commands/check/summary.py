"""Build a check's status line: the worst finding, or an overview if there is none."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    CheckResult,
    ClusterChecks,
    FailedCheck,
    Health,
)
from lockdoctor.commands.check.metrics import DURATION_METRICS, ExceededLimit
from lockdoctor.core.evidence.cluster_changes import (
    ClusterChange,
    Disruption,
    DisruptionKind,
    LeaderEnded,
)
from lockdoctor.core.evidence.coverage import CoverageGap, Part, format_counted_part, reason_text
from lockdoctor.core.evidence.holds import ReportedBefore
from lockdoctor.core.formatting import (
    BRIEF_WIDTH,
    brief_name,
    count,
    duration,
    format_hold_time,
    lock_title,
    safe,
    shorten_middle,
)
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.model.prior_runs import LOSS_REPORTED_FOR_S
from lockdoctor.core.model.verdict import Severity, Verdict, VerdictKind, first_evidence
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.next_warning import (
    format_next_warning,
    has_excused_give_ups,
    is_young_suspect,
    time_to_warning_s,
)
from lockdoctor.output.messages.remedies import alarm_text
from lockdoctor.output.messages.run_notes import (
    empty_prefix_text,
    name_unleased,
    similar_prefix_text,
)
from lockdoctor.output.messages.undetermined import describe_unclassified
from lockdoctor.output.rows import count_kinds, format_kind_counts
from lockdoctor.output.status import verdict_status
lazy from lockdoctor.output.messages.findings import build_headline  # few checks need it
lazy from lockdoctor.remediation.messages import summarize_unattended  # only with --treat

MAX_WIDTH = 1000
"""The summary's length limit. Monitoring systems truncate long lines, and perfdata must fit."""

MAX_NAMES = 3
"""How many clusters or leaders one part of the status line names."""

EMPTY_HISTORY = (
    "the history is empty, so hold times are unknown and a leak would be missed. If this repeats,"
    " keep the history on a volume or in a database (--history)"
)

_SUMMARIZED_BY_HOLD_TIME = frozenset(
    {VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, VerdictKind.BLOCKED_QUEUE}
)
"""Verdicts that the status line summarizes by hold time and waiters."""


class _Suspect(NamedTuple):
    """A suspected leak that is not yet a finding, or a group of equivalent ones."""

    lock: Lock
    number: int
    """How many locks the group contains; 1 for a single lock."""
    held_s: float
    queue: str
    """The waiters as text, such as "2 waiters"."""
    warns_in_s: float
    """How soon it becomes a WARNING; infinite if it never will."""


def status_line(check: CheckOutcome) -> str:
    """Return the status line without its perfdata."""
    return f"LOCKDOCTOR {check.health.name} - {_summarize(check)}"


def cluster_line(name: str, check: AnyCheckResult) -> str:
    """Return one cluster's line in the output of --all-clusters: name, status and summary."""
    return f"{escape_pipes(safe(name))}: {check.health.name} - {_summarize(check)}"


def describe_failure(check: AnyCheckResult) -> str:
    """Say why a check failed or is incomplete, without its findings."""
    if isinstance(check, FailedCheck):
        return shorten_middle(safe(check.reason), MAX_WIDTH)
    # A history error is a complete sentence, so it needs no "could not scan" in front. Reading and
    # saving the history can fail with the same error, so list each error only once.
    of_history = [gap for gap in check.failures if gap.what in {Part.HISTORY, Part.OWN_RUN}]
    parts = [
        *dict.fromkeys(reason_text(gap.why).rstrip(".") for gap in of_history),
        *_failure_parts(check, [gap for gap in check.failures if gap not in of_history]),
        *map(similar_prefix_text, check.report.similar_prefixes),
        *([EMPTY_HISTORY] if check.lacks_history else []),
    ]
    text = "; ".join(parts) or "there is no earlier run to compare with"
    return shorten_middle(text[0].upper() + text[1:], MAX_WIDTH)


def escape_pipes(text: str) -> str:
    r"""
    Escape `|`, which starts the perfdata on any line of a plugin's output.

    Backslashes in names are already doubled, so \x7c is unambiguous. Suggested commands and config
    lines never contain a literal bar, so they still paste.
    """
    return text.replace("|", r"\x7c")


def finding_summary(finding: Finding, report: Report) -> str:
    """Return a finding's headline for a status line: /my-lock/ leaked: held 16m+, 5 waiters."""
    headline = build_headline(drop_sampled_count(finding), report)
    if hold := summarize_hold(finding):
        # Drop the "is" of "is leaked", because users' scripts match the text "/my-lock/ leaked:
        # held".
        headline = headline._replace(predicate=headline.predicate.removeprefix("is "), reason=hold)
    return str(headline)


def build_shown_report(result: CheckResult) -> Report:
    """
    Return the report to print under the status line, adjusted to agree with that line.

    A finding that does not count toward the status, such as an unproven one in a first run, becomes
    a note without a severity or next steps.
    """
    report = result.report
    confirmed = {id(finding.verdict) for finding in result.effective_findings}
    unconfirmed = [
        finding for finding in report.located_findings if id(finding.verdict) not in confirmed
    ]
    if not unconfirmed:
        return report
    demoted = {id(finding.verdict) for finding in unconfirmed}

    def demote(verdicts: Iterable[Verdict]) -> tuple[Verdict, ...]:
        shown = (
            replace(verdict, severity=Severity.OK) if id(verdict) in demoted else verdict
            for verdict in verdicts
        )
        return tuple(sorted(shown, key=lambda verdict: -verdict.severity))

    notes = (
        f"Unconfirmed until the next check: {finding_summary(finding, report)}."
        for finding in unconfirmed[:MAX_NAMES]
    )
    return replace(
        report,
        lock_groups=tuple(
            replace(lock, verdicts=demote(lock.verdicts)) for lock in report.lock_groups
        ),
        session_verdicts=demote(report.session_verdicts),
        group_verdicts=demote(report.group_verdicts),
        notes=(*notes, *report.notes),
    )


def drop_sampled_count(finding: Finding) -> Finding:
    """
    Return a finding without the count of give-ups that came from reading old revisions.

    Each check samples different revisions, so the count would jump from one message to the next.
    """
    return Finding(finding.verdict, finding.lock and replace(finding.lock, gave_up_earlier=0))


def summarize_hold(finding: Finding) -> str | None:
    """
    Summarize the hold time and the waiters, as in "held 16m+, 5 waiters".

    Return None if the finding is not about a long hold.
    """
    verdict, lock = finding
    # A queue can also be blocked by a succession of dead holders, none of which holds for long.
    if lock is None or verdict.kind not in _SUMMARIZED_BY_HOLD_TIME or lock.leak is None:
        return None
    limit = "" if lock.max_hold_s is None else f" (max {duration(lock.max_hold_s)})"
    return f"held {format_hold_time(lock.held_s)}{limit}, {_format_queue(lock)}"


def find_recurrence(finding: Finding | None) -> ReportedBefore | None:
    """Return the evidence that previous holds of the lock or its family were reported too."""
    return first_evidence([finding.verdict], ReportedBefore) if finding else None


def format_exceeded_limit(exceeded: ExceededLimit) -> str:
    """Describe a metric that violates its -w or -c threshold."""
    value = (
        duration(exceeded.value)
        if exceeded.metric in DURATION_METRICS
        else f"{exceeded.value:,.0f}"
    )
    return f"{exceeded.metric} is {value} (limit {exceeded.limit.text})"


def recent_changes(report: Report) -> list[ClusterChange]:
    """Return the cluster changes that are recent enough for a check to report."""
    return [
        change for change in report.changes if report.ended_at - change.by_at < LOSS_REPORTED_FOR_S
    ]


def _summarize(check: CheckOutcome) -> str:
    """Return the text that follows the status, shortened and escaped for a plugin's output."""
    if isinstance(check, FailedCheck):
        summary = safe(check.reason)
    elif isinstance(check, ClusterChecks):
        summary = "; ".join(_multi_cluster_parts(check))
    else:
        summary = "; ".join(_cluster_parts(check))
    return escape_pipes(shorten_middle(summary, MAX_WIDTH))


def _multi_cluster_parts(checks: ClusterChecks) -> Iterator[str]:
    """Yield the number of clusters in each status, then the summaries of those that are not OK."""
    not_ok = sorted(checks.counts.keys() - {Health.OK}, key=lambda health: -health.weight)
    counts = ", ".join(f"{checks.counts[health]} {health.name}" for health in not_ok)
    total = count(len(checks.by_name), "cluster")
    yield f"{counts} of {total}" if counts else f"{total}, all OK"
    yield from map(safe, checks.problems)
    # Clusters with the same summary, such as the same error, are listed together.
    by_summary: dict[str, list[str]] = {}
    for name, check in checks.worst_first:
        if check.health is not Health.OK:
            by_summary.setdefault(_summarize(check), []).append(safe(name))
    for summary, names in by_summary.items():
        more = f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else ""
        yield f"{', '.join(names[:MAX_NAMES])}{more}: {summary}"


def _cluster_parts(result: CheckResult) -> Iterator[str]:
    """Yield the parts of one cluster's summary, starting with whatever makes it not OK."""
    report = result.report
    yield from map(alarm_text, report.cluster.alarms or ())
    yield from _restore_parts(report)
    yield from _finding_parts(result)
    yield from map(format_exceeded_limit, result.exceeded_limits)
    yield from _failure_parts(result, result.failures)
    if result.lacks_history:
        yield EMPTY_HISTORY
    if result.remediation:
        yield from summarize_unattended(result.remediation)
    yield from map(similar_prefix_text, report.similar_prefixes)
    if not result.effective_findings and (report.lock_count or not report.similar_prefixes):
        yield from _overview_parts(result)
    if report.accepted:
        yield count(len(report.accepted), "accepted finding")


def _failure_parts(result: CheckResult, gaps: Iterable[CoverageGap]) -> Iterator[str]:
    report = result.report
    if report.interrupted is not None:
        yield f"incomplete: {safe(report.interrupted)}"
    for gap in gaps:
        yield f"could not scan {format_counted_part(gap)} ({reason_text(gap.why).rstrip('.')})"
    yield from map(safe, result.problems)


def _restore_parts(report: Report) -> Iterator[str]:
    """Yield a note for each recent restore of etcd, and name the leaders that it removed."""
    changes = recent_changes(report)
    for index, change in enumerate(changes):
        if isinstance(change, Disruption) and change.kind is DisruptionKind.RESTORE:
            yield replace(change, effects=0).sentence().rstrip(".")
            ended = (later for later in changes[index:] if isinstance(later, LeaderEnded))
            gone = [later.before for later in ended if later.next is None]
            yield from (f"{brief_name(leader.lock_name)} is gone" for leader in gone[:MAX_NAMES])


def _finding_parts(result: CheckResult) -> Iterator[str]:
    """Yield the finding that decides the status, then a count of the others."""
    if not result.effective_findings:
        return
    worst, *others = result.effective_findings
    yield finding_summary(worst, result.report)
    if counts := Counter(verdict_status(finding.verdict) for finding in others):
        yield "also " + ", ".join(f"{number:,} {status}" for status, number in counts.items())


def _overview_parts(result: CheckResult) -> Iterator[str]:
    """Yield the summary for a check with no finding: the most urgent suspect, or else totals."""
    report, metrics = result.report, result.metrics
    counts = format_kind_counts(count_kinds(report))
    if metrics.waiters or not any(lock.lock.hides_waiters for lock in report.recognized_groups):
        counts += f", {count(metrics.waiters, 'waiter')}"
    # Sort the suspects by how soon they will cause a warning, then by the longest hold.
    suspects = sorted(
        _find_suspects(report),
        key=lambda suspect: (suspect.warns_in_s, -suspect.held_s),
    )
    if suspects:
        first, more = suspects[0], sum(suspect.number for suspect in suspects) - 1
        title = lock_title(first.lock, BRIEF_WIDTH)
        yield f"{title} held {format_hold_time(first.held_s)}, {first.queue}"
        if warning := format_next_warning(first.warns_in_s):
            yield warning
        if more:
            yield count(more, "more suspect")
    elif not report.lock_count:
        yield ": ".join(["0 locks", *map(empty_prefix_text, report.empty_prefixes[:1])])
    elif metrics.oldest_hold_s >= 1:
        yield f"{counts}, longest held {format_hold_time(metrics.oldest_hold_s)}"
    else:
        yield counts
    yield from _scope_parts(result)


def _scope_parts(result: CheckResult) -> Iterator[str]:
    """Yield the caveats of an OK status, such as skipped keys or a missing history."""
    report = result.report
    if report.unclassified:
        yield f"skipped {describe_unclassified(report.unclassified)}"
    if report.unleased_names:
        yield f"skipped {name_unleased(report.unleased_names)}"
    elif not report.unclassified and (
        keys := sum(group.key_count for group in report.unknown_groups)
    ):
        yield f"skipped {count(keys, 'unrecognized key')}"
    if report.findings:
        yield count(len(report.findings), "unconfirmed finding")
    if report.past_runs is None:
        yield "no history, so hold times are not tracked"
    elif result.is_first_run and not (report.interrupted or result.lacks_history):
        yield "first run, hold times count from now"


def _find_suspects(report: Report) -> Iterator[_Suspect]:
    """
    Yield the holds worth mentioning while the status is OK.

    These are:
    - suspected leaks that are not findings yet
    - holds that will cause a warning if they continue
    - holds whose waiters gave up
    """
    for lock in report.lock_groups:
        # A first check cannot prove a keepalive, so its locks are undetermined rather than suspect.
        # It can still see that waiters gave up, which is worth mentioning.
        is_undecided = lock.verdict.kind is VerdictKind.UNDETERMINED and lock.lock.kind is Kind.LOCK
        has_give_ups = has_excused_give_ups(lock) or (is_undecided and lock.gave_up_count)
        left_s = time_to_warning_s(lock)
        if is_young_suspect(lock) or has_give_ups or math.isfinite(left_s):
            yield _Suspect(lock.lock, lock.lock_count, lock.held_s, _format_queue(lock), left_s)
    for cached in report.cached:
        if cached.verdict is VerdictKind.SUSPECTED_LEAK:
            left_s = cached.warns_at_s - cached.oldest_s
            yield _Suspect(cached.oldest, cached.lock_count, cached.oldest_s, "no waiters", left_s)


def _format_queue(lock: LockReport) -> str:
    """Describe a lock's waiters. Give-ups are not counted, because a check sees only some."""
    waiters = len(lock.lock.waiters)
    if waiters:
        return count(waiters, "waiter") + ("; others gave up waiting" if lock.gave_up_count else "")
    if lock.gave_up_count:
        return "others gave up waiting"
    if lock.is_blocking:
        return "blocked others earlier"
    return "waiters cannot be seen" if lock.lock.hides_waiters else "no waiters"
