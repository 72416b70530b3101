"""The live view of a running scan: the lock table so far, cropped to the terminal."""

from collections.abc import Iterator
from itertools import islice

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.core.report.notes import EmptyPrefix, SimilarPrefix
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import MAX_UNFOLDED, Block
from lockdoctor.output.messages.clients import HOLDER
from lockdoctor.output.messages.findings import brief_title
from lockdoctor.output.messages.holder import is_holder_known
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.output.rows import MAX_ROWS, report_rows
from lockdoctor.output.terminal.layout import LabeledText, render_lines
from lockdoctor.output.terminal.table import lock_table

RESERVED_LINES = 4
"""Lines not available for rows: the prompt, the table header, a blank line, the progress bar."""


def _name_holders(report: Report) -> Iterator[str]:
    for lock in report.recognized_groups[:MAX_ROWS]:
        block = Block.of_lock(lock, report)
        if is_holder_known(block.finding, report) and block.holder:
            text = block.holder[0].text
            yield text if report.lock_count == 1 else f"{brief_title(lock)}: {text}"


def live_view(report: Report, *, width: int, height: int, color: bool) -> str:
    """Render the preview above the progress bar, cropped to one screen so it can be redrawn."""
    named = [
        LabeledText(f"{HOLDER}: ", text, "bold")
        for text in islice(_name_holders(report), MAX_UNFOLDED)
    ]
    holders = render_lines([Text(""), *named] if named else [], width=width, color=color)
    holders = holders[: max(0, height // 2 - RESERVED_LINES)]  # the table keeps most of the screen
    max_rows = max(1, height - RESERVED_LINES - len(holders))
    rows = report_rows(report, min(MAX_ROWS, max_rows))
    is_folded = len(rows) < report.lock_count
    parts: list[RenderableType] = [lock_table(rows, is_folded=is_folded)] if rows else []
    parts += [
        Text(note_text(note))
        for note in report.notes
        if isinstance(note, SimilarPrefix | EmptyPrefix)
    ]
    lines = render_lines(parts, width=width, color=color)
    return "\n".join([*lines[: max_rows + 1], *holders])
