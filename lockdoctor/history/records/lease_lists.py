"""Store and load the cluster's lease lists, so that a run can tell which leases are new."""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from operator import itemgetter
from typing import Any

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.prior_runs import KeylessCount, LeaseListDiff
from lockdoctor.core.model.run_record import ListedLeases
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.queries import Connection, Row, sql
from lockdoctor.history.records.run_writer import RunWriter

MAX_LISTINGS = 300
"""
How many lease lists to load: about a day of checks at five-minute intervals, which is enough to
show a trend and quick to read.
"""


def write_lease_list(writer: RunWriter, listed: ListedLeases) -> None:
    """
    Update the stored list of the cluster's leases, so that later runs can tell which are new.

    Does nothing if a run that began later has already stored its list, which is more recent.
    """
    if _has_newer_list(writer, writer.run_sql("last_listing").fetchone()):
        return
    if listed.counted_at is not None:
        writer.run_sql("add_keyless_count", counted_at=writer.to_stored_clock(listed.counted_at))
    stored_ids, current_ids = _lease_id_set(writer.run_sql("listed_leases")), set(listed.lease_ids)
    ended_sessions = len(_lease_id_set(writer.run_sql("sessions")) - current_ids)
    writer.put("drop_listed", ({"lease_id": lease_id} for lease_id in stored_ids - current_ids))
    new_ids = sorted(current_ids - stored_ids)  # SQLite inserts faster in key order
    writer.put("add_listed", ({"lease_id": lease_id} for lease_id in new_ids))
    writer.put("mark_session", ({"lease_id": lease_id} for lease_id in listed.sessions))
    no_longer_in_use = _lease_id_set(writer.run_sql("leases_in_use")).intersection(
        listed.not_in_use
    )
    for lease_ids, is_in_use in ((listed.in_use, 1), (no_longer_in_use, 0)):
        writer.put(
            "mark_in_use",
            ({"lease_id": lease_id, "is_in_use": is_in_use} for lease_id in lease_ids),
        )
    # A lease that still exists, but that this run did not see keyless, loses its keyless age.
    not_keyless = _lease_id_set(writer.run_sql("not_seen_keyless")) & current_ids
    writer.put("drop_keyless", ({"lease_id": lease_id} for lease_id in not_keyless))
    writer.run_sql("set_ended_sessions", ended=ended_sessions)


def load_lease_lists(
    connection: Connection,
    timeline: ClockTranslator,
    scope: Mapping[str, Any],
    current_leases: AbstractSet[LeaseId],
    now: float,
) -> tuple[LeaseListDiff, ...]:
    """
    Return the recent lease lists, oldest first, each with the leases that first appeared in it.

    The last item stands for the current run. A list dated in the future is merged into the next
    one. The result is empty if no run has stored a list.

    Args:
        scope: The current run's `lineage_id`, `prefixes` and `judged_by`.
        current_leases: The leases that exist now. No others are reported as new.
    """
    newest_first = connection.execute(sql("listings"), {**scope, "runs": MAX_LISTINGS})
    rows = newest_first.fetchall()[::-1]
    if not rows:
        return ()
    run_ids = [row["id"] for row in rows]
    # One set per stored list, plus one for the current run.
    new_by_list: list[set[LeaseId]] = [set() for _ in (*rows, None)]
    for row in connection.execute(sql("first_listed"), {**scope, "run_id": run_ids[0]}):
        if row["lease_id"] in current_leases:
            new_by_list[bisect_left(run_ids, row["first_run_id"])].add(LeaseId(row["lease_id"]))
    new_by_list[-1] |= current_leases - _lease_id_set(
        connection.execute(sql("listed_leases"), scope)
    )
    listings: list[LeaseListDiff] = []
    pending: set[LeaseId] = set()
    ended_sessions = 0
    for row, first_listed in zip(rows, new_by_list, strict=False):
        pending |= first_listed
        ended_sessions += row["ended_sessions"]
        at = timeline.translate(row["clock_id"], row["started_at"])
        if at <= now:
            is_comparable = all(row[name] == scope[name] for name in ("prefixes", "judged_by"))
            listing = LeaseListDiff(
                at=at, new=frozenset(pending), ended=ended_sessions, is_comparable=is_comparable
            )
            listings.append(listing)
            pending, ended_sessions = set(), 0
    ended_sessions += len(
        _lease_id_set(connection.execute(sql("sessions"), scope)) - current_leases
    )
    return (
        *listings,
        LeaseListDiff(
            at=now,
            new=frozenset(pending | new_by_list[-1]),
            ended=ended_sessions,
            is_comparable=True,
        ),
    )


def load_keyless_counts(
    connection: Connection, timeline: ClockTranslator, lineage_id: int, now: float
) -> tuple[KeylessCount, ...]:
    """Return the recent counts of keyless leases, oldest first, except those from a wrong clock."""
    params = {"lineage_id": lineage_id, "runs": MAX_LISTINGS}
    counts: list[KeylessCount] = []
    for row in connection.execute(sql("keyless_counts"), params):  # newest first
        at = timeline.translate(row["clock_id"], row["counted_at"])
        if at <= (counts[-1].at if counts else now):
            counts.append(KeylessCount(at, row["sessions"]))
    return tuple(reversed(counts))


def _lease_id_set(rows: Iterable[Row]) -> set[LeaseId]:
    """Return the lease IDs in the first column, quickly: there can be 100,000 rows."""
    return set(map(itemgetter(0), rows))


def _has_newer_list(writer: RunWriter, last_list: Row | None) -> bool:
    """
    Return whether a run that began after this one has already stored its lease list.

    A start time after this run's end comes from a wrong clock, and does not count.
    """
    if last_list is None:
        return False
    if writer.timeline.was_stored_concurrently(last_list):
        return True
    if not writer.timeline.is_exact(last_list["clock_id"]):
        return False
    last_started_at = writer.timeline.translate(last_list["clock_id"], last_list["started_at"])
    return writer.started_at < last_started_at <= writer.ended_at
