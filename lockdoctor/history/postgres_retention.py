"""Delete expired runs from a history in PostgreSQL, one batch at a time."""

from contextlib import closing

from lockdoctor.files.history_location import DatabaseAddress
from lockdoctor.history.database.postgres import PostgresConnection, connect
from lockdoctor.history.database.queries import sql
from lockdoctor.history.retention import MAX_EXPIRED_RUNS_PER_CALL, PruneResult


def prune_database(address: DatabaseAddress, keep_s: float, wait_s: float) -> PruneResult:
    """Delete every run older than `keep_s`. PostgreSQL keeps the space for reuse."""
    deleted = 0
    with closing(connect(address, wait_s)) as connection:
        bytes_before = _used_bytes(connection)
        batch_count = MAX_EXPIRED_RUNS_PER_CALL
        while batch_count:
            with connection.transaction():
                batch_count = delete_expired_runs(connection, keep_s, wait=True)
            deleted += batch_count
        with connection.transaction():
            remaining = int(connection.execute(sql("count_runs")).fetchone()[0])
        return PruneResult(
            deleted_runs=deleted,
            remaining_runs=remaining,
            bytes_before=bytes_before,
            bytes_after=_used_bytes(connection),
        )


def _used_bytes(connection: PostgresConnection) -> int:
    with connection.transaction():
        return int(connection.run_sql("used_bytes").fetchone()[0])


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
    oldest_run = connection.run_sql("first_run", keep_s=keep_s).fetchone()
    if oldest_run is None or not oldest_run["is_old"]:
        return 0
    cluster = {"cluster_id": oldest_run["cluster_id"]}
    if wait:
        connection.run_sql("lock", what=oldest_run["cluster_id"])
    elif not connection.run_sql("try_lock", what=oldest_run["cluster_id"]).fetchone()["is_free"]:
        return 0
    expired = connection.run_sql(
        "old_runs", **cluster, keep_s=keep_s, runs=MAX_EXPIRED_RUNS_PER_CALL
    ).fetchall()
    params = {**cluster, "run_id": expired[-1]["id"] if expired else 0}
    # Deleting a run cascades to its rows, so first move those of locks with a cached verdict.
    connection.run_sql("keep_readings_of_settled", **params)
    connection.run_sql("keep_holds_of_settled", **params)
    connection.run_sql("forget_runs_of_cluster", **params)
    connection.run_sql("forget_empty_lineages", **cluster)
    return len(expired)
