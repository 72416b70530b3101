"""Plain aligned tables, like kubectl's, and the lock table that every command shares."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions
from rich.segment import Segment
from rich.style import Style
from rich.text import Text

from lockdoctor.core.formatting import shorten_middle
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.output.lock_facts import FACT_COLUMNS
from lockdoctor.output.rows import (
    EMPTY_CELL,
    LeaseRow,
    LockRow,
    common_start,
    ttl_text,
)
from lockdoctor.output.status import Tone
from lockdoctor.output.ttl_history import sparkline

TONE_STYLES = {
    Tone.CRITICAL: "bold red",
    Tone.WARNING: "bold yellow",
    Tone.NEUTRAL: "cyan",
    Tone.GOOD: "green",
}

GUTTER = 2
MIN_NAME_WIDTH = 16
MIN_BARS = 2
"""A sparkline with fewer bars is omitted, because it adds nothing to the TTL column."""

SHORT_SPARKLINE = 7
SHORT_LEASE_DIGITS = 6
HOLDER_WIDTH = 28
FOLDED_NAME_WIDTH = 20
"""The widest LOCK column that still leaves room for "N+ gave up" on an 80-column terminal."""

_LAYOUTS = (
    ("LEASE", "TTL", "TTL HISTORY", "RESETS", "RELEASES"),
    ("LEASE", "TTL", "TTL HISTORY", "RELEASES"),
    ("LEASE", "TTL", "TTL HISTORY"),
    ("LEASE", "TTL", "HISTORY"),
    ("LEASE", "TTL HISTORY"),
    ("LEASE", "HISTORY"),
)
"""The columns between STATUS and HELD, from the widest layout to the narrowest."""

_SNAPSHOT_LAYOUTS = (("LEASE", "TTL"), ("LEASE",))


_PLACED = {"LOCK", "STATUS", "HELD", "WAITERS"}.union(*_LAYOUTS)
"""The columns with a fixed position. Any other, such as HOLDER, is appended if there is room."""

_RESERVED_WIDTHS = {"STATUS": 8, "LEASE": 16, "TTL": 6, "HELD": 4, "WAITERS": 14}
"""
Minimum widths for typical cells, so that columns do not shift when a status or number changes.
"""


class Column(NamedTuple):
    """A heading and one cell per row. Cells must already be safe to print."""

    title: str
    cells: Sequence[str]
    is_numeric: bool = False
    """Whether the cells are right-aligned."""
    styles: Sequence[str] = ()
    """A rich style for each cell; empty for none."""
    min_width: int = 0

    @property
    def width(self) -> int:
        """The width of the widest cell or the heading, in terminal columns."""
        return max(len(self.title), self.min_width, *map(_display_width, self.cells))


class PlainTable(Struct, frozen=True):
    """A rich renderable with one line per row. To fit the width, one column is shortened."""

    columns: Sequence[Column]
    elided_column: int = 0
    """The index of the column whose cells are shortened if the table is too wide."""
    keeps_names: bool = False
    """Whether a first cell that does not fit gets a line of its own instead."""

    def lines(self, width: int) -> list[Text]:
        """Return the heading and the rows, for callers that place each line themselves."""
        return [Text.assemble(*line) for line in self._layout_rows(width)]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        # Yield raw segments to bypass rich's wrapping, which would take minutes for 100,000 rows.
        for line in self._layout_rows(options.max_width):
            if console.color_system:
                yield from (Segment(text, Style.parse(style or "none")) for text, style in line)
                yield Segment.line()
            else:
                yield Segment("".join(text for text, _ in line) + "\n")

    def _fit_columns(self, width: int) -> list[Column]:  # noqa: ARG002 - LockTable uses it
        """Return the columns to render. Subclasses may drop or narrow some to fit `width`."""
        return list(self.columns)

    def _layout_rows(self, width: int) -> Iterator[list[tuple[str, str]]]:
        """Yield the header and then each row, as padded (text, style) pairs."""
        columns = self._fit_columns(width)
        if self.keeps_names:
            return _pad_whole_names(columns, width)
        elastic = columns[self.elided_column]
        max_width = width - total_width(columns) + elastic.width
        max_width = max(max_width, min(MIN_NAME_WIDTH, width // 3), len(elastic.title))
        columns[self.elided_column] = elastic._replace(
            cells=[elide(cell, max_width) for cell in elastic.cells]
        )
        return _pad_cells(columns)


def _pad_whole_names(columns: Sequence[Column], width: int) -> Iterator[list[tuple[str, str]]]:
    """Put a name that does not fit on a line of its own, above its other cells, as df does."""
    names, *others = columns
    room = width - total_width(others) - GUTTER
    cells = [name if _display_width(name) <= room else "" for name in names.cells]
    lines = _pad_cells([names._replace(cells=cells), *others])
    for name, cell, line in zip(["", *names.cells], ["", *cells], lines, strict=True):
        yield line if name == cell else [(f"{name}\n", ""), *line]


def _pad_cells(columns: Sequence[Column]) -> Iterator[list[tuple[str, str]]]:
    """Yield the header and then each row, with each cell padded to the width of its column."""
    widths = [column.width for column in columns]
    for index in range(-1, len(columns[0].cells)):  # -1 is the header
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


class NamedTable(PlainTable, frozen=True):
    """
    A table with LOCK and LEASE columns that shortens lock names only as a last resort.

    To make room, it first moves the directory that all names share into a caption, and then
    shortens the lease IDs.
    """

    directories: Sequence[str] = ()
    """The shared directories that may be moved to a caption above the table, shortest first."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        directory, _ = self._compact(options.max_width)
        if directory:
            yield from console.render(Text(f"Under {directory}:", overflow="fold"), options)
        yield from super().__rich_console__(console, options)

    def _has_room(self, columns: Mapping[str, Column], width: int) -> bool:
        """Return whether the names fit unshortened, together with the required columns."""
        return total_width(columns.values()) <= width

    def _compact(self, width: int) -> tuple[str, dict[str, Column]]:
        """Make room for the full names. Return the directory for the caption, and the columns."""
        columns = {column.title: column for column in self.columns}
        names, leases = columns["LOCK"], columns["LEASE"]
        directories = self.directories or [""]
        steps = [("", False), (directories[0], False), *((shared, True) for shared in directories)]
        for directory, is_lease_short in dict.fromkeys(steps):
            if directory:
                cells = [cell.removeprefix(directory) for cell in names.cells]
                columns["LOCK"] = names._replace(cells=cells)
            if is_lease_short:
                cells = [shorten_lease(cell) for cell in leases.cells]
                columns["LEASE"] = leases._replace(cells=cells, min_width=SHORT_LEASE_DIGITS + 1)
            if self._has_room(columns, width):
                break
        return directory, columns


class LockTable(NamedTable, frozen=True):
    """
    The lock table. Built by `lock_table`.

    Its layout depends on the width and on the longest name, and not on the other cells, so that the
    columns stay put between the frames of a scan, and between runs.
    """

    layouts: Sequence[tuple[str, ...]] = _LAYOUTS

    def _fit_columns(self, width: int) -> list[Column]:
        _, columns = self._compact(width)
        layout, shown = self._choose_layout(columns, width)
        # If the table is still too wide, the names will be shortened. Drop more columns only if
        # even that is not enough.
        elidable = max(0, shown[0].width - MIN_NAME_WIDTH)
        for title in (*reversed(layout), "HELD"):
            if total_width(shown) - elidable > width:
                shown = [column for column in shown if column.title != title]
        return _add_optional(shown, columns, width)

    def _has_room(self, columns: Mapping[str, Column], width: int) -> bool:
        if not _fits_with_usual_cells(_select(columns, self.layouts[-1]), width):
            return False
        return total_width(self._choose_layout(columns, width)[1]) <= width

    def _choose_layout(
        self, columns: Mapping[str, Column], width: int
    ) -> tuple[Sequence[str], list[Column]]:
        """Return the widest layout that has room for the names, and its columns."""
        fitting = (
            layout
            for layout in self.layouts
            if _fits_with_usual_cells(_select(columns, layout), width)
        )
        layout, columns = next(fitting, self.layouts[-1]), dict(columns)
        for title in ("WAITERS", "LOCK"):
            # An unusually wide cell needs the room, so give up this column's reserved width. The
            # cell may be a long name, a long hold time, or a large count of give-ups.
            if total_width(_select(columns, layout)) > width:
                columns[title] = columns[title]._replace(min_width=0)
        if total_width(_select(columns, layout)) > width:
            layout = tuple("HISTORY" if title == "TTL HISTORY" else title for title in layout)
        return layout, _select(columns, layout)


def _add_optional(shown: list[Column], columns: Mapping[str, Column], width: int) -> list[Column]:
    """Append the optional columns that fit. At the end, they shift no others when they appear."""
    for title, column in columns.items():
        if title not in _PLACED and total_width([*shown, column]) <= width:
            shown.append(column)
    return shown


def _select(columns: Mapping[str, Column], layout: Sequence[str]) -> list[Column]:
    titles = "LOCK", "STATUS", *layout, "HELD", "WAITERS"
    return [columns[title] for title in titles if title in columns]


def _fits_with_usual_cells(columns: Sequence[Column], width: int) -> bool:
    """Return whether the names fit if the other columns take only their reserved widths."""
    names, *others = columns
    return total_width([names, *(column._replace(cells=()) for column in others)]) <= width


def shorten_lease(cell: str) -> str:
    """Keep only the last digits of a lease ID. IDs are sequential, so those digits differ most."""
    return cell if len(cell) <= SHORT_LEASE_DIGITS + 1 else f"…{cell[-SHORT_LEASE_DIGITS:]}"


def list_shared_directories(names: Sequence[str]) -> list[str]:
    """
    Return the directories that all names share and that could be moved to a caption.

    The shortest directory comes first. It leaves at least two segments of each name, because the
    last segment alone is often just a number.
    """
    stems = [name.rstrip("/") for name in names]
    directory = common_start(stems).partition("*")[0].rpartition("/")[0]
    is_last = any("/" not in stem[len(directory) + 1 :] for stem in stems)
    directories = [directory.rpartition("/")[0], directory] if is_last else [directory]
    return [f"{shared}/" for shared in directories if shared.strip("/")]


def lock_table(
    rows: Sequence[LockRow],
    *,
    is_snapshot: bool = False,
    is_folded: bool = False,
    may_have_caption: bool = True,
) -> LockTable:
    """
    Return the table of locks.

    Args:
        is_snapshot: Each lease was sampled once, so there is no TTL history to make room for.
        is_folded: There are more locks than rows, so the names vary from frame to frame.
        may_have_caption: A directory that all rows share may be named in a line above the table.
    """
    statuses = [row.status_text for row in rows]
    history = history_column(rows)
    resets = [f"{row.ttl.resets:,}" if row.ttl else EMPTY_CELL for row in rows]
    holders = Column(
        "HOLDER", [shorten_middle(row.holder, HOLDER_WIDTH) or EMPTY_CELL for row in rows]
    )
    columns = [
        Column("LOCK", [row.name for row in rows]),
        Column("STATUS", statuses, styles=[TONE_STYLES[row.tone] for row in rows]),
        Column("LEASE", [row.lease_text for row in rows]),
        Column("TTL", [row.ttl_text for row in rows]),
        history,
        Column("HISTORY", [cell[-SHORT_SPARKLINE:] for cell in history.cells]),
        Column("RESETS", resets, is_numeric=True),
        Column("HELD", [row.held_text for row in rows], is_numeric=True),
        *(
            Column(heading.upper(), [cell(row.facts) for row in rows], is_numeric)
            for heading, cell, is_numeric in FACT_COLUMNS
        ),
        *_unless_empty(holders),
    ]
    if len({row.kind for row in rows}) > 1:
        columns.append(Column("KIND", [row.kind.value for row in rows]))
    # For a row of several families, use their common prefix plus "*", since its label is not a
    # name.
    stems = [row.name if row.stem is None else f"{row.stem}*" for row in rows]
    directories = list_shared_directories(stems) if rows and may_have_caption else ()
    reserved = _RESERVED_WIDTHS | ({"WAITERS": 0} if is_snapshot else {})
    reserved["LOCK"] = FOLDED_NAME_WIDTH if is_folded else 0
    return LockTable(
        [column._replace(min_width=reserved.get(column.title, 0)) for column in columns],
        layouts=_SNAPSHOT_LAYOUTS if is_snapshot else _LAYOUTS,
        directories=directories,
    )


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


def total_width(columns: Collection[Column]) -> int:
    """Return the width of a table with these columns."""
    return sum(column.width + GUTTER for column in columns) - GUTTER


def _unless_empty(column: Column) -> list[Column]:
    """Return the column in a list, or an empty list if all of its cells are "-"."""
    return [column] if any(cell != EMPTY_CELL for cell in column.cells) else []
