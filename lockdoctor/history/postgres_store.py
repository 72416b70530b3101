"""The history in PostgreSQL, which runs on many hosts can share."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, closing
from typing import TypeVar

from lockdoctor.errors import HistoryError
from lockdoctor.history import load_prior_runs as loading
from lockdoctor.history import save_run
from lockdoctor.history.database.postgres import PostgresConnection, connect
from lockdoctor.history.database.queries import id_text, sql
from lockdoctor.history.retention import KEEP_S, OLD_RUNS, Pruned
from lockdoctor.history.verdict_cache import load_cached_verdicts
from lockdoctor.model.prior_runs import ClockAnchor, HistoryQuery, PriorRuns
from lockdoctor.model.run_record import FreedHold, RunRecord, StoredCache, UpdateNotifications
from lockdoctor.safe_files import DatabaseAddress


def prune_all(address: DatabaseAddress, keep_s: float) -> Pruned:
    """Delete every run older than `keep_s`. PostgreSQL keeps the space for reuse."""
    deleted = 0
    with closing(connect(address)) as connection:
        bytes_before = _used_bytes(connection)
        batch_count = OLD_RUNS
        while batch_count:
            with connection.transaction():
                batch_count = delete_expired_runs(connection, keep_s, wait=True)
            deleted += batch_count
        with connection.transaction():
            remaining = int(connection.execute(sql("count_runs")).fetchone()[0])
        return Pruned(
            forgotten=deleted,
            left=remaining,
            bytes_before=bytes_before,
            bytes_after=_used_bytes(connection),
        )


def _used_bytes(connection: PostgresConnection) -> int:
    with connection.transaction():
        return int(connection.ask("used_bytes").fetchone()[0])


def delete_expired_runs(
    connection: PostgresConnection, keep_s: float, *, wait: bool = False
) -> int:
    """
    Delete a batch of expired runs from the cluster that has the oldest run.

    Every check calls this, whichever cluster it scans, so the runs of a cluster that no longer
    exists get deleted too. Call it inside a transaction.

    Args:
        keep_s: How long to keep a run after it was stored, by the server's clock.
        wait: Whether to wait if a run on that cluster is being stored right now.

    Returns:
        How many runs were deleted; 0 if none has expired, or the cluster is busy and `wait` is
            false.
    """
    oldest_run = connection.ask("first_run", keep_s=keep_s).fetchone()
    if oldest_run is None or not oldest_run["is_old"]:
        return 0
    cluster = {"cluster_id": oldest_run["cluster_id"]}
    if wait:
        connection.ask("lock", what=oldest_run["cluster_id"])
    elif not connection.ask("try_lock", what=oldest_run["cluster_id"]).fetchone()["is_free"]:
        return 0
    expired = connection.ask("old_runs", **cluster, keep_s=keep_s, runs=OLD_RUNS).fetchall()
    params = {**cluster, "run_id": expired[-1]["id"] if expired else 0}
    # Deleting a run cascades to its rows, so first move those of locks with a cached verdict.
    connection.ask("keep_readings_of_settled", **params)
    connection.ask("keep_holds_of_settled", **params)
    connection.ask("forget_runs_of_cluster", **params)
    connection.ask("forget_empty_lineages", **cluster)
    return len(expired)


RESTART_S = 10.0
"""How long to keep reconnecting when the server drops the connection, as in a restart."""

_RECONNECT_PAUSE_S = 0.25

SILENT_S = 1.0
"""A server counts as unresponsive if a connection attempt takes longer than this to fail."""

BACKOFF_S = 60.0
"""How long to avoid an unresponsive server. Each attempt delays every cluster in this process."""

T = TypeVar("T")

_unresponsive: dict[DatabaseAddress, tuple[float, str]] = {}
"""For each unresponsive server: when to try again, by time.monotonic(), and its last error."""


class PostgresHistory(AbstractContextManager["PostgresHistory"]):
    """
    A history in PostgreSQL. Close it, or use it as a context manager.

    Runs on one cluster are stored one at a time, under an advisory lock. Runs on different clusters
    are stored concurrently.
    """

    def __init__(self, address: DatabaseAddress, clock_anchor: ClockAnchor, wait_s: float) -> None:
        """Connect, and note the latest runs: any run stored after them overlaps this one."""
        self.notes: list[str] = []
        """Notes for the user, one sentence each."""
        self._address = address
        self._anchor = clock_anchor
        self._wait_s = wait_s
        self._connection = _connect_with_backoff(address)
        self._last_runs = self._do(_load_last_runs)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.close()

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return what earlier runs saw of these keys and leases, in this run's time."""

        def load(connection: PostgresConnection) -> PriorRuns:
            _make_temporary_tables(connection)
            return loading.load_prior_runs(connection, self._anchor, query, self._last_runs)

        return self._do(load, "ISOLATION LEVEL REPEATABLE READ")

    def load_cached_verdicts(self, query: HistoryQuery) -> StoredCache:
        """Return the cached verdicts for these keys, and the leases in use under other prefixes."""
        return self._do(
            lambda connection: load_cached_verdicts(connection, self._anchor, query),
            "ISOLATION LEVEL REPEATABLE READ",
        )

    def record(self, run: RunRecord) -> None:
        """Store a run in one transaction."""

        def store(connection: PostgresConnection) -> None:
            connection.ask("lock", what=id_text(run.cluster_id))
            _make_temporary_tables(connection)
            save_run.record(connection, self._anchor, run, self._last_runs)

        self._do(store)
        self._last_runs = self._do(_load_last_runs)

    def note_freed(self, cluster_id: int, freed: Collection[FreedHold]) -> None:
        """Store which holds lockdoctor force-released, so that they never count as normal."""

        def note(connection: PostgresConnection) -> None:
            connection.ask("lock", what=id_text(cluster_id))
            save_run.note_freed(connection, self._anchor.wall_at, cluster_id, freed)

        self._do(note)

    def update_notifications(self, scope: str, update: UpdateNotifications) -> None:
        """Replace one scope's notifications with what `update` returns, in one transaction."""

        def replace(connection: PostgresConnection) -> None:
            connection.ask("lock", what=f"notice {scope}")
            save_run.replace_notifications(connection, scope, update)

        self._do(replace)

    def prune(self, *, keep_s: float = KEEP_S) -> None:
        """Delete one batch of the runs that are older than `keep_s` by the server's clock."""
        self._do(lambda connection: delete_expired_runs(connection, keep_s))

    def _do(self, operation: Callable[[PostgresConnection], T], mode: str = "") -> T:
        """Run `operation` in a transaction. If the connection breaks, reconnect and retry once."""
        try:
            with self._connection.transaction(mode, wait_s=self._wait_s):
                return operation(self._connection)
        except HistoryError:
            # Never retry after COMMIT was sent: the server may have applied it.
            if not self._connection.is_broken or self._connection.is_committing:
                raise
        self._connection = self._reconnect()
        with self._connection.transaction(mode, wait_s=self._wait_s):
            return operation(self._connection)

    def _reconnect(self) -> PostgresConnection:
        """Return a new connection, retrying for up to RESTART_S."""
        deadline = time.monotonic() + RESTART_S
        while True:
            try:
                return connect(self._address)
            except HistoryError:  # noqa: PERF203 - few rounds
                if time.monotonic() > deadline:
                    raise
                time.sleep(_RECONNECT_PAUSE_S)


def _connect_with_backoff(address: DatabaseAddress) -> PostgresConnection:
    """Connect, or repeat the last error at once if the server was recently unresponsive."""
    began_at = time.monotonic()
    retry_at, last_error = _unresponsive.get(address, (0.0, ""))
    if began_at < retry_at:
        raise HistoryError(last_error)
    try:
        return connect(address)
    except HistoryError as error:
        if time.monotonic() - began_at > SILENT_S:
            _unresponsive[address] = (time.monotonic() + BACKOFF_S, str(error))
        raise


def _load_last_runs(connection: PostgresConnection) -> dict[int, int]:
    """Return the ID of each lineage's latest run, or 0 if it has none."""
    rows = connection.ask("last_runs").fetchall()
    return {row["id"]: row["run_id"] or 0 for row in rows}


def _make_temporary_tables(connection: PostgresConnection) -> None:
    connection.execute(sql("make_asked_holds"))
    connection.execute(sql("make_asked_leases"))
