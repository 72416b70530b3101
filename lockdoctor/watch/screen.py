"""Composes the lines of the whole screen, and no more than fit on it."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import partial

from msgspec.structs import replace
from rich.cells import cell_len
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.pages.table.parts.layout import draw
from lockdoctor.pages.table.report import headline_style
from lockdoctor.pages.text.events import event_text
from lockdoctor.pages.text.headline import answer
from lockdoctor.pages.text.next_step import NextStep
from lockdoctor.pages.text.summary import where
from lockdoctor.verdicts.report.picture import LockEvent
from lockdoctor.verdicts.report.report import Report
from lockdoctor.watch.lock_page import lock_parts
from lockdoctor.watch.state import Size, Ui, place
from lockdoctor.watch.table import HEADER_ROWS, lock_lines
from lockdoctor.wording import clock_time, count, name, safe, time

MIN_SIZE = Size(60, 14)

KEYS = "q quit  p pause  s sort  Enter open  r revoke command"
KEYS_OF_PAGE = "q quit  p pause  Esc back  r revoke command"

_SHELL_WORD = re.compile(r"""(?:[^\s'"\\]|\\.|'[^']*'|"[^"]*")+""")


def frame(ui: Ui, now: float, *, colour: bool, encoding: str = "utf-8") -> list[str]:
    """
    Return the lines of the screen.

    Args:
        now: The present moment, in POSIX seconds.
    """
    columns, rows = ui.size
    lines = partial(draw, width=columns, colour=colour, encoding=encoding)
    if columns < MIN_SIZE.columns or rows < MIN_SIZE.rows:
        need = f"Terminal too small. lockdoctor needs {MIN_SIZE.columns}x{MIN_SIZE.rows}."
        return lines([Text(need)])[:rows]
    top = lines(_top(ui, now))[: rows // 2]
    room = rows - len(top) - 1
    unused = 0 if ui.is_open else room - HEADER_ROWS - len(ui.locks)
    most = room - 4
    bottom = lines(_bottom(ui, max(4, room // 3, unused), columns, most))[:most]
    room -= len(bottom)
    middle = lines(_middle(ui, now, columns, room))[:room]
    middle += [""] * (room - len(middle))
    keys = KEYS_OF_PAGE if ui.is_open else KEYS
    return [*top, *middle, *bottom, *lines([Text(keys, style="dim")])]


def _top(ui: Ui, now: float) -> Iterator[RenderableType]:
    picture = ui.shown.picture
    report = picture.report if picture else None
    if picture is None or report is None:
        yield Text("Reading the locks ...", style="bold")
    else:
        yield Text(_answer(report), style=headline_style(report))
        seen_at = clock_time(report.ended_at)  # with many locks, some seconds ago
        context = Text(f"{seen_at}  {where(report)}, {ui.sort.value}", style="dim")
        context.truncate(ui.size.columns, overflow="ellipsis")
        yield context
    if ui.is_paused:
        yield Text(f"Paused since {time(now)}. p continues.", style="reverse")
    if picture and picture.health.error:
        yield Text(safe(picture.health.error), style="bold red")


def _answer(report: Report) -> str:
    """Return the answer of a scan, without what another line says."""
    if report.is_unjudged and not report.findings:
        return f"{count(report.lock_number, 'lock')}, not judged yet"
    return answer(replace(report, interrupted=None) if report.interrupted else report)


def _middle(ui: Ui, now: float, width: int, room: int) -> Iterator[RenderableType]:
    report = ui.shown.picture.report if ui.shown.picture else None
    marked = ui.marked
    if report is None:
        return
    if ui.is_open and marked is None:
        title = name(ui.selected.name) if ui.selected else ""
        yield Text(f"{title} is free: no key holds it or waits for it.", style="bold")
    elif ui.is_open and marked is not None:
        yield from lock_parts(marked, report, now, width, room)
    elif locks := ui.locks:
        at, fit = place(locks, ui.selected) or 0, room - HEADER_ROWS
        first = max(0, min(at - fit // 2, len(locks) - fit))
        yield Text("\n").join(lock_lines(locks[first : first + fit], marked, now, width))


def _bottom(ui: Ui, room: int, width: int, most: int) -> Iterator[RenderableType]:
    """Yield the latest events, or the command that was requested."""
    if ui.command is not None:
        yield from _command(ui.command, width, most)
        return
    events = ui.shown.events
    if ui.is_open and ui.selected:
        events = tuple(event for event in events if event.lock in {ui.selected, None})
    yield Text("\nEvents", style="bold")
    rows = list(_event_rows(events, room - 2, width))
    yield Text("\n").join(rows + [Text("")] * (room - 2 - len(rows)))


def _event_rows(events: Sequence[LockEvent], rows: int, width: int) -> Iterator[Text]:
    """Yield a line for each of the latest events, at most a number of rows."""
    for event in events[-rows:]:
        line = Text(f"{clock_time(event.at)} ").append(event_text(event))
        line.stylize("dim", 0, 8)
        line.truncate(width, overflow="ellipsis")
        yield line


def _command(step: NextStep, width: int, most: int) -> Iterator[Text]:
    yield Text(f"\n{step.purpose}:", style="bold")
    lines = shell_lines(step.command, width)
    if len(lines) + 3 > most or max(map(cell_len, lines)) > width:
        lines = ["The command is too long for this screen."]  # half of it must not be copied
    yield from map(Text, lines)
    yield Text("Esc hides it. q quits and prints it, to copy it there.", style="dim")


def shell_lines(command: str, width: int) -> list[str]:
    """
    Return a command in lines with a backslash at the end, which a shell joins.

    A word that is longer than a line stays whole.
    """
    lines = [""]
    for word in _SHELL_WORD.findall(command):
        if lines[-1] and len(lines[-1]) + len(word) + 3 > width:
            lines[-1] += " \\"
            lines.append(" ")
        lines[-1] += f" {word}" if lines[-1] else word
    return lines
