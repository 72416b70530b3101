"""The history in PostgreSQL, which runs on many hosts can share."""

import time
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from functools import partial

from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.cached_verdicts import StoredCache
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.notifications import AlertRecord, StoredNotification, UpdateAlertRecord
from lockdoctor.core.model.prior_runs import ClockAnchor, HistoryQuery, PriorRuns
from lockdoctor.core.model.run_record import ForceReleasedHold, RunRecord
from lockdoctor.errors import HistoryError
from lockdoctor.files.history_location import DatabaseAddress
from lockdoctor.history import load_prior_runs as loading
from lockdoctor.history import save_run
from lockdoctor.history.database.columns import encode_id
from lockdoctor.history.database.postgres import PostgresConnection, connect
from lockdoctor.history.database.queries import sql
from lockdoctor.history.postgres_retention import delete_expired_runs
from lockdoctor.history.records import alert_records
from lockdoctor.history.records.cache_rows import load_cached_verdicts
from lockdoctor.history.retention import DEFAULT_KEEP_S

RESTART_S = 10.0
"""How long to keep reconnecting when the server drops the connection, as in a restart."""

_RECONNECT_PAUSE_S = 0.25

SILENT_S = 1.0
"""A server counts as unresponsive if a connection attempt takes longer than this to fail."""

BACKOFF_S = 60.0
"""How long to avoid an unresponsive server. Each attempt delays every cluster in this process."""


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
        self._connection = _connect_with_backoff(address, wait_s)
        self._last_runs = self._run_with_retry(_load_last_runs)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.close()

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return what earlier runs saw of these keys and leases, in this run's time."""

        def load(connection: PostgresConnection) -> PriorRuns:
            _make_temporary_tables(connection)
            return loading.load_prior_runs(connection, self._anchor, query, self._last_runs)

        return self._run_with_retry(load, "ISOLATION LEVEL REPEATABLE READ")

    def load_cached_verdicts(self, query: HistoryQuery) -> StoredCache:
        """Return the cached verdicts for these keys, and the leases in use under other prefixes."""
        return self._run_with_retry(
            lambda connection: load_cached_verdicts(connection, self._anchor, query),
            "ISOLATION LEVEL REPEATABLE READ",
        )

    def load_freed(self, cluster_id: int, addresses: Collection[str]) -> frozenset[Hold]:
        """Return the holds that lockdoctor has force-released lately, even during this run."""
        return self._run_with_retry(
            lambda connection: loading.load_freed_holds(connection, cluster_id, addresses)
        )

    def record(self, run: RunRecord) -> list[PastHold]:
        """Store a run in one transaction, and return the holds that it found ended."""

        def store(connection: PostgresConnection) -> list[PastHold]:
            connection.run_sql("lock", what=encode_id(run.cluster_id))
            _make_temporary_tables(connection)
            return save_run.store_run(connection, self._anchor, run, self._last_runs)

        ended = self._run_with_retry(store)
        self._last_runs = self._run_with_retry(_load_last_runs)
        return ended

    def note_freed(
        self, cluster_id: int, freed: Collection[ForceReleasedHold], addresses: Collection[str] = ()
    ) -> None:
        """Store which holds lockdoctor force-released, so that they never count as normal."""

        def note(connection: PostgresConnection) -> None:
            connection.run_sql("lock", what=encode_id(cluster_id))
            save_run.store_force_released(connection, self._anchor, cluster_id, freed, addresses)

        self._run_with_retry(note)

    def load_alert_record(self, scope: str) -> AlertRecord | None:
        """Return what a job has told a destination. This works even if the history is locked."""
        return self._run_with_retry(partial(alert_records.load_alert_record, scope=scope))

    def load_old_notifications(self, scope: str) -> list[StoredNotification]:
        """Return what lockdoctor 0.5.0 or earlier has told a destination."""
        return self._run_with_retry(partial(alert_records.load_old_notifications, scope=scope))

    def update_alert_record(self, scope: str, update: UpdateAlertRecord) -> None:
        """Replace a record with what `update` returns, while no other run can change it."""

        def replace(connection: PostgresConnection) -> None:
            connection.run_sql("lock", what=f"alerts {scope}")
            alert_records.update_alert_record(connection, scope, update)

        self._run_with_retry(replace)

    def prune(self) -> None:
        """Delete one batch of the runs that have expired by the server's clock."""
        self._run_with_retry(lambda connection: delete_expired_runs(connection, DEFAULT_KEEP_S))

    def _run_with_retry[T](self, operation: Callable[[PostgresConnection], T], mode: str = "") -> T:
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
                return connect(self._address, self._wait_s)
            except HistoryError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_RECONNECT_PAUSE_S)


def _connect_with_backoff(address: DatabaseAddress, wait_s: float) -> PostgresConnection:
    """Connect, or repeat the last error at once if the server was recently unresponsive."""
    began_at = time.monotonic()
    retry_at, last_error = _unresponsive.get(address, (0.0, ""))
    if began_at < retry_at:
        raise HistoryError(last_error)
    try:
        return connect(address, wait_s)
    except HistoryError as error:
        if time.monotonic() - began_at > SILENT_S:
            _unresponsive[address] = (time.monotonic() + BACKOFF_S, str(error))
        raise


def _load_last_runs(connection: PostgresConnection) -> dict[int, int]:
    """Return the ID of each lineage's latest run, or 0 if it has none."""
    rows = connection.run_sql("last_runs").fetchall()
    return {row["id"]: row["run_id"] or 0 for row in rows}


def _make_temporary_tables(connection: PostgresConnection) -> None:
    connection.execute(sql("make_asked_holds"))
    connection.execute(sql("make_asked_leases"))
