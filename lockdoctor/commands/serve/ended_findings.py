"""The findings that ended in the last day, for someone who arrives after the alert."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from lockdoctor.core.formatting import and_more, format_timestamp
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import ResolvedFinding
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import Markup, html_table, tag
from lockdoctor.output.html.charts import format_hold_length
from lockdoctor.output.rows import EMPTY_CELL

MAX_KEPT = 1000
MAX_SHOWN = 20


def keep_recent(kept: Iterable[ResolvedFinding], report: Report) -> tuple[ResolvedFinding, ...]:
    """Add the findings that a report resolves, each once, and drop those older than a day."""
    findings: dict[object, ResolvedFinding] = {}
    for finding in (*kept, *report.resolved):
        ended_at = finding.ended_at or report.ended_at
        if report.ended_at - ended_at < DAY_S:
            findings.setdefault(finding.hold or finding.leases, replace(finding, ended_at=ended_at))
    return tuple(findings.values())[-MAX_KEPT:]


def ended_section(
    report: Report,
    resolved: Iterable[ResolvedFinding],
    holds: Iterable[PastHold],
    link: Callable[[bytes], Markup],
) -> Iterator[Markup]:
    """
    Yield the table, newest first, if any finding has ended.

    Args:
        resolved: What this server saw end. The history has it only after a few minutes.
        holds: The cluster's ended holds in the history, which outlast a restart of the server.
    """
    stored = {
        past.hold: past
        for past in holds
        if past.was_reported and report.ended_at - past.ended_at < DAY_S
        if any(is_under_prefix(past.lock.name, prefix) for prefix in report.prefixes)
    }
    rows: list[tuple[float, str, str, str]] = [
        (past.ended_at, link(past.lock.name), format_hold_length(past), past.ending.value)
        for past in stored.values()
    ]
    for finding in resolved:
        if finding.hold not in stored:
            name = link(finding.lock.name) if finding.lock else finding.kind.value
            rows.append((finding.ended_at or report.ended_at, name, EMPTY_CELL, EMPTY_CELL))
    if not rows:
        return
    rows.sort(reverse=True)
    yield tag("h2", "Findings that ended in the last day")
    yield html_table(
        ("Lock", "Ended", "Held", "Ending"),
        ((name, f"by {format_timestamp(at)}", *rest) for at, name, *rest in rows[:MAX_SHOWN]),
        optional=("Held", "Ending"),
    )
    if older := rows[MAX_SHOWN:]:
        yield tag("p", and_more(len(older), "older finding"))
