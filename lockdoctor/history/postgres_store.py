"""PostgresHistory: what runs on many machines store for each other."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, closing
from typing import TypeVar

from lockdoctor.errors import HistoryError
from lockdoctor.history import load_prior_runs as read_past
from lockdoctor.history import save_run as write_run
from lockdoctor.history.database.postgres import PostgresConnection, connect
from lockdoctor.history.database.queries import id_text, sql
from lockdoctor.history.retention import KEEP_S, OLD_RUNS, Pruned
from lockdoctor.history.verdict_cache import load_cached_verdicts
from lockdoctor.model.prior_runs import ClockAnchor, HistoryQuery, PriorRuns
from lockdoctor.model.run_record import FreedHold, RunRecord, StoredCache, UpdateNotifications
from lockdoctor.safe_files import DatabaseAddress

# Delete old runs from a history in PostgreSQL, a few at a time.


def prune_all(address: DatabaseAddress, keep_s: float) -> Pruned:
    """Delete all old runs, with no time limit; PostgreSQL itself reuses their space."""
    forgotten = 0
    with closing(connect(address)) as connection:
        bytes_before = _used_bytes(connection)
        some = OLD_RUNS
        while some:
            with connection.transaction():
                some = forget(connection, keep_s, waits=True)
            forgotten += some
        with connection.transaction():
            left = int(connection.execute(sql("count_runs")).fetchone()[0])
        return Pruned(
            forgotten=forgotten,
            left=left,
            bytes_before=bytes_before,
            bytes_after=_used_bytes(connection),
        )


def _used_bytes(connection: PostgresConnection) -> int:
    with connection.transaction():
        return int(connection.ask("used_bytes").fetchone()[0])


def forget(connection: PostgresConnection, keep_s: float, *, waits: bool = False) -> int:
    """
    Delete old runs of the cluster with the oldest run.

    Every check does so, within a transaction, whatever its own cluster is. So the runs on a
    cluster that no longer exists are deleted, too.

    Args:
        keep_s: The time since a run was stored, by the server's clock, in seconds.
        waits: Whether to wait for a run on that cluster that is being stored.

    Returns:
        The number of deleted runs; 0 also where a run on that cluster is being stored.
    """
    first = connection.ask("first_run", keep_s=keep_s).fetchone()
    if first is None or not first["is_old"]:
        return 0
    of_cluster = {"cluster_id": first["cluster_id"]}
    if waits:
        connection.ask("lock", what=first["cluster_id"])
    elif not connection.ask("try_lock", what=first["cluster_id"]).fetchone()["is_free"]:
        return 0
    old = connection.ask("old_runs", **of_cluster, keep_s=keep_s, runs=OLD_RUNS).fetchall()
    last = {**of_cluster, "run_id": old[-1]["id"] if old else 0}
    connection.ask("keep_readings_of_settled", **last)
    connection.ask("keep_holds_of_settled", **last)
    connection.ask("forget_runs_of_cluster", **last)
    connection.ask("forget_empty_lineages", **of_cluster)
    return len(old)


# PostgresHistory: what runs on many machines store for each other.


RESTART_S = 10.0
"""The maximum time to wait for a server that restarts while a run uses it, in seconds."""

_PAUSE_S = 0.25

SILENT_S = 1.0
"""A server that takes longer than this to refuse a connection is silent, in seconds ..."""

REST_S = 60.0
"""... and is not asked again for this time: each attempt delays all clusters of the process."""

T = TypeVar("T")

_silent: dict[DatabaseAddress, tuple[float, str]] = {}
"""Until when a silent server is not asked, by time.monotonic(), and its error."""


class PostgresHistory(AbstractContextManager["PostgresHistory"]):
    """
    A History (see ports) in PostgreSQL; close it, or use it in a with statement.

    Runs on one cluster are stored one after the other, those on different clusters at once.
    """

    def __init__(self, address: DatabaseAddress, clock_anchor: ClockAnchor, wait_s: float) -> None:
        """Open the history; the runs that are stored from now on overlap the present one."""
        self.notes: list[str] = []
        """Notes for the user, one sentence each."""
        self._address = address
        self._present = clock_anchor
        self._wait_s = wait_s
        self._connection = _connected(address)
        self._last_runs = self._do(_last_runs)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return what earlier runs saw of these keys and leases, in this run's time."""

        def ask(connection: PostgresConnection) -> PriorRuns:
            _make_temporary_tables(connection)
            return read_past.load_prior_runs(connection, self._present, query, self._last_runs)

        return self._do(ask, "ISOLATION LEVEL REPEATABLE READ")

    def load_cached_verdicts(self, query: HistoryQuery) -> StoredCache:
        """Return the settled locks among these keys, and the leases in use elsewhere."""
        return self._do(
            lambda connection: load_cached_verdicts(connection, self._present, query),
            "ISOLATION LEVEL REPEATABLE READ",
        )

    def record(self, run: RunRecord) -> None:
        """Store what one run has seen, in one transaction."""

        def store(connection: PostgresConnection) -> None:
            connection.ask("lock", what=id_text(run.cluster_id))
            _make_temporary_tables(connection)
            write_run.record(connection, self._present, run, self._last_runs)

        self._do(store)
        self._last_runs = self._do(_last_runs)

    def note_freed(self, cluster_id: int, freed: Collection[FreedHold]) -> None:
        """Store which holds lockdoctor has freed: they are no example for later ones."""

        def note(connection: PostgresConnection) -> None:
            connection.ask("lock", what=id_text(cluster_id))
            write_run.note_freed(connection, self._present.wall_at, cluster_id, freed)

        self._do(note)

    def update_notifications(self, scope: str, update: UpdateNotifications) -> None:
        """Replace the notices of one scope, in one transaction."""

        def replace(connection: PostgresConnection) -> None:
            connection.ask("lock", what=f"notice {scope}")
            write_run.replace_notifications(connection, scope, update)

        self._do(replace)

    def prune(self, *, keep_s: float = KEEP_S) -> None:
        """Delete a few of the runs that were stored too long ago, by the server's clock."""
        self._do(lambda connection: forget(connection, keep_s))

    def _do(self, step: Callable[[PostgresConnection], T], kind: str = "") -> T:
        """Run a step; run it again if the server ended the connection meanwhile."""
        try:
            with self._connection.transaction(kind, wait_s=self._wait_s):
                return step(self._connection)
        except HistoryError:
            if not self._connection.is_broken or self._connection.is_committing:
                raise
        self._connection = self._reconnected()
        with self._connection.transaction(kind, wait_s=self._wait_s):
            return step(self._connection)

    def _reconnected(self) -> PostgresConnection:
        until = time.monotonic() + RESTART_S
        while True:
            try:
                return connect(self._address)
            except HistoryError:  # noqa: PERF203 - few rounds
                if time.monotonic() > until:
                    raise
                time.sleep(_PAUSE_S)


def _connected(address: DatabaseAddress) -> PostgresConnection:
    """Connect, unless the server was silent a moment ago."""
    began_at = time.monotonic()
    until, why = _silent.get(address, (0.0, ""))
    if began_at < until:
        raise HistoryError(why)
    try:
        return connect(address)
    except HistoryError as failed:
        if time.monotonic() - began_at > SILENT_S:
            _silent[address] = (time.monotonic() + REST_S, str(failed))
        raise


def _last_runs(connection: PostgresConnection) -> dict[int, int]:
    rows = connection.ask("last_runs").fetchall()
    return {row["id"]: row["run_id"] or 0 for row in rows}


def _make_temporary_tables(connection: PostgresConnection) -> None:
    connection.execute(sql("make_asked_holds"))
    connection.execute(sql("make_asked_leases"))
