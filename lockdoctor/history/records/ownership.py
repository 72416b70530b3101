"""Store and load ownership periods (leaders, registrations) and disruptions of etcd."""

from collections.abc import Sequence

from msgspec import convert
from msgspec.structs import asdict, replace

from lockdoctor.core.evidence.cluster_changes import (
    REPORTED_FOR_S,
    Disruption,
    DisruptionKind,
    OwnershipPeriod,
    apply_restore,
)
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, HistoryQuery, PriorRuns
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.queries import Connection, Row, sql
from lockdoctor.history.records.leases import MAX_FUTURE_S
from lockdoctor.history.records.run_writer import RunWriter

KEY_RANGE_END = b"\xff" * 32
"""Appended to a prefix, this gives the inclusive upper bound of a key range in SQL."""


def add_ownerships(
    prior_runs: PriorRuns,
    connection: Connection,
    timeline: ClockTranslator,
    query: HistoryQuery,
    last_run: Row | None,
    now: float,
) -> PriorRuns:
    """
    Return `prior_runs` with the last day's ownership periods and disruptions added.

    If the raft term rose or the cluster was restored since the last run, that is added as a new
    disruption. After a restore, the periods of the previous lineage carry over.
    """
    if last_run is None or not query.prefixes:
        return prior_runs
    went_back = query.revision < last_run["revision"] or query.raft_term < last_run["raft_term"]
    if prior_runs is NO_PRIOR_RUNS and not went_back:  # different data, but no sign of a restore
        return prior_runs
    # After a restore, load the periods of all keys, so that the new lineage inherits them.
    prefixes = (b"",) if prior_runs is NO_PRIOR_RUNS else query.prefixes
    ownerships, disruptions = load_ownerships(
        connection, last_run["lineage_id"], now - REPORTED_FOR_S, prefixes
    )
    # Timestamps in the future come from a clock that was ahead, and prove no duration.
    trusted_until = now + MAX_FUTURE_S
    ownerships = tuple(
        replace(period, last_at=min(period.first_at, now))
        if period.last_at > trusted_until
        else period
        for period in ownerships
        if (period.ended_at or now) <= trusted_until
    )
    disruptions = tuple(
        disruption for disruption in disruptions if disruption.by_at <= trusted_until
    )
    if prior_runs is not NO_PRIOR_RUNS and query.raft_term <= last_run["raft_term"]:
        return replace(prior_runs, ownerships=ownerships, disruptions=disruptions)
    revision_times = connection.execute(
        sql("last_marks"), {"lineage_id": last_run["lineage_id"]}
    ).fetchall()
    seen_at = (
        timeline.translate(row["last_clock_id"], row["last_asked_at"]) for row in revision_times[:1]
    )
    # Use etcd's last response rather than the run's end, which can be after the disruption.
    after_at = min([now, *seen_at])
    disruption = Disruption(kind=DisruptionKind.NEW_TERM, after_at=after_at, by_at=now)
    if prior_runs is NO_PRIOR_RUNS:
        disruption = replace(
            disruption,
            kind=DisruptionKind.RESTORE,
            from_revision=last_run["revision"],
            to_revision=query.revision,
        )
        ownerships = apply_restore(ownerships, disruption, query.keys)
    return replace(prior_runs, ownerships=ownerships, disruptions=(*disruptions, disruption))


def load_ownerships(
    connection: Connection,
    lineage_id: int,
    since_at: float = 0.0,
    prefixes: Sequence[bytes] = (b"",),
) -> tuple[tuple[OwnershipPeriod, ...], tuple[Disruption, ...]]:
    """Return a lineage's ownership periods and disruptions that had not ended by `since_at`."""
    params = {"lineage_id": lineage_id, "since_at": since_at}
    key_range = {"first_key": min(prefixes), "last_key": max(prefixes) + KEY_RANGE_END}
    ownerships = connection.execute(sql("ownerships"), {**params, **key_range}).fetchall()
    disruptions = connection.execute(sql("disruptions"), params).fetchall()
    return (
        tuple(convert(dict(row), OwnershipPeriod, strict=False) for row in ownerships),
        tuple(convert(dict(row), Disruption) for row in disruptions),
    )


def write_ownerships(writer: RunWriter, run: RunRecord) -> None:
    """Store the ownership periods and disruptions that a run saw."""
    writer.put(
        "put_ownership",
        (asdict(period) | {"is_leader": int(period.is_leader)} for period in run.ownerships),
    )
    writer.put(
        "put_disruption",
        (asdict(disruption) | {"kind": disruption.kind.value} for disruption in run.disruptions),
    )
