"""Store who led and who was registered, and when etcd went back or did not answer."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import convert
from msgspec.structs import asdict, replace

from lockdoctor.evidence.cluster_changes import (
    REPORTED_FOR_S,
    Disruption,
    DisruptionKind,
    OwnershipPeriod,
    after_restore,
)
from lockdoctor.history.clocks import ClockTranslator, RunWriter
from lockdoctor.history.database.queries import Connection, id_text, sql
from lockdoctor.history.leases import NOT_YET_S
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS, HistoryQuery, PriorRuns
from lockdoctor.model.run_record import RunRecord

LAST_BYTES = b"\xff" * 32
"""No key with a prefix comes after the prefix with these bytes."""


def with_ownerships(
    past: PriorRuns,
    connection: Connection,
    timeline: ClockTranslator,
    query: HistoryQuery,
    now: float,
) -> PriorRuns:
    """Add the tenures and breaks of the last day; those of a cluster that went back, too."""
    cluster = {"cluster_id": id_text(query.cluster_id)}
    last = connection.execute(sql("last_run_of_cluster"), cluster).fetchone()
    if last is None or not query.prefixes:
        return past
    went_back = query.revision < last["revision"] or query.raft_term < last["raft_term"]
    if past is NO_PRIOR_RUNS and not went_back:  # other data, for an unknown reason
        return past
    prefixes = (b"",) if past is NO_PRIOR_RUNS else query.prefixes  # the next lineage takes all
    ownerships, disruptions = stored_ownerships(
        connection, last["lineage_id"], now - REPORTED_FOR_S, prefixes
    )
    ownerships = tuple(  # a clock that was ahead proves no time
        replace(each, last_at=min(each.first_at, now)) if each.last_at > now + NOT_YET_S else each
        for each in ownerships
        if (each.ended_at or now) <= now + NOT_YET_S
    )
    disruptions = tuple(each for each in disruptions if each.by_at <= now + NOT_YET_S)
    if past is not NO_PRIOR_RUNS and query.raft_term <= last["raft_term"]:
        return replace(past, ownerships=ownerships, disruptions=disruptions)
    marks = connection.execute(sql("last_marks"), {"lineage_id": last["lineage_id"]}).fetchall()
    seen_at = (timeline.at(mark["last_clock_id"], mark["last_asked_at"]) for mark in marks[:1])
    after_at = min([now, *seen_at])  # a run can end after the break
    new = Disruption(kind=DisruptionKind.NEW_TERM, after_at=after_at, by_at=now)
    if past is NO_PRIOR_RUNS:
        new = replace(
            new,
            kind=DisruptionKind.RESTORE,
            from_revision=last["revision"],
            to_revision=query.revision,
        )
        ownerships = after_restore(ownerships, new, query.keys)
    return replace(past, ownerships=ownerships, disruptions=(*disruptions, new))


def stored_ownerships(
    connection: Connection,
    lineage_id: int,
    since_at: float = 0.0,
    prefixes: Sequence[bytes] = (b"",),
) -> tuple[tuple[OwnershipPeriod, ...], tuple[Disruption, ...]]:
    """Return the tenures and the breaks of a lineage that had not ended at some moment."""
    asked = {"lineage_id": lineage_id, "since_at": since_at}
    keys = {"first_key": min(prefixes), "last_key": max(prefixes) + LAST_BYTES}
    ownerships = connection.execute(sql("tenures"), {**asked, **keys}).fetchall()
    disruptions = connection.execute(sql("etcd_breaks"), asked).fetchall()
    return (
        tuple(convert(dict(row), OwnershipPeriod, strict=False) for row in ownerships),
        tuple(convert(dict(row), Disruption) for row in disruptions),
    )


def write_ownerships(rows: RunWriter, run: RunRecord) -> None:
    """Store the tenures and the breaks of a run."""
    rows.put(
        "put_tenure", (asdict(each) | {"is_leader": int(each.is_leader)} for each in run.ownerships)
    )
    rows.put(
        "put_etcd_break", (asdict(each) | {"kind": each.kind.value} for each in run.disruptions)
    )
