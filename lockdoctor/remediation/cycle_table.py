"""The table that shows every side of a cycle of waits, before the first question about it."""

import posixpath
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest

from rich.cells import cell_len, set_cell_size

from lockdoctor.core.formatting import and_more, display_name, lower_bound
from lockdoctor.remediation.cautions import MAX_NAMES, describe_key
from lockdoctor.remediation.plan.model import CycleSide

MIN_COLUMNS = 2
"""HOLDS and WAITS FOR never move under their row."""


def describe_sides(sides: Sequence[CycleSide]) -> str:
    """Return the sentence above the table, with the directories that its cells leave out."""
    # Two healthy replicas form such a cycle too, so this must not call it a deadlock.
    waited_s = min(side.waited_s for side in sides)
    text = "These sessions have waited for each other"
    text += f" for {lower_bound(waited_s)}" if waited_s >= 1 else ""
    locks, logs = _find_directories(sides)
    places = [
        f"{noun} {path}" for noun, path in (("locks under", locks), ("logs in", logs)) if path
    ]
    return f"{text} ({', '.join(places)}):" if places else f"{text}:"


def format_sides(sides: Sequence[CycleSide], width: int) -> Iterator[str]:
    """Yield the table's lines. A column that does not fit moves under each row."""
    locks, logs = _find_directories(sides)
    rows = [
        {
            "HOLDS": [display_name(name).removeprefix(locks) for name in side.holds],
            "WAITS FOR": [display_name(name).removeprefix(locks) for name in side.waits_for],
            "HOLDER": [side.process] if side.process else [],
            "LOG": [log.removeprefix(logs) for log in side.logs],
            "ALSO HAS": [
                *(describe_key(*other).removeprefix(locks) for other in side.others.items()),
                *([side.unread] if side.unread else ()),
            ],
        }
        for side in sides[:MAX_NAMES]
    ]
    widths = {
        title: max(map(cell_len, (title, *cells)))
        for title in rows[0]
        if (cells := [cell for row in rows for cell in row[title]])
    }
    moved: list[str] = []
    while len(widths) > MIN_COLUMNS and sum(widths.values()) + 2 * len(widths) > width:
        moved.insert(0, widths.popitem()[0])

    def align(cells: Iterable[str]) -> str:
        return "  ".join(("", *map(set_cell_size, cells, widths.values(), strict=True))).rstrip()

    yield align(widths)
    for row in rows:
        yield from map(align, zip_longest(*(row[title] or ["-"] for title in widths), fillvalue=""))
        yield from (f"    {title.capitalize()}: {cell}" for title in moved for cell in row[title])
    if len(sides) > MAX_NAMES:
        yield f"  {and_more(len(sides) - MAX_NAMES, 'more session')}"


def _find_directories(sides: Sequence[CycleSide]) -> tuple[str, str]:
    """Return the directory that all the locks share, and that of the logs; "" if there is none."""

    def find(paths: list[str]) -> str:
        if not (paths and all(path.startswith("/") for path in paths)):  # as in `journalctl ...`
            return ""
        shared = posixpath.commonpath(posixpath.dirname(path.rstrip("/")) for path in paths)
        return f"{shared}/" if all(path.startswith(f"{shared}/") for path in paths) else ""

    names = [display_name(name) for side in sides for name in side.holds]
    return find(names), find([log for side in sides for log in side.logs])
