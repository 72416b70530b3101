"""The banner that opens a page, and answers "is anything wrong?" at a glance."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator

from lockdoctor.core.evidence.holds import ReportedBefore, WarnsAfter
from lockdoctor.core.formatting import BRIEF_WIDTH, MINUTES_FROM_S, count, duration, lock_title
from lockdoctor.core.model.verdict import Severity, VerdictKind, first_evidence
from lockdoctor.core.report.findings import Finding, LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import Markup, badge, join_markup, tag
from lockdoctor.output.messages.block import list_blocks
from lockdoctor.output.messages.findings import finding_status
from lockdoctor.output.messages.remedies import alarm_text
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.undetermined import describe_unjudged
from lockdoctor.output.rows import count_kinds, format_kind_counts
from lockdoctor.output.status import Tone, verdict_tone

UNKNOWN = "UNKNOWN"

_STATUS_TONES = {
    Severity.OK.name: Tone.GOOD,
    Severity.WARNING.name: Tone.WARNING,
    Severity.CRITICAL.name: Tone.CRITICAL,
    UNKNOWN: Tone.WARNING,
}
"""The color of each status of `check`. UNKNOWN alerts too."""

MAX_NAMED = 4
"""How many problems a banner names."""


def scan_status(report: Report) -> str:
    """Return the status of a single scan. It is never OK if the scan failed or decided nothing."""
    has_failed = report.interrupted or any(gap.is_failure for gap in report.coverage_gaps)
    is_inconclusive = has_failed or report.similar_prefixes or report.is_all_undetermined
    return UNKNOWN if is_inconclusive and not report.severity else report.severity.name


def status_badge(status: str) -> Markup:
    return badge(status, _STATUS_TONES[status])


def status_banner(status: str, problems: Iterable[str], detail: str = "", *, calm: str) -> Markup:
    """
    Build the banner of a page.

    Args:
        status: OK, WARNING, CRITICAL or UNKNOWN.
        problems: What is wrong, worst first, in a few words each.
        detail: A line of smaller text.
        calm: The headline if there are no problems.
    """
    problems = list(problems)
    more = [f"and {len(problems) - MAX_NAMED:,} more"] if problems[MAX_NAMED:] else []
    headline = (tag("li", text) for text in [*problems[:MAX_NAMED], *more] or [calm])
    return tag(
        "section",
        tag("strong", status),
        tag("div", tag("ul", *headline), tag("p", detail) if detail else None),
        class_=f"health {_STATUS_TONES[status].value}",
        aria_label="Status",
    )


def report_banner(report: Report, status: str) -> Markup:
    calm = "No findings"
    if status == UNKNOWN:
        calm = "The scan is inconclusive"
    elif report.is_all_undetermined:
        calm = "No findings yet"
    return status_banner(status, _problems(report), " ".join(_counts(report)), calm=calm)


def _counts(report: Report) -> Iterator[str]:
    """Yield what was scanned, and what is neither a finding nor known to be healthy."""
    yield f"{format_kind_counts(count_kinds(report))}."
    suspects = [lock for lock in report.recognized_groups if is_young_suspect(lock)]
    if suspects:
        number = count_covered_locks(suspects)
        warning = warning_text(min(suspects, key=time_to_warning_s))
        subject = ", which" if number == 1 else "; the first"
        yield count(number, "suspect") + (f"{subject} {warning}." if warning else ".")
    if report.undetermined_count:
        yield f"{report.undetermined_count:,} not classified."
    if report.unjudged:
        yield f"Skipped {describe_unjudged(report.unjudged)}."
    if report.accepted:
        yield f"{count(len(report.accepted), 'accepted finding')}."


def is_young_suspect(lock: LockReport) -> bool:
    """Return whether a lock is a suspect that `serve` does not warn about yet."""
    return lock.verdict.kind is VerdictKind.SUSPECTED_LEAK and not lock.verdict.severity


def time_to_warning_s(lock: LockReport) -> float:
    """Return how soon a young suspect becomes a warning; infinity if never, or for other locks."""
    warns = first_evidence(lock.verdicts, WarnsAfter) if is_young_suspect(lock) else None
    return warns.after_s - lock.held_s if warns else math.inf


def warning_text(lock: LockReport) -> str:
    """Return "warns in 52m" for a young suspect, or else ""."""
    left_s = time_to_warning_s(lock)
    if math.isinf(left_s):
        return ""
    step_s = 60 if left_s > MINUTES_FROM_S else 1  # whole minutes keep a live page calm
    return f"warns in {duration(max(1, round(left_s / step_s)) * step_s)}"


def recurrence_text(lock: LockReport) -> str:
    """Return "4th time in 7d" for a finding that has recurred, or else ""."""
    findings = [verdict for verdict in lock.verdicts if verdict.is_finding]
    before = first_evidence(findings, ReportedBefore)
    return before.clause() if before else ""


def _problems(report: Report) -> Iterator[str]:
    """Yield etcd's alarms, then each lock's worst finding and the findings that name no lock."""
    yield from map(alarm_text, report.cluster.alarms or ())
    for index, block in enumerate(list_blocks(report)):
        yield tag("a", _name_finding(block.finding), href=f"#{finding_anchor(index)}")
    yield from map(similar_prefix_text, report.similar_prefixes)


def finding_anchor(index: int) -> str:
    """Return the ID of the card for an item of `list_blocks`."""
    return f"finding-{index + 1}"


def _name_finding(finding: Finding) -> Markup:
    status = tag("span", finding_status(finding), class_=verdict_tone(finding.verdict).value)
    if finding.lock is None:
        return status
    again = recurrence_text(finding.lock)
    name = tag("code", lock_title(finding.lock.lock, BRIEF_WIDTH))
    return join_markup((name, " ", status, " ", tag("small", f"({again})") if again else None))
