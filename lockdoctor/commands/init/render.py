"""Render the table of families and the cron line."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.init.cron_line import CronLine
from lockdoctor.commands.init.families import MAX_RUN_GAP_S, Family
from lockdoctor.commands.init.job_limit import estimate_s
from lockdoctor.commands.init.messages import (
    format_age,
    format_bounds,
    format_length,
    proposal_cell,
)
from lockdoctor.commands.init.proposals import MIN_HISTORY_S, Proposal
from lockdoctor.core.formatting import at_least, display_name, duration
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.run_notes import empty_prefix_text
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.layout import NoWrapText
from lockdoctor.output.terminal.table import Column, PlainTable

_UNPRINTABLE = (
    "Cannot print the settings for cron, because one of their paths is not printable UTF-8."
    " Rename that file or directory, and run init again."
)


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


def cron_parts(cron: CronLine, *, is_new_file: bool, has_mail: bool) -> Iterator[RenderableType]:
    """
    Yield the cron line, after whatever it needs first, and how its alerts reach a person.

    Args:
        is_new_file: This run created the config file.
    """
    yield Text("")
    commands = (cron.line, cron.notify_step, *(command for _, command in cron.preparations))
    if not all(command.isprintable() for command in commands):
        yield Text(_UNPRINTABLE)
        return
    yield from _preparation_parts(cron.preparations)
    yield Text("To check from cron, add this line with `crontab -e`:")
    yield NoWrapText(f"  {cron.line}")
    if is_new_file:
        yield Text("If a line already checks these locks, add that --config to it instead.")
    yield Text("")
    if cron.notifies:
        yield Text("To send a test notification:")
    else:
        mail = "Cron mails each change to the MAILTO address in the crontab."
        if not has_mail:
            mail = "This host has no sendmail, so cron discards what a check prints."
        yield Text(
            f"{mail} To use chat or a webhook, run this command, type a --notify URL, and then run"
            " init again:"
        )
    yield NoWrapText(f"  {cron.notify_step}")


def one_lock_parts(
    config: Path, wider: Sequence[bytes], report: Report, preparations: Iterable[tuple[str, str]]
) -> Iterator[RenderableType]:
    """
    Yield how the checks get an answer about one lock. A line of its own would miss the others.

    Args:
        wider: The prefixes that the user looked at before they named this lock.
    """
    yield Text("")
    if not str(config).isprintable():
        yield Text(_UNPRINTABLE)
        return
    yield from _preparation_parts(preparations)
    yield Text("Your checks must read this file. If their cron line lacks this flag, add it:")
    yield NoWrapText(f"  --config {shlex.quote(str(config))}")
    yield Text("If you have no cron line yet, this prints one:")
    yield NoWrapText(f"  {scan_command(wider, report.user_flags, name='init')}")


def _preparation_parts(preparations: Iterable[tuple[str, str]]) -> Iterator[RenderableType]:
    for sentence, command in preparations:
        yield Text(sentence)
        if command:
            yield NoWrapText(f"  {command}")
