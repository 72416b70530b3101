"""The state of the `watch` screen, and how key presses, new data and resizes change it."""

import enum
import sys
from collections.abc import Callable
from functools import cached_property
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.watch.keyboard import Key
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.core.formatting import BRIEF_WIDTH, lock_title, printable
from lockdoctor.core.locks.leases import padded_hex_id
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.events import FoldedEvent, fold_events
from lockdoctor.output.messages.finding_steps import release_step
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.messages.suggested_commands import show_command
from lockdoctor.output.status import lock_status

_SHORTCUTS = {
    "k": Key.UP,
    "j": Key.DOWN,
    " ": Key.PAGE_DOWN,
    "g": Key.FIRST,
    "G": Key.LAST,
    "/": Key.FILTER,
    "?": Key.HELP,
    "p": Key.PAUSE,
    "s": Key.SORT,
    "r": Key.REVOKE,
    "q": Key.QUIT,
}
"""The single-character shortcuts. They are inactive while a filter is being typed."""


PAGE_ROWS = 10
"""How many rows Page Up and Page Down move the selection."""

_MOVES = {
    Key.UP: -1,
    Key.DOWN: 1,
    Key.PAGE_UP: -PAGE_ROWS,
    Key.PAGE_DOWN: PAGE_ROWS,
    Key.FIRST: -sys.maxsize,
    Key.LAST: sys.maxsize,
}

MAX_EVENTS = 500
"""How many of the latest folded events are kept."""


class Size(NamedTuple):
    """The size of the terminal."""

    columns: int
    rows: int


class Sort(enum.Enum):
    """The sort orders of the lock table. Each value is the label shown on screen."""

    WORST = "worst first"
    HELD = "longest held first"
    WAITERS = "most waiters first"
    NAME = "by name"


_SORT_KEYS: dict[Sort, Callable[[LockReport], Any]] = {
    Sort.HELD: lambda lock: -lock.held_s,
    Sort.WAITERS: lambda lock: -len(lock.lock.waiters),
    Sort.NAME: lambda lock: lock.lock.name,
}
"""The sort key for each order. WORST has none, because it keeps the report's order."""


class ScanView(Struct, frozen=True, kw_only=True):
    """The scan's state at one moment, with the events that led up to it."""

    live_state: LiveState | None = None
    events: tuple[FoldedEvent, ...] = ()

    def updated_with(self, live_state: LiveState) -> ScanView:
        """Return a copy with a newer live state, whose events are appended."""
        events = fold_events(live_state.events, self.events) if live_state.events else self.events
        return ScanView(live_state=live_state, events=tuple(events[-MAX_EVENTS:]))


class UiState(Struct, frozen=True, kw_only=True, dict=True):
    """The complete, immutable state of the screen."""

    size: Size
    latest: ScanView = ScanView()
    shown: ScanView = ScanView()
    """Equal to `latest`, except while paused."""
    is_paused: bool = False
    sort: Sort = Sort.WORST
    filter: str = ""
    """Only locks with this text in their name, status or lease ID are listed."""
    is_typing: bool = False
    """Whether characters go to the filter."""
    shows_help: bool = False
    selected_id: LockId | None = None
    """The ID of the selected lock; None selects the first row of the table."""
    is_open: bool = False
    """Whether the selected lock is shown instead of the table."""
    command: Step | None = None
    """The command that `r` asked for. It never changes, since the user may be copying it."""
    is_done: bool = False
    """Whether the user has pressed q."""

    @property
    def report(self) -> Report | None:
        """Return the report on screen; None before the first one."""
        return self.shown.live_state.report if self.shown.live_state else None

    @cached_property
    def locks(self) -> list[LockReport]:
        """Return the locks that pass the filter, in the order of the table."""
        locks = list(self.report.recognized_locks if self.report else ())
        if self.filter:
            locks = [lock for lock in locks if _matches_filter(lock, self.filter.casefold())]
        order = _SORT_KEYS.get(self.sort)
        return sorted(locks, key=order) if order else locks

    @property
    def selected_lock(self) -> LockReport | None:
        """Return the selected lock; None if the table is empty or the opened lock is gone."""
        if self.is_open:  # it stays open even if it no longer passes the filter
            known = self.report.recognized_locks if self.report else ()
            return next((lock for lock in known if lock.lock.id == self.selected_id), None)
        return self.locks[self.selected_index] if self.locks else None

    @property
    def selected_index(self) -> int:
        return find_lock_index(self.locks, self.selected_id) or 0


def _matches_filter(lock: LockReport, text: str) -> bool:
    """Return whether a lock's name, status or lease ID contains the casefolded filter text."""
    holder = lock.lock.holder
    lease = padded_hex_id(holder.lease_id) if holder and holder.has_lease else ""
    fields = (printable(lock.lock.name).casefold(), lock_status(lock), lease)
    return any(text in field for field in fields)


def find_lock_index(locks: list[LockReport], selected: LockId | None) -> int | None:
    """Return the index of the lock with this ID, or None if it is not in the list."""
    return next((index for index, lock in enumerate(locks) if lock.lock.id == selected), None)


def apply_event(ui: UiState, event: Key | str | LiveState | Size) -> UiState:
    """Return the screen's state after a key, a typed character, a new live state or a resize."""
    match event:
        case Key() | str() if ui.is_typing:
            return _edit_filter(ui, event)
        case str():
            return _handle_key(ui, _SHORTCUTS[event]) if event in _SHORTCUTS else ui
        case Key():
            return _handle_key(ui, event)
        case LiveState():
            latest = ui.latest.updated_with(event)
            return replace(ui, latest=latest) if ui.is_paused else _show_latest(ui, latest)
        case Size():
            return replace(ui, size=event)


def _show_latest(ui: UiState, latest: ScanView) -> UiState:
    """Unpause and show the latest data. If the selected lock is gone, select its replacement."""
    after = replace(ui, latest=latest, shown=latest, is_paused=False)
    old_index, locks = find_lock_index(ui.locks, ui.selected_id), after.locks
    is_listed = find_lock_index(locks, ui.selected_id) is not None
    if ui.is_open or is_listed or old_index is None or not locks:
        return after
    return replace(after, selected_id=locks[min(old_index, len(locks) - 1)].lock.id)


def _edit_filter(ui: UiState, key: Key | str) -> UiState:
    """Handle a key while the filter is being typed. Keys such as the arrows keep working."""
    match key:
        case str():
            return replace(ui, filter=ui.filter + key)
        case Key.ERASE:
            # Backspace on an empty filter leaves typing mode.
            return replace(ui, filter=ui.filter[:-1], is_typing=bool(ui.filter))
        case Key.BACK:
            return replace(ui, filter="", is_typing=False)
        case Key.OPEN:
            return replace(ui, is_typing=False)
    return _handle_key(ui, key)


def _handle_key(ui: UiState, key: Key) -> UiState:
    if key in _MOVES:
        return _move_selection(ui, _MOVES[key])
    if key in {Key.BACK, Key.ERASE}:
        return _go_back(ui)
    if key in {Key.OPEN, Key.REVOKE}:
        return _act_on_lock(ui, key)
    if key is Key.PAUSE:
        return _show_latest(ui, ui.latest) if ui.is_paused else replace(ui, is_paused=True)
    orders = list(Sort)
    changes: dict[Key, dict[str, object]] = {
        Key.QUIT: {"is_done": True},
        Key.SORT: {"sort": orders[(orders.index(ui.sort) + 1) % len(orders)]},
        Key.FILTER: {"is_typing": True, "is_open": False, "shows_help": False},
        Key.HELP: {"shows_help": not ui.shows_help},
    }
    return replace(ui, **changes[key])


def _go_back(ui: UiState) -> UiState:
    """Close the topmost element: the help, the command, the opened lock, or else the filter."""
    if ui.shows_help:
        return replace(ui, shows_help=False)
    if ui.command:
        return replace(ui, command=None)
    return replace(ui, is_open=False) if ui.is_open else replace(ui, filter="")


def _act_on_lock(ui: UiState, key: Key) -> UiState:
    """Open the selected lock (Enter), or show the command that releases it (r)."""
    lock, report = ui.selected_lock, ui.report
    if lock is None or report is None:
        return ui
    if key is Key.OPEN:
        return replace(ui, selected_id=lock.lock.id, is_open=True, shows_help=False)
    return replace(ui, command=_release_step(lock, report), shows_help=False)


def _release_step(lock: LockReport, report: Report) -> Step:
    """Return the command that releases a lock or, if none is safe, the one that inspects it."""
    title = f"{lock_title(lock.lock, BRIEF_WIDTH)} ({lock_status(lock)})"
    for verdict in lock.verdicts:
        if release := release_step(Finding(verdict, lock), report):
            return release._replace(label=f"To release {title}")
    return Step(
        f"Nothing to revoke for {title}. To inspect it", show_command(lock.lock, report.user_flags)
    )


def _move_selection(ui: UiState, rows: int) -> UiState:
    """Move the selection by a number of rows, stopping at either end of the table."""
    locks = ui.locks
    if not locks:
        return ui
    index = ui.selected_index + rows
    return replace(ui, selected_id=locks[max(0, min(index, len(locks) - 1))].lock.id)
