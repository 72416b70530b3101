"""Render the table of families and the cron line."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.analysis.report import Report
from lockdoctor.formatting import at_least, display_name, duration
from lockdoctor.init.cron_line import CronLine
from lockdoctor.init.families import MAX_RUN_GAP_S, Family
from lockdoctor.init.job_limit import estimate_s
from lockdoctor.init.messages import format_age, format_bounds, format_length, proposal_cell
from lockdoctor.init.proposals import MIN_HISTORY_S, Proposal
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
    if any(map(_awaits_history, proposals)):
        yield Text(
            "\nA limit for short holds needs a day of checks, and a week is better. Until then the"
            " default warnings apply."
        )


def _awaits_history(proposal: Proposal) -> bool:
    family = proposal.family
    if proposal.limit_s or proposal.doubt or family.is_settled or family.other_finding:
        return False
    # More days do not help if no ending is known to be a release.
    return family.history_s < MIN_HISTORY_S and bool(family.released or not family.record)


def _usual_cell(family: Family) -> str:
    usual = family.record and family.record.usual
    return format_bounds(usual.at_least_s, usual.at_most_s) if usual else EMPTY_CELL


def _longest_cell(family: Family) -> str:
    """Return the length of the longest hold, whether or not it has ended."""
    longest = max(family.record.holds, key=estimate_s) if family.record else None
    if longest and estimate_s(longest) >= family.held_s:
        return format_length(longest)
    return format_age(family.held_s) if family.held_s >= 1 else EMPTY_CELL


def cron_parts(
    cron: CronLine, *, is_checked: bool, is_new_file: bool, has_mail: bool
) -> Iterator[RenderableType]:
    """
    Yield the cron line, after whatever it needs first, and how its alerts reach a person.

    Args:
        is_checked: Checks of these prefixes already run.
        is_new_file: This run created the config file.
    """
    yield Text("")
    for sentence, command in cron.preparations:
        yield Text(sentence)
        if command:
            yield NoWrapText(f"  {command}")
    if not is_checked:
        yield Text("To check from cron, add this line with `crontab -e`:")
    elif is_new_file:
        yield Text(
            "Your checks must read the new file: add --config to them, or use this crontab line:"
        )
    else:
        yield Text("Make sure that your checks use the same settings as this crontab line:")
    yield NoWrapText(f"  {cron.line}")
    if is_checked and not is_new_file:
        return
    if is_checked:
        yield Text("Either starts a new job, which sends no RESOLVED for the old one's incidents.")
    mail = (
        "Cron mails each change to the MAILTO address in the crontab. For chat or a pager,"
        if has_mail
        else "This host has no sendmail, so cron discards what a check prints. Install a mail"
        " program, or"
    )
    yield Text(
        f"\n{mail} set LOCKDOCTOR_NOTIFY to a --notify URL in the crontab. With the same variable"
        " in your shell, send a test:"
    )
    yield NoWrapText(f"  {cron.notify_test}")
