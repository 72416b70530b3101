"""Plain aligned tables, like kubectl's, and the lock table that every command shares."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec import Struct
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions
from rich.segment import Segment
from rich.style import Style
from rich.text import Text

from lockdoctor.locks.leases import hex_id
from lockdoctor.locks.locks import Kind
from lockdoctor.output.rows import EMPTY_CELL, LeaseRow, LockRow, ttl_text
from lockdoctor.output.status import Tone
from lockdoctor.output.terminal.layout import make_encodable
from lockdoctor.output.ttl_history import sparkline

TONE_STYLES = {
    Tone.CRITICAL: "bold red",
    Tone.WARNING: "bold yellow",
    Tone.NEUTRAL: "cyan",
    Tone.GOOD: "green",
}

GUTTER = 2
MIN_NAME_WIDTH = 16
MIN_BARS = 3
"""A sparkline with fewer bars is omitted, because it adds nothing to the TTL column."""

SHORT_LEASE_DIGITS = 6
SHORT_SPARKLINE = 7
HOLDER_WIDTH = 28
MIN_WIDTH_FOR_KIND = 110
"""The terminal width from which the KIND column is shown even if every row is a plain lock."""


class Column(NamedTuple):
    """A heading and one cell per row. Cells must already be safe to print."""

    title: str
    cells: Sequence[str]
    is_numeric: bool = False
    """Whether the cells are right-aligned."""
    styles: Sequence[str] = ()
    """A rich style for each cell; empty for none."""

    @property
    def width(self) -> int:
        """The width of the widest cell or the heading, in terminal columns."""
        return max(len(self.title), max(map(_display_width, self.cells), default=0))


class PlainTable(Struct, frozen=True):
    """A rich renderable with one line per row. To fit the width, one column is shortened."""

    columns: Sequence[Column]
    elided_column: int = 0
    """The index of the column whose cells are shortened if the table is too wide."""

    def lines(self, width: int, encoding: str = "utf-8") -> list[Text]:
        """Return the heading and the rows, for callers that place each line themselves."""
        return [Text.assemble(*line) for line in self._layout_rows(width, encoding)]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        # Segments skip rich's wrapping, which would take minutes for 100,000 rows.
        for line in self._layout_rows(options.max_width, options.encoding):
            if console.color_system:
                yield from (Segment(text, Style.parse(style or "none")) for text, style in line)
                yield Segment.line()
            else:
                yield Segment("".join(text for text, _ in line) + "\n")

    def _fit_columns(self, width: int, encoding: str) -> list[Column]:  # noqa: ARG002 - LockTable uses it
        """Return the columns to render. Subclasses may drop or narrow some to fit `width`."""
        return [_encode_column(column, encoding) for column in self.columns]

    def _layout_rows(self, width: int, encoding: str) -> Iterator[list[tuple[str, str]]]:
        """Yield the header and then each row, as padded (text, style) pairs."""
        columns = self._fit_columns(width, encoding)
        elastic = columns[self.elided_column]
        max_width = width - _total_width(columns) + elastic.width
        max_width = max(max_width, min(MIN_NAME_WIDTH, width // 3), len(elastic.title))
        columns[self.elided_column] = elastic._replace(
            cells=[elide(cell, max_width) for cell in elastic.cells]
        )
        widths = [column.width for column in columns]
        for index in range(-1, len(elastic.cells)):  # -1 is the header
            line = []
            for column, size in zip(columns, widths, strict=True):
                if index < 0:
                    text, style = column.title, "bold"
                else:
                    text = column.cells[index]
                    style = column.styles[index] if column.styles else ""
                padding = " " * (size - _display_width(text))
                left, right = (padding, "") if column.is_numeric else ("", padding)
                line += [(left + text, style), (right + " " * GUTTER, "")]
            yield line[:-1]


class LockTable(PlainTable, frozen=True):
    """The lock table, which narrows or drops columns to fit the width. Built by `lock_table`."""

    rows: Sequence[LockRow] = ()

    def _fit_columns(self, width: int, encoding: str) -> list[Column]:
        columns = {column.title: column for column in super()._fit_columns(width, encoding)}
        if width < MIN_WIDTH_FOR_KIND and all(row.kind is Kind.LOCK for row in self.rows):
            columns.pop("KIND", None)
        # First narrow or drop the least useful columns, to keep the lock names whole.
        for title in ("KIND", "HOLDER", "RESETS", "RELEASES", "TTL HISTORY", "LEASE"):
            if _total_width(columns.values()) <= width:
                break
            if title in columns and (shorter := _narrow_column(columns[title])):
                columns[title] = shorter
            else:
                columns.pop(title, None)
        # Then drop more, but only if shortening the names would not be enough.
        name, *_ = columns.values()
        elidable = max(0, name.width - MIN_NAME_WIDTH)
        for title in ("TTL HISTORY", "TTL", "LEASE"):
            if _total_width(columns.values()) - elidable > width:
                columns.pop(title, None)
        return list(columns.values())


def lock_table(
    rows: Sequence[LockRow], *, without: Collection[str] = (), extra: Sequence[Column] = ()
) -> LockTable:
    """
    Return the table of locks. Optional columns that are empty in every row are left out.

    Args:
        without: The titles of columns to leave out, such as "TTL HISTORY".
        extra: Columns to append.
    """
    columns = [
        Column("LOCK", [row.name for row in rows]),
        status_column(rows),
        Column("LEASE", [row.lease_text for row in rows]),
        Column("TTL", [row.ttl_text for row in rows]),
        *_unless_empty(history_column(rows)),
        *_unless_empty(
            _count_column("RESETS", [row.ttl.resets if row.ttl else None for row in rows])
        ),
        *_unless_empty(_count_column("RELEASES", [row.releases for row in rows])),
        Column("HELD", [row.held_text for row in rows], is_numeric=True),
        _count_column("WAITERS", [row.waiters for row in rows]),
        Column("KIND", [row.kind.value for row in rows]),
        *_unless_empty(
            Column("HOLDER", [elide(row.holder, HOLDER_WIDTH) or EMPTY_CELL for row in rows])
        ),
    ]
    shown = [column for column in columns if column.title not in without]
    return LockTable([*shown, *extra], rows=rows)


def lease_table(rows: Sequence[LeaseRow]) -> PlainTable:
    styles = [TONE_STYLES[row.tone] for row in rows]
    columns = [
        Column("LEASE", [hex_id(row.lease_id) for row in rows]),
        Column("ROLE", [row.role for row in rows]),
        Column("STATUS", [row.status for row in rows], styles=styles),
        Column("TTL", [ttl_text(row.ttl) for row in rows]),
        *_unless_empty(history_column(rows)),
        Column("LOCK", [row.lock for row in rows]),
    ]
    return PlainTable(columns, elided_column=-1)


def status_column(rows: Sequence[LockRow]) -> Column:
    """Return the colored STATUS column, with accepted findings marked as such."""
    words = [f"{row.status} (accepted)" if row.is_accepted else row.status for row in rows]
    return Column("STATUS", words, styles=[TONE_STYLES[row.tone] for row in rows])


def history_column(rows: Sequence[LockRow | LeaseRow]) -> Column:
    lines = (sparkline(row.ttl) for row in rows)
    return Column("TTL HISTORY", [line if len(line) >= MIN_BARS else EMPTY_CELL for line in lines])


def elide(text: str, width: int) -> str:
    """Cut out the middle of a text that is wider than `width` terminal columns."""
    if _display_width(text) <= width:
        return text
    tail = _crop(text[::-1], width // 2)[::-1]
    return f"{_crop(text, width - 1 - _display_width(tail))}…{tail}"


def _crop(text: str, width: int) -> str:
    """Return the longest prefix of a text that fits in `width` terminal columns."""
    text = text[:width]
    while _display_width(text) > width:
        text = text[:-1]
    return text


def _display_width(text: str) -> int:
    return len(text) if text.isascii() else cell_len(text)


def _total_width(columns: Collection[Column]) -> int:
    return sum(column.width + GUTTER for column in columns) - GUTTER


def _encode_column(column: Column, encoding: str) -> Column:
    """Escape what the stream cannot encode before measuring, so that the columns stay aligned."""
    if encoding.startswith("utf"):
        return column
    return column._replace(cells=[make_encodable(cell, encoding) for cell in column.cells])


def _count_column(title: str, counts: Sequence[int | None]) -> Column:
    return Column(
        title, [EMPTY_CELL if count is None else f"{count:,}" for count in counts], is_numeric=True
    )


def _unless_empty(column: Column) -> list[Column]:
    """Return the column in a list, or an empty list if all of its cells are "-" or "0"."""
    return [column] if any(cell not in {EMPTY_CELL, "0"} for cell in column.cells) else []


def _narrow_column(column: Column) -> Column | None:
    """Return the narrow form of a column, or None if it has none."""
    if column.title == "TTL HISTORY":
        return Column("HISTORY", [cell[-SHORT_SPARKLINE:] for cell in column.cells])
    if column.title == "LEASE":
        cells = [
            cell if cell == EMPTY_CELL else f"…{cell[-SHORT_LEASE_DIGITS:]}"
            for cell in column.cells
        ]
        return column._replace(cells=cells)
    return None
