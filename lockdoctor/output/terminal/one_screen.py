"""
Fit a scan's report on one screen.

The screen starts with its essential parts, and the others are added in order of importance as long
as they fit. Every finding gets a table row before any finding gets a paragraph. The exception is
the output of --local or --source, which is cut last because the user asked for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial

from msgspec import Struct
from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import Block, fold_blocks, merge_plain_blocks
from lockdoctor.output.messages.code_lines import find_code_answer, locate_leak, names_line
from lockdoctor.output.messages.findings import finding_status
from lockdoctor.output.messages.holder import (
    add_holders,
    find_holding_client,
    has_searched,
    list_other_holders,
)
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.summary import (
    Message,
    alarm_messages,
    block_messages,
    count_omitted,
    remark_messages,
    table_summary,
)
from lockdoctor.output.messages.unclassified import MAX_KEYS
from lockdoctor.output.rows import MAX_ROWS, LockRow, WorstRows, insert_unknown_rows, lock_rows
from lockdoctor.output.status import Tone, lock_status, main_verdict
from lockdoctor.output.terminal.blocks import StepList, message_parts, unclassified_parts
from lockdoctor.output.terminal.cluster_map import render_changes, render_map
from lockdoctor.output.terminal.layout import count_screen_lines
from lockdoctor.output.terminal.table import lock_table

SCREEN_WIDTH, SCREEN_LINES = 80, 23
"""The minimum screen size to lay out for: 80x24, minus one line for the next shell prompt."""

MAX_SCREEN_LINES = 100
"""A taller terminal is treated as having this many lines."""

MIN_ROWS = 3
"""The table keeps at least this many of the rows that need attention, even if it must scroll."""

MIN_ROWLESS_BLOCKS = 2
"""The screen keeps at least this many of the findings without a row, such as a session leak."""

MIN_STEPS = 2

MAX_MERGED_BLOCKS = 1000
"""
Blocks are not merged if there are more than this, as that would take seconds.

A family of locks counts as a single block, however large it is.
"""

MAX_FULL_BLOCKS = 3
"""
This many findings fit on a screen with their Holder and Code lines.

With more findings, the table gets a HOLDER column.
"""


class _Content(Struct, frozen=True, kw_only=True):
    """How much of each part a screen shows."""

    finding_rows: int
    other_rows: int
    blocks: int
    steps: int
    fixes: int = 1
    """How many of the blocks keep their Fix line."""
    has_unknown_rows: bool = False
    has_unknown_note: bool = False
    """Whether to show the note on the rows of unknown kind, with their Code and Holder lines."""
    notes: int = 0
    """How many of the non-essential notes to show."""
    unclassified_keys: int = 0
    """How many unclassified keys to list. With 0, a note names them instead."""
    has_changes: bool = False
    has_map: bool = False
    is_tight: bool = True
    """Whether to omit the blank lines between blocks, and use short Code lines."""


def fit_on_one_screen(report: Report, width: int, height: int) -> list[RenderableType]:
    """Return the fullest screen that fits a terminal, or the shortest if none does."""
    lines = min(max(height - 1, SCREEN_LINES), MAX_SCREEN_LINES)
    build = partial(_Screen, report, max(width, SCREEN_WIDTH), lines)
    locks = (*report.flagged_locks, *(report.unknown_rows or report.possible_locks))
    has_holders = has_searched(report) and any(find_holding_client(lock, report) for lock in locks)
    screen = build(has_holder_column=has_holders and len(locks) > MAX_FULL_BLOCKS)
    parts = screen.fill()
    if has_holders and screen.hides_holder:
        return build(has_holder_column=True).fill()
    return parts


class _Screen:
    """
    Lays out one screen, trying out how much content fits.

    Each part is built once and cached, because with 10,000 findings one part takes 0.1s to build
    (`make bench`).
    """

    def __init__(self, report: Report, width: int, lines: int, *, has_holder_column: bool) -> None:
        self._report, self._width, self._lines = report, width, lines
        self._has_holder_column = has_holder_column
        self._flagged = report.flagged_locks
        self._worst_rows = WorstRows(report, lines)
        self._finding_rows = cache(self._worst_rows.take)
        others = [lock for lock in report.listed_groups if not lock.has_finding]
        max_others = max(1, MAX_ROWS + lines - SCREEN_LINES - len(self._flagged))
        self._other_rows = lock_rows(others, max_others, report.sampled_since, report.creators)
        blocks = fold_blocks(report)
        if has_holder_column:
            blocks = [replace(block, has_holder_column=True) for block in blocks]
        self._steps = next_steps(report, blocks)
        self._blocks = merge_plain_blocks(blocks) if len(blocks) <= MAX_MERGED_BLOCKS else blocks
        self._rowless = [block for block in self._blocks if block.finding.lock is None]
        self._with_code = self._select_code_blocks()
        self._essential, self._by_importance = self._rank_blocks()
        self._remarks = cache(self._list_remarks)
        self._unclassified = cache(self._list_unclassified)
        self._content = self._choose_least_content()

    def _select_code_blocks(self) -> list[Block]:
        """
        Return the worst block for each distinct --source result.

        Results that name a line of code come first.
        """
        first_by_answer: dict[object, Block] = {}
        for block in self._blocks[:MAX_MERGED_BLOCKS]:
            if block.finding.lock and (answer := find_code_answer(block.finding)):
                first_by_answer.setdefault(locate_leak(block.finding) or answer, block)
        return sorted(first_by_answer.values(), key=lambda block: not names_line(block.finding))

    def _rank_blocks(self) -> tuple[list[Block], list[Block]]:
        """Return the blocks that are always shown, and the remaining blocks by importance."""
        with_code = set(map(id, self._with_code))
        on_locks = [one for one in self._blocks if one.finding.lock and id(one) not in with_code]
        largest = max(on_locks, key=lambda block: len(block.alike), default=None)
        on_locks = [*self._with_code, *on_locks][: self._lines]
        essential = self._rowless[:MIN_ROWLESS_BLOCKS]
        # The table cannot show the results of --source. Without a HOLDER column, it cannot show
        # those of --local either. In both cases, always show the first block, even at the cost of
        # the last rows.
        is_asked = has_searched(self._report) and not self._has_holder_column
        if on_locks and (not self._flagged[1:] or is_asked or on_locks[0].code):
            essential.append(on_locks.pop(0))
        elif largest and 2 * (1 + len(largest.alike)) > len(self._flagged) > MAX_ROWS:
            # The rows fill the screen, and only this block says what most of them have in common.
            essential.append(largest)
            on_locks = [block for block in on_locks if block is not largest]
        on_locks.sort(key=lambda block: block.repeats_rows)
        return essential, [*self._rowless[MIN_ROWLESS_BLOCKS:], *on_locks]

    @property
    def hides_holder(self) -> bool:
        """Whether a holder was found, but the part of the screen that names it did not fit."""
        if self._has_holder_column:
            return False
        omitted = (block.finding.lock for block in self._by_importance[self._content.blocks :])
        unknown = () if self._content.has_unknown_note else self._report.unknown_rows
        return any(
            lock and find_holding_client(lock, self._report) for lock in (*omitted, *unknown)
        )

    def _list_remarks(self, *, has_rows: bool, has_note: bool, has_list: bool) -> list[Message]:
        """Return the remarks, given which parts of the screen cover the keys of unknown kind."""
        return list(
            remark_messages(
                self._report,
                unknown_rows=self._report.unknown_rows if has_rows else (),
                with_unknown_note=has_note,
                with_unclassified=not has_list,
                is_brief=bool(self._flagged[1:]),
                has_holder_column=self._has_holder_column,
            )
        )

    def _select_remarks(self, content: _Content) -> list[Message]:
        return self._remarks(
            has_rows=content.has_unknown_rows,
            has_note=content.has_unknown_note,
            has_list=bool(content.unclassified_keys),
        )

    def _list_unclassified(self, max_keys: int, *, has_unknown_rows: bool) -> list[RenderableType]:
        in_table = self._report.unknown_rows if has_unknown_rows else ()
        return unclassified_parts(self._report, max_keys, in_table)

    def _choose_least_content(self) -> _Content:
        # A lock that has waiters and is not known to be healthy also needs attention, even without
        # a finding.
        wanted = sum(row.tone is Tone.NEUTRAL and row.facts.is_wanted for row in self._other_rows)
        has_last_step = sum(bool(step.command) for step in self._steps) <= MIN_STEPS
        has_last_step = has_last_step or self._steps[-1].is_revoke or not self._flagged[1:]
        return _Content(
            finding_rows=min(MIN_ROWS, len(self._flagged)),
            other_rows=0 if self._flagged else min(MIN_ROWS, max(1, wanted)),
            blocks=0,
            steps=len(self._steps) if has_last_step else len(self._steps) - 1,
            has_unknown_rows=not self._flagged,
            has_unknown_note=not self._flagged,
            has_changes=not self._flagged,
        )

    def fill(self) -> list[RenderableType]:
        """Add each part that fits, and return the screen."""
        if not self._has_holder_column:  # with that column, the rows take priority
            further = self._with_code[1:MAX_FULL_BLOCKS]
            self._add_most("blocks", sum(names_line(block.finding) for block in further))
        if self._add(finding_rows=len(self._flagged)):
            if self._has_holder_column:
                self._add(has_unknown_rows=True)
            self._add_most("blocks", len(self._by_importance))
            self._add_most("fixes", len(self._essential) + self._content.blocks)
            self._add(steps=len(self._steps))
            self._add(has_unknown_rows=True)
            self._add(has_unknown_rows=True, has_unknown_note=True)
            self._add_lesser_parts()
        else:
            self._add_worst_rows()
        return list(self._render(self._content))

    def _add_worst_rows(self) -> None:
        """Fill the screen with rows. Each attempt is expensive, so start from an estimate."""
        with_steps = replace(self._content, steps=len(self._steps))
        spare_lines = self._lines - count_screen_lines(self._render(with_steps), self._width)
        most = min(MIN_ROWS + spare_lines, len(self._flagged))
        for row_count in range(most, MIN_ROWS - 1, -1):
            if self._add(finding_rows=row_count, steps=with_steps.steps):
                return

    def _add_lesser_parts(self) -> None:
        """Add the lower-priority parts: notes, blank lines, healthy rows and the map."""
        note_count = len(self._select_remarks(self._content))
        has_all_notes = self._add_most("notes", note_count)
        self._add(has_changes=True)
        self._add(is_tight=False)
        if not has_all_notes or self._content.blocks < len(self._by_importance):
            return
        if self._report.unclassified_keys and not self._add(unclassified_keys=MAX_KEYS):
            self._add(unclassified_keys=MAX_KEYS // 2)
        if self._report.instances and self._add(has_map=True):
            return  # the map already covers the healthy locks
        if self._flagged[1:]:  # show all healthy rows or none: a count is clearer than a few
            self._add(other_rows=len(self._other_rows))
        else:
            self._add_most("other_rows", len(self._other_rows))

    def _add_most(self, part: str, total: int) -> bool:
        """Show as many of a part's items as fit, and return whether all do."""
        # Try all items first. They may fit even if fewer would not, because no "and N more" line is
        # needed then.
        if self._add(**{part: total}):
            return True
        fitting, too_many = getattr(self._content, part), min(total, self._lines)
        while fitting + 1 < too_many:
            number = (fitting + too_many) // 2
            if self._add(**{part: number}):
                fitting = number
            else:
                too_many = number
        return False

    def _add(self, **parts: int) -> bool:
        """Apply a change to the content if the screen still fits, and return whether it does."""
        content = replace(self._content, **parts)
        if content == self._content:
            return True
        if max(content.finding_rows, content.blocks) >= self._lines:
            return False
        if count_screen_lines(self._render(content), self._width) > self._lines:
            return False
        self._content = content
        return True

    def _render(self, content: _Content) -> Iterator[RenderableType]:
        report = self._report
        rows = [*self._finding_rows(content.finding_rows), *self._other_rows[: content.other_rows]]
        is_folded = report.lock_count > MAX_ROWS and len(rows) < report.lock_count
        if content.has_unknown_rows:
            rows = insert_unknown_rows(rows, report.unknown_rows, report)
        if self._has_holder_column:
            rows = add_holders(rows, report)
        all_remarks = self._select_remarks(content)
        remarks = _cut_notes(all_remarks, content.notes) if self._flagged else all_remarks
        if content.has_map:
            yield from (*render_map(report), Text(""))
        if rows:
            yield lock_table(
                rows,
                is_snapshot=not report.window_s,
                is_folded=is_folded,
                needs_holders=self._has_holder_column,
            )
            yield Text("")
        is_cut = remarks != all_remarks or bool(report.changes and not content.has_changes)
        yield Text(table_summary(report, rows, is_cut=is_cut))
        findings = self._finding_messages(content, rows)
        messages = [*alarm_messages(report), *findings, *remarks]
        is_crowded = content.is_tight and len(self._flagged) > 1
        parts = list(message_parts(messages, is_tight=content.is_tight))
        yield from parts[1:] if is_crowded else parts  # the first is a blank line
        if content.has_changes:
            yield from render_changes(report)
        yield StepList(self._steps[: content.steps])
        yield from self._unclassified(
            content.unclassified_keys, has_unknown_rows=content.has_unknown_rows
        )

    def _finding_messages(self, content: _Content, rows: Sequence[LockRow]) -> Iterator[Message]:
        """Yield the chosen blocks, worst first, and a line on the findings that are left out."""
        chosen = set(map(id, (*self._essential, *self._by_importance[: content.blocks])))
        shown = [block for block in self._blocks if id(block) in chosen]
        omitted = self._by_importance[content.blocks :]
        yield from block_messages(
            shown, omitted, is_tight=content.is_tight, max_fixes=content.fixes
        )
        named = (row.report for row in rows if row.report and row.report.has_finding)
        unnamed = self._worst_rows.statuses - Counter(
            (lock_status(lock), main_verdict(lock).severity) for lock in named
        )
        rowless = (block.finding for block in self._rowless if id(block) not in chosen)
        unnamed.update((finding_status(found), found.verdict.severity) for found in rowless)
        # Skip the line on omitted blocks if they would only repeat their rows. The exception is
        # when the worst severity would then not appear anywhere on the screen.
        has_severity = (
            shown and shown[0].finding.verdict.severity is self._report.findings[0].severity
        )
        if unnamed or (omitted and not (has_severity and omitted[0].repeats_rows)):
            message = count_omitted(omitted, unnamed)
            holders = list_other_holders(self._report, rows) if self._has_holder_column else ()
            yield message._replace(lines=holders)


def _cut_notes(remarks: Iterable[Message], max_notes: int) -> list[Message]:
    """Return the essential remarks, and the first `max_notes` of the others."""
    kept = []
    for remark in remarks:
        if remark.is_essential:
            kept.append(remark)
        elif max_notes:
            kept.append(remark)
            max_notes -= 1
    return kept
