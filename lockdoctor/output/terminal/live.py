"""The live view of a scan: the table as it stands, cut to fit the terminal."""

from __future__ import annotations

from typing import TextIO

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.analysis.notes import EmptyPrefix, SimilarPrefix
from lockdoctor.analysis.report import Report
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.output.rows import MAX_ROWS, report_rows
from lockdoctor.output.terminal.layout import draw
from lockdoctor.output.terminal.table import lock_table

RESERVED_LINES = 4
"""The prompt, the table's heading, a blank line and the progress bar."""


def live_view(report: Report, terminal: TextIO, *, width: int, height: int, color: bool) -> str:
    """Return the lines above the progress bar. More than a screenful could not be redrawn."""
    room = max(1, height - RESERVED_LINES)
    rows = report_rows(report, min(MAX_ROWS, room))
    parts: list[RenderableType] = [lock_table(rows)] if rows else []
    parts += [
        Text(note_text(note))
        for note in report.notes
        if isinstance(note, SimilarPrefix | EmptyPrefix)
    ]
    lines = draw(parts, width=width, color=color, encoding=terminal.encoding)
    return "\n".join(lines[: room + 1])
