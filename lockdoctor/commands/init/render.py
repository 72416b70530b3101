"""Print what `init` has to say: paragraphs, text to paste, and the table of families."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import TextIO

from rich.text import Text

from lockdoctor.commands.init.cron_line import Instruction
from lockdoctor.commands.init.families import MAX_RUN_GAP_S, Family
from lockdoctor.commands.init.job_limit import estimate_s
from lockdoctor.commands.init.messages import (
    count_reported,
    describe_queue,
    format_age,
    format_bounds,
    format_length,
)
from lockdoctor.commands.init.proposals import MIN_HISTORY_S, Doubt, Proposal
from lockdoctor.commands.init.tables import format_settings
from lockdoctor.core.formatting import at_least, display_name, duration, times
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.run_notes import empty_prefix_text
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.status import lock_status
from lockdoctor.output.terminal.layout import NoWrapText, write_renderables
from lockdoctor.output.terminal.table import Column, PlainTable
from lockdoctor.runtime.terminal import should_use_color, terminal_width, write_rendered

Paragraph = str | list[str] | PlainTable
"""Prose, which is wrapped; lines to paste, which are indented instead; or a table."""


def show(out: TextIO, *paragraphs: Paragraph) -> None:
    """Print paragraphs, with no blank lines but their own."""
    parts: list[Text | PlainTable] = []
    for paragraph in paragraphs:
        if isinstance(paragraph, list):
            parts += (NoWrapText(line and f"  {line}") for line in paragraph)
        else:
            parts.append(Text(paragraph) if isinstance(paragraph, str) else paragraph)
    if out is sys.stdout:
        write_rendered(parts, "the result")
    else:
        color = should_use_color(out, os.environ)
        write_renderables(parts, out, width=terminal_width(), color=color)


def render_instructions(instructions: Iterable[Instruction]) -> list[Paragraph]:
    """Return each sentence above its command; only an excuse if a command cannot be pasted."""
    paragraphs: list[Paragraph] = []
    for sentence, command in instructions:
        if not command.isprintable():
            return [
                (
                    "\nCannot print the settings for cron, because one of their paths is not"
                    " printable UTF-8. Rename that file or directory, and run init again."
                )
            ]
        paragraphs += [f"\n{sentence}", [command] if command else []]
    return paragraphs


def render_survey(
    proposals: Sequence[Proposal], report: Report, history_s: float
) -> Iterator[Paragraph]:
    """Yield where the facts come from, and a row for each family."""
    scan = f"a scan of {duration(report.watched_s)}" if report.window_s else "one sample"
    source = f"{at_least(history_s)} of history and {scan}" if history_s > MAX_RUN_GAP_S else scan
    if not proposals:
        yield f"From {source}: no lock needs a setting."
        yield from (f"Note: {empty_prefix_text(prefix)}." for prefix in report.empty_prefixes)
        return
    yield f"From {source}:\n"
    families = [proposal.family for proposal in proposals]
    yield PlainTable(
        [
            Column("FAMILY", [display_name(family.subject) for family in families]),
            Column("HOLDS", [f"{family.released:,}" for family in families], is_numeric=True),
            Column("USUAL", list(map(_usual_cell, families)), is_numeric=True),
            Column("LONGEST", list(map(_longest_cell, families)), is_numeric=True),
            Column("PROPOSAL", list(map(_proposal_cell, proposals))),
        ]
    )
    if any(map(_awaits_history, proposals)):
        yield (
            "\nA limit for short holds needs a day of checks, and a week is better. Until then the"
            " default warnings apply."
        )


def _awaits_history(proposal: Proposal) -> bool:
    family = proposal.family
    if (
        proposal.limit_s
        or proposal.doubt
        or proposal.answer
        or family.is_settled
        or family.other_finding
    ):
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


def _proposal_cell(proposal: Proposal) -> str:
    family, doubt = proposal.family, proposal.doubt
    if proposal.answer:
        return ", ".join(format_settings(proposal.answer.limits))
    if doubt is Doubt.LONG_HOLDS and family.limit_s is not None:
        doubt = Doubt.OVER_LIMIT
    if doubt:
        reported = doubt is Doubt.LONG_HOLDS and count_reported(family.long_holds)
        reason = f"reported {times(reported)}" if reported else doubt.value
        return "; ".join(filter(None, (reason, describe_queue(family))))
    if family.is_settled:
        limit = "max_hold_s" if "max_hold_s" in family.settings else "critical_hold_s"
        setting = {limit: family.limit_s} if family.is_lock else {"kind": family.settings["kind"]}
        is_over = VerdictKind.LEAKED_LOCK in {lock.leak.kind for lock in family.held if lock.leak}
        return f"{'exceeds' if is_over else 'has'} {format_settings(setting)[0]}"
    if proposal.limit_s is not None:
        return format_settings({"max_hold": proposal.limit_s})[0]
    if family.other_finding:
        return f"none; {lock_status(family.other_finding)}"
    if proposal.would_override:
        return "none; would override a table"
    if family.record and not family.released:
        return "none; no release was seen"
    return "none yet" if family.history_s < MIN_HISTORY_S else "none; the defaults fit"
