"""Draw who waits for whom: deadlock cycles, and trees of blocked locks."""

from collections.abc import Iterator, Sequence

from rich.console import RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from lockdoctor.core.evidence.queue import WaitCycle
from lockdoctor.core.formatting import and_more, brief_name, count
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.report import Report

MAX_DRAWN_SESSIONS = 8
"""The maximum number of sessions to draw for a deadlock. JSON has the whole ring."""

MAX_TREE_ROWS = 30
"""The maximum number of locks to draw in the tree of blocked locks."""

MAX_TREE_DEPTH = 8
"""The deepest level of the tree that is still indented further."""


def draw_deadlock(evidence: WaitCycle) -> RenderableType:
    """Draw a deadlock as a loop of sessions, each above the session that it waits for."""
    grid = Table.grid(padding=(0, 1))
    grid.add_column(no_wrap=True)
    grid.add_column(ratio=1, overflow="fold")
    edge_pairs = list(zip((evidence.ring[-1], *evidence.ring[:-1]), evidence.ring, strict=True))
    for index, (previous, edge) in enumerate(edge_pairs[:MAX_DRAWN_SESSIONS]):
        is_last = index == len(edge_pairs) - 1
        connector = "+--" if is_last else "|"
        if index == 0:
            connector = "+->"
        grid.add_row(connector, f"session {hex_id(edge.waiter)}")
        side = " " if is_last else "|"
        grid.add_row(side, f"  holds     {brief_name(previous.waits_for)}")
        grid.add_row(side, f"  waits for {brief_name(edge.waits_for)}")
    if edge_pairs[MAX_DRAWN_SESSIONS:]:
        grid.add_row("+--", and_more(len(edge_pairs) - MAX_DRAWN_SESSIONS, "more session"))
    return Padding(grid, (0, 0, 0, 2))


def draw_blocking_tree(report: Report) -> Iterator[RenderableType]:
    """Draw the trees of locks that block one another, except those that are entirely deadlocked."""
    deadlocked = {
        lock.lock.id for lock in report.lock_groups if lock.verdict.kind is VerdictKind.DEADLOCK
    }
    rows = [
        row
        for group in _split_into_trees(report.blocking)
        if _has_lock_outside_deadlock(group, deadlocked)
        for row in group
    ]
    if not rows:
        return
    yield Text("\nBlocked locks", style="bold").append(
        ": the holder of each lock waits for the lock above it", style="not bold"
    )
    for row in rows[:MAX_TREE_ROWS]:
        indent = 2 + 2 * min(row.level, MAX_TREE_DEPTH)
        yield Padding(Text(_describe_blocked_lock(row), overflow="fold"), (0, 0, 0, indent))
    if rows[MAX_TREE_ROWS:]:
        yield Text(f"  {and_more(len(rows) - MAX_TREE_ROWS, 'more lock')}")


def _split_into_trees(rows: Sequence[BlockedLock]) -> list[list[BlockedLock]]:
    """Split the flattened rows into trees: each root lock with the locks blocked behind it."""
    groups: list[list[BlockedLock]] = []
    for row in rows:
        if not row.level:
            groups.append([])
        groups[-1].append(row)
    return groups


def _has_lock_outside_deadlock(group: Sequence[BlockedLock], deadlocked: set[LockId]) -> bool:
    """Return whether a tree has any lock that is not already reported as deadlocked."""
    return any(row.lock not in deadlocked for row in group)


def _describe_blocked_lock(row: BlockedLock) -> str:
    name, waiters = brief_name(row.lock.name), count(row.waiters, "waiter")
    if row.level:
        held = f", held by session {hex_id(row.session)}" if row.session is not None else ""
        return f"{name}: {waiters}{held}"
    total = "" if row.total_waiters is None else f", {row.total_waiters:,} in total"
    return f"{name}: {waiters}{total}"
