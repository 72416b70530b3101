"""Render the cluster map and the recent changes for a terminal."""

import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.core.formatting import ALL_FLAG_HINT, and_more, format_past_time
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.cluster_map import (
    CHANGES_TITLE,
    LEADER_CAVEAT,
    MAX_INSTANCES,
    change_lines,
    instance_rows,
)
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.layout import bullets
from lockdoctor.output.terminal.table import (
    GUTTER,
    TONE_STYLES,
    Column,
    PlainTable,
    total_width,
)

MAX_LEADER_WIDTH = 24

RECENT_CHANGE_S = 900.0
"""
List the changes only if the latest is at most this old.

A change that recent may explain the current state.
"""


class _MapTable(PlainTable, frozen=True):
    """A table that wraps a long KEYS cell itself, since a terminal would break it mid-word."""

    def _fit_columns(self, width: int) -> list[Column]:
        *others, keys = super()._fit_columns(width)
        room = width - total_width(others) - GUTTER
        wrapped = [_wrap_counts(cell, room) for cell in keys.cells]

        def pad(cells: Sequence[str]) -> list[str]:
            rows = zip(cells, wrapped, strict=False)  # a column may have no styles
            return [text for cell, lines in rows for text in (cell, *[""] * len(lines[1:]))]

        return [
            *(
                column._replace(cells=pad(column.cells), styles=pad(column.styles))
                for column in others
            ),
            keys._replace(cells=[line for lines in wrapped for line in lines]),
        ]


def _wrap_counts(text: str, width: int) -> list[str]:
    """Wrap a list such as "7 locks, 8 other keys (2 leased)", keeping each count with its noun."""
    first, *phrases = re.split(r"(?<=,) | (?=\()", text)
    lines = [first]
    for phrase in phrases:
        if len(f"{lines[-1]} {phrase}") <= width:
            lines[-1] += f" {phrase}"
        else:
            lines.append(phrase)
    return lines


def render_map(report: Report, *, shows_all: bool = False) -> Iterator[RenderableType]:
    """Yield the cluster map, one row per product instance. Only cluster-wide scans have one."""
    rows = instance_rows(report) if shows_all else instance_rows(report, MAX_LEADER_WIDTH)
    shown = rows if shows_all else rows[:MAX_INSTANCES]
    if not shown:
        return
    has_leaders = any(instance.leaders for instance in report.instances[: len(shown)])
    leaders = [row.leader for row in shown]
    held = [row.held for row in shown]
    styles = [TONE_STYLES[row.tone] for row in shown]
    yield _MapTable(
        [
            Column("NAME", [row.name for row in shown]),
            Column("STATUS", [row.status for row in shown], styles=styles),
            *([Column("LEADER", leaders)] if has_leaders else []),
            *([Column("HELD", held, is_numeric=True)] if set(held) != {EMPTY_CELL} else []),
            Column("KEYS", [row.keys for row in shown]),
        ]
    )
    if omitted := len(rows) - len(shown):
        yield Text(and_more(omitted, "more row", ALL_FLAG_HINT))
    if has_leaders:
        yield Text(LEADER_CAVEAT, style="dim")


def render_affected_products(report: Report) -> Iterator[RenderableType]:
    """Yield the map's rows for the known products with a finding, a new leader or no leader."""
    affected = tuple(
        instance
        for instance in report.instances
        if instance.product
        if instance.findings
        or instance.lacks_leader
        or any(leader.previous_owner for leader in instance.leaders)
    )
    if affected:
        yield from render_map(replace(report, instances=affected))


def render_changes(report: Report, *, shows_all: bool = False) -> Iterator[RenderableType]:
    """Yield the changes of leaders and registrations, or a one-line summary if all are old."""
    if not report.changes:
        return
    latest_at = max(change.by_at for change in report.changes)
    if shows_all or report.ended_at - latest_at < RECENT_CHANGE_S or len(report.changes) <= 1:
        yield Text(f"\n{CHANGES_TITLE}:", style="bold")
        yield bullets(change_lines(report, shows_all=shows_all))
    else:
        latest = format_past_time(latest_at, report.ended_at)
        yield Text(
            f"\n{CHANGES_TITLE}: {len(report.changes):,}, none since {latest} ({ALL_FLAG_HINT})."
        )
