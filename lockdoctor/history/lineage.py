"""Decide whether a cluster continues its stored lineage, or was restored or re-created."""

from __future__ import annotations

from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.columns import encode_id, encode_prefixes
from lockdoctor.history.database.queries import Connection, Row, sql
from lockdoctor.model.prior_runs import HistoryQuery


def find_lineage(
    connection: Connection, timeline: ClockTranslator, query: HistoryQuery, asked_at: float
) -> int | None:
    """
    Return the ID of the stored lineage that the cluster continues.

    A lineage is a cluster's life from one restore or re-creation to the next. Within it, neither
    the revision nor the raft term ever decreases. A restore with `etcdutl snapshot restore
    --bump-revision` raises the revision, but still starts with a low term. A cluster re-created at
    the same addresses has the same ID, but different keys or, if the same clients repeated their
    work, the same keys on different leases.

    Args:
        connection: The history, after `set_requested_holds` was called with the current keys.
        query: The cluster's current ID, revision and raft term, and the scanned prefixes.
        asked_at: The earliest time at which that state was read from etcd.

    Returns:
        None if the cluster is new to the history, or was restored or re-created.
    """
    cluster = {"cluster_id": encode_id(query.cluster_id)}
    last_run = connection.execute(sql("last_run_of_cluster"), cluster).fetchone()
    if last_run is None:
        return None
    lineage_id = int(last_run["lineage_id"])
    # An overlapping run may have seen a later revision than ours, which proves no restore.
    if _is_concurrent(timeline, last_run, asked_at):
        return lineage_id
    has_moved_forward = (
        query.revision >= last_run["revision"] and query.raft_term >= last_run["raft_term"]
    )
    return (
        lineage_id
        if has_moved_forward and _keys_match_lineage(connection, lineage_id, query)
        else None
    )


def find_latest_lineage(connection: Connection, query: HistoryQuery) -> int | None:
    """
    Return the cluster's latest lineage; None if it has none, or its revision or term fell.

    Unlike `find_lineage`, this does not compare keys or allow for concurrent runs.
    """
    cluster = {"cluster_id": encode_id(query.cluster_id)}
    last_run = connection.execute(sql("last_run_of_cluster"), cluster).fetchone()
    if (
        last_run is None
        or query.revision < last_run["revision"]
        or query.raft_term < last_run["raft_term"]
    ):
        return None
    return int(last_run["lineage_id"])


def _is_concurrent(timeline: ClockTranslator, last_run: Row, asked_at: float) -> bool:
    """Return whether the last stored run overlapped this one, and so may have seen newer data."""
    if timeline.was_stored_concurrently(last_run):
        return True
    ended_at = timeline.translate(last_run["clock_id"], last_run["ended_at"])
    return timeline.is_exact(last_run["clock_id"]) and ended_at >= asked_at


def _keys_match_lineage(connection: Connection, lineage_id: int, query: HistoryQuery) -> bool:
    """
    Return whether the cluster's current keys are consistent with the stored lineage.

    A key that exists now and was created before the previous run over these prefixes read etcd must
    have been seen by that run; at least one such key must be stored. Also, one write attaches a key
    to one lease, so no run can have seen the same write with another lease.

    Keys without a lease, or rewritten with a different one, count only if there are no others,
    because a re-created cluster can have identical ones.
    """
    scope = {"lineage_id": lineage_id, "prefixes": encode_prefixes(query.prefixes), "back": 0}
    previous_run = connection.execute(sql("run_back"), scope).fetchone()
    # Without a previous run, no key is expected: none was created at revision 0.
    first_revision = previous_run["first_revision"] if previous_run else 0
    params = {"lineage_id": lineage_id, "first_revision": first_revision}
    # At most two groups: keys on their original lease first, then all other keys.
    groups = connection.execute(sql("witnesses"), params).fetchall()
    has_expected_key = next((group["known"] for group in groups if group["standing"]), True)
    has_lease_conflict = any(group["other"] for group in groups)
    return bool(has_expected_key) and not has_lease_conflict
