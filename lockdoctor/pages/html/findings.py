"""Writes one lock with its verdicts: facts, chart, what to do, evidence."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.evidence.inference.renewals import RenewalTrace
from lockdoctor.evidence.inference.ttl_timeline import charts
from lockdoctor.evidence.verdicts import Verdict
from lockdoctor.locks.leases import hex_id
from lockdoctor.pages.html.locks import Title, lock_details, verdict_style
from lockdoctor.pages.html.markup import Markup, facts, folded, items, joined, tag
from lockdoctor.pages.html.ttl_chart import ttl_chart
from lockdoctor.pages.text.headline import verdict_phrase
from lockdoctor.pages.text.remedies import remedy_text
from lockdoctor.pages.text.suggested_commands import steps
from lockdoctor.pages.text.summary import TO_DO
from lockdoctor.pages.text.summary import facts as finding_facts
from lockdoctor.verdicts.report.findings import Finding, LockReport
from lockdoctor.verdicts.report.report import Report
from lockdoctor.wording import count, lock_title, safe

MAX_LEASES = 3
"""Maximum leases in the title of a finding on leases without keys."""


def article(
    findings: Sequence[Finding],
    run: Report,
    trace: RenewalTrace | None = None,
    title: Title = lock_title,
) -> Markup:
    """
    Return the verdicts on one lock, or one verdict on leases without keys.

    Args:
        findings: The verdicts, the worst first; all have the same lock.
        run: The report that has them.
        trace: The readings for the chart of a lease without keys.
        title: Returns the name of a lock for the heading.
    """
    verdict, lock = findings[0]
    trace = lock.holder_trace if lock else trace
    known = finding_facts(findings[0], run)
    return tag(
        "article",
        tag("h3", _title(verdict, lock, title)),
        facts({fact.about: fact.text for fact in known if fact.about != TO_DO}),
        *map(ttl_chart, charts(trace, run.started_at, run.started_at + run.watched_s)),
        *(_verdict(finding, run) for finding in findings),
        lock_details(lock, run) if lock else None,
        class_=verdict_style(verdict),
    )


def accepted_text(finding: Finding) -> str:
    """Return one line on an accepted finding."""
    verdict, lock = finding
    what = f"{verdict.kind.value}, {_title(verdict, lock)}"
    accepted = verdict.accepted
    return f"{what}: until {accepted.until}, {safe(accepted.reason)}" if accepted else what


def _title(verdict: Verdict, lock: LockReport | None, title: Title = lock_title) -> str:
    if lock:
        return title(lock.lock)
    if len(verdict.leases) > MAX_LEASES:
        return f"{count(len(verdict.leases), 'lease')} without keys"
    return f"Lease {', '.join(map(hex_id, verdict.leases))}" if verdict.leases else "Leases"


def _verdict(finding: Finding, run: Report) -> Markup:
    verdict = finding.verdict
    remedy = remedy_text(verdict.remedy, verdict.lock)
    return tag(
        "section",
        tag("h4", verdict_phrase(finding), class_=verdict_style(verdict)),
        tag("p", tag("b", "What to do: "), remedy),
        *_commands(finding, run),
        folded(
            f"Evidence ({len(verdict.evidence)})",
            items(each.sentence() for each in verdict.evidence),
        ),
    )


def _commands(finding: Finding, run: Report) -> Iterator[Markup]:
    for step in steps(finding, run.given):
        lines = joined(tag("code", line) for line in step.lines)
        yield joined((tag("p", f"{step.purpose}:"), tag("pre", lines)))
