"""Keep the SQLite history small: delete runs by age and by file size."""

import sqlite3
from contextlib import closing
from datetime import timedelta
from pathlib import Path

from msgspec import Struct

from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.clocks import time_between_runs_s
from lockdoctor.history.database import paths
from lockdoctor.history.database.queries import sql, transaction
from lockdoctor.history.database.sqlite import connect, require_existing_history, translating_errors

DEFAULT_KEEP_S = timedelta(days=30).total_seconds()
"""How long runs are kept by default."""

DEFAULT_MAX_BYTES = 200_000_000
"""The default size limit of the file."""

MAX_EXPIRED_RUNS_PER_CALL = 200
"""The most expired runs that one call deletes, so that other runs never wait long."""

MAX_SIZE_ROUNDS = 20
"""How often one call may delete a batch of runs because the file is too large."""

RUNS_PER_ROUND = 10
"""How many runs are deleted before the file's size is checked again."""

SPARE_PAGES = 256
"""How many free database pages stay in the file for the next run to fill."""

MAX_VACUUM_PAGES = 1000
"""The most database pages that one call returns to the file system."""


class PruneResult(Struct, frozen=True, kw_only=True):
    """The outcome of `history prune`."""

    deleted_runs: int
    remaining_runs: int
    bytes_before: int
    bytes_after: int


def prune_file(
    path: Path, clock_anchor: ClockAnchor, *, keep_s: float, max_bytes: int, wait_s: float
) -> PruneResult:
    """
    Delete every run beyond the limits, however long it takes, and shrink the file.

    Args:
        path: The history file. A damaged one is left unchanged.
        keep_s: How long to keep runs.
        max_bytes: The size limit of the file. The latest run is kept even if it exceeds it.
        wait_s: How long to wait for another run's write lock.
    """
    require_existing_history(path)
    bytes_before = paths.file_size(path) or 0
    with closing(connect(path, wait_s)) as connection, translating_errors(path):
        runs_before = remaining = _count_runs(connection)
        while True:
            with transaction(connection):
                delete_old_runs(connection, clock_anchor, keep_s, max_bytes)
            remaining, previously_remaining = _count_runs(connection), remaining
            if remaining == previously_remaining:
                break
        connection.executescript("PRAGMA incremental_vacuum; PRAGMA wal_checkpoint(TRUNCATE)")
    bytes_after = paths.file_size(path) or 0
    return PruneResult(
        deleted_runs=runs_before - remaining,
        remaining_runs=remaining,
        bytes_before=bytes_before,
        bytes_after=bytes_after,
    )


def delete_old_runs(
    connection: sqlite3.Connection, anchor: ClockAnchor, keep_s: float, max_bytes: int
) -> None:
    """Delete a bounded number of runs by age, then by size, in the caller's transaction."""
    _delete_oldest_runs(
        connection, _newest_expired_run(connection, anchor, keep_s), MAX_EXPIRED_RUNS_PER_CALL
    )
    latest_run_id = connection.execute(sql("last_run")).fetchone()[0] or 0
    for _ in range(MAX_SIZE_ROUNDS):
        if used_bytes(connection) <= max_bytes:
            break
        _delete_oldest_runs(connection, latest_run_id - 1, RUNS_PER_ROUND)
    connection.execute(sql("forget_lineages"))


def _delete_oldest_runs(connection: sqlite3.Connection, run_id: int, max_runs: int) -> None:
    """Delete up to `max_runs` of the oldest runs, with IDs up to `run_id`."""
    oldest = connection.execute(sql("first_runs"), {"run_id": run_id, "runs": max_runs}).fetchall()
    if oldest:
        params = {"run_id": oldest[-1][0]}
        # Deleting a run cascades to the rows that it was the last to see. Locks with a cached
        # verdict still exist, so move their rows to a later run first.
        connection.execute(sql("keep_settled_readings"), params)
        connection.execute(sql("keep_settled_holds"), params)
        connection.execute(sql("forget_runs"), params)


def _newest_expired_run(connection: sqlite3.Connection, anchor: ClockAnchor, keep_s: float) -> int:
    """
    Return the ID of the newest run that is provably older than `keep_s`, or 0.

    A run's age is the sum of the gaps between the runs stored after it. The steady clock measures
    gaps within one boot. Between boots, wall clocks do, capped at one day, so that a wrong clock
    cannot wipe the history.
    """
    age_s = 0.0
    later = (anchor.boot_id, anchor.steady_at, anchor.wall_at)
    for row in connection.execute(sql("ends_of_runs")):
        run_end = (row["boot_id"], row["steady_at"], row["ended_at"])
        age_s += time_between_runs_s(run_end, later)
        if age_s > keep_s:
            return int(row["id"])
        later = run_end
    return 0


def reclaim_space(connection: sqlite3.Connection) -> None:
    """Return free pages to the file system. Call it outside a transaction."""
    if _pragma(connection, "freelist_count") > SPARE_PAGES:
        # execute() would step the pragma only once, which frees a single page.
        connection.executescript(f"PRAGMA incremental_vacuum({MAX_VACUUM_PAGES})")


def used_bytes(connection: sqlite3.Connection) -> int:
    """Return the bytes that the file uses, without its free pages."""
    pages = _pragma(connection, "page_count") - _pragma(connection, "freelist_count")
    return pages * _pragma(connection, "page_size")


def _count_runs(connection: sqlite3.Connection) -> int:
    return int(connection.execute(sql("count_runs")).fetchone()[0])


def _pragma(connection: sqlite3.Connection, name: str) -> int:
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])
