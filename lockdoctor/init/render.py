"""Render the table of families and the cron line."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.queue import Ending
from lockdoctor.formatting import at_least, display_name, duration, lower_bound
from lockdoctor.init.cron_line import CronLine
from lockdoctor.init.families import MAX_RUN_GAP_S, Family
from lockdoctor.init.messages import format_length, proposal_cell
from lockdoctor.init.proposals import LATEST_HOLDS, MIN_HISTORY_S, Proposal, estimate_s
from lockdoctor.output.messages.run_notes import empty_prefix_text
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.layout import NoWrapText
from lockdoctor.output.terminal.table import Column, PlainTable


def survey_parts(
    proposals: Sequence[Proposal], report: Report, history_s: float
) -> Iterator[RenderableType]:
    """Yield where the facts come from, and a row for each family."""
    scan = f"a scan of {duration(report.watched_s)}" if report.window_s else "one sample"
    source = f"{at_least(history_s)} of history and {scan}" if history_s > MAX_RUN_GAP_S else scan
    if not proposals:
        yield Text(f"From {source}: no lock needs a setting.")
        yield from (Text(f"Note: {empty_prefix_text(prefix)}.") for prefix in report.empty_prefixes)
        return
    yield Text(f"From {source}:\n")
    families = [proposal.family for proposal in proposals]
    yield PlainTable(
        [
            Column("FAMILY", [display_name(family.subject) for family in families]),
            Column("HOLDS", [f"{family.released:,}" for family in families], is_numeric=True),
            Column("USUAL", list(map(_usual_cell, families)), is_numeric=True),
            Column("LONGEST", list(map(_longest_cell, families)), is_numeric=True),
            Column("PROPOSAL", list(map(proposal_cell, proposals))),
        ]
    )
    if any(
        proposal.limit_s is None
        and not (proposal.family.settings or proposal.family.other_finding)
        and proposal.family.history_s < MIN_HISTORY_S
        for proposal in proposals
    ):
        yield Text(
            "\nA limit for short holds needs a day of checks, and a week is better. Until then the"
            " default warnings apply."
        )


def _usual_cell(family: Family) -> str:
    """Return the median length of the latest released holds."""
    holds = family.record.holds if family.record else ()
    released = [hold for hold in holds if hold.ending is Ending.RELEASED and hold.is_measured]
    latest = sorted(released[-LATEST_HOLDS:], key=estimate_s)
    return format_length(latest[len(latest) // 2]) if latest else EMPTY_CELL


def _longest_cell(family: Family) -> str:
    """Return the length of the longest hold, whether or not it has ended."""
    longest = max(family.record.holds, key=estimate_s) if family.record else None
    if longest and estimate_s(longest) >= family.held_s:
        return format_length(longest)
    return lower_bound(family.held_s) if family.held_s >= 1 else EMPTY_CELL


def cron_parts(cron: CronLine, *, is_checked: bool) -> Iterator[RenderableType]:
    """Yield the cron line, after whatever it needs first."""
    yield Text("")
    for sentence, command in cron.preparations:
        yield Text(sentence)
        if command:
            yield NoWrapText(f"  {command}")
    if is_checked:
        yield Text("Make sure that your checks use the same settings as this crontab line:")
    else:
        yield Text("To check from cron, add this line with `crontab -e`:")
    yield NoWrapText(f"  {cron.line}")
