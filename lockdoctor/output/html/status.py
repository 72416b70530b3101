"""The banner at the top of a page, which answers "is anything wrong?" at a glance."""

from collections.abc import Iterable, Iterator

from lockdoctor.core.evidence.holds import ReportedBefore
from lockdoctor.core.formatting import count
from lockdoctor.core.model.verdict import Severity, first_evidence
from lockdoctor.core.report.findings import Finding, LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import Markup, badge, join_markup, stable_id, tag
from lockdoctor.output.messages.all_clear import state_all_clear
from lockdoctor.output.messages.block import list_blocks
from lockdoctor.output.messages.findings import build_headline
from lockdoctor.output.messages.groups import group_locks, has_several_findings, summarize_findings
from lockdoctor.output.messages.next_warning import (
    format_next_warning,
    is_young_suspect,
    time_to_warning_s,
)
from lockdoctor.output.messages.remedies import alarm_text
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.messages.undetermined import describe_unclassified
from lockdoctor.output.rows import count_kinds, format_kind_counts
from lockdoctor.output.status import Tone, verdict_tone

UNKNOWN = "UNKNOWN"

_STATUS_TONES = {
    Severity.OK.name: Tone.GOOD,
    Severity.WARNING.name: Tone.WARNING,
    Severity.CRITICAL.name: Tone.CRITICAL,
    UNKNOWN: Tone.WARNING,
}
"""The color of each `check` status. UNKNOWN is shown as a warning, because it also alerts."""

MAX_NAMED = 4
"""The maximum number of problems that a banner lists."""


def scan_status(report: Report) -> str:
    """Return the status of a single scan. A failed or inconclusive scan is never OK."""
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
    more = [f"and {len(problems) - MAX_NAMED:,} more"] if len(problems) > MAX_NAMED else []
    headline = (tag("li", text) for text in [*problems[:MAX_NAMED], *more] or [calm])
    return tag(
        "section",
        tag("strong", status),
        tag("div", tag("ul", *headline), tag("p", detail) if detail else None),
        class_=f"health {_STATUS_TONES[status].value}",
        aria_label="Status",
    )


def report_banner(report: Report, status: str) -> Markup:
    calm = "No problems" if state_all_clear(report) else "No findings"
    if status == UNKNOWN:
        calm = "The scan is inconclusive"
    elif report.is_all_undetermined:
        calm = "No findings yet"
    return status_banner(status, _problems(report), " ".join(_counts(report)), calm=calm)


def _counts(report: Report) -> Iterator[str]:
    """Yield the banner's counts: all locks, then suspect, unclassified and accepted ones."""
    if has_several_findings(report):
        yield f"{summarize_findings(group_locks(report), report)[:-1]}, among"
    yield f"{format_kind_counts(count_kinds(report))}."
    suspects = [lock for lock in report.recognized_groups if is_young_suspect(lock)]
    if suspects:
        number = count_covered_locks(suspects)
        warning = format_next_warning(min(map(time_to_warning_s, suspects)))
        subject = ", which" if number == 1 else "; the first"
        yield count(number, "suspect") + (f"{subject} {warning}." if warning else ".")
    if report.undetermined_count:
        yield f"{report.undetermined_count:,} not classified."
    if report.unclassified:
        yield f"Skipped {describe_unclassified(report.unclassified)}."
    if report.accepted:
        yield f"{count(len(report.accepted), 'accepted finding')}."


def recurrence_text(lock: LockReport) -> str:
    """Return "4th time in 7d" for a finding that has recurred, or else ""."""
    findings = [verdict for verdict in lock.verdicts if verdict.is_finding]
    before = first_evidence(findings, ReportedBefore)
    return before.clause() if before else ""


def _problems(report: Report) -> Iterator[str]:
    """Yield etcd's alarms, then each lock's worst finding and the findings that name no lock."""
    yield from map(alarm_text, report.cluster.alarms or ())
    for block in list_blocks(report):
        link = f"#{finding_anchor(block.finding)}"
        yield tag("a", _name_finding(block.finding, report), href=link)
    yield from map(similar_prefix_text, report.similar_prefixes)


def finding_anchor(finding: Finding) -> str:
    """Return the ID of a finding's card. It stays the same while other findings come and go."""
    verdict, lock = finding
    subject = lock.lock.id if lock else (verdict.kind, verdict.key, min(verdict.leases, default=0))
    return f"finding-{stable_id(subject)}"


def _name_finding(finding: Finding, report: Report) -> Markup:
    headline = build_headline(finding, report)
    state = tag("span", headline.predicate, class_=verdict_tone(finding.verdict).value)
    if finding.lock is None:
        return state
    again, name = recurrence_text(finding.lock), tag("code", headline.subject)
    return join_markup((name, " ", state, " ", tag("small", f"({again})") if again else None))
