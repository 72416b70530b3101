"""Store which leases the cluster listed, so that an earlier lease is never new."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from operator import itemgetter
from typing import Any

from lockdoctor.evidence.past.past import Listing
from lockdoctor.evidence.past.run_record import ListedLeases
from lockdoctor.history.clocks import ClockTranslator, RunWriter
from lockdoctor.history.database.queries import Connection, Row, sql
from lockdoctor.locks.leases import LeaseId

MAX_LISTINGS = 300
"""
The number of lists to read: a day of checks every five minutes. That is enough to show a trend, and
quick to read.
"""


def record_list(run: RunWriter, listed: ListedLeases) -> None:
    """
    Store a run's list of leases.

    A run that began before one that is stored already has the older list, so it stores no list.
    """
    if _is_outrun(run, run.ask("last_listing").fetchone()):
        return
    before, now = _leases(run.ask("listed_leases")), set(listed.lease_ids)
    ended = len(_leases(run.ask("sessions")) - now)
    run.put("drop_listed", ({"lease_id": each} for each in before - now))
    new = sorted(now - before)  # in order, SQLite is faster
    run.put("add_listed", ({"lease_id": each} for each in new))
    run.put("mark_session", ({"lease_id": each} for each in listed.sessions))
    unused = _leases(run.ask("leases_in_use")).intersection(listed.not_in_use)
    for lease_ids, is_in_use in ((listed.in_use, 1), (unused, 0)):
        run.put("mark_in_use", ({"lease_id": each, "is_in_use": is_in_use} for each in lease_ids))
    in_use = _leases(run.ask("not_seen_keyless")) & now
    run.put("drop_keyless", ({"lease_id": each} for each in in_use))
    run.ask("set_ended_sessions", ended=ended)


def recall_lists(
    connection: Connection,
    timeline: ClockTranslator,
    scope: Mapping[str, Any],
    present: AbstractSet[LeaseId],
    now: float,
) -> tuple[Listing, ...]:
    """
    Return what each of the last lists added, and what the present leases add.

    The lists are in order. A list that lies in the future of this run counts with the one after it.

    Args:
        scope: lineage_id, prefixes and judged_by of the present run.
        present: The leases that exist now.
    """
    newest_first = connection.execute(sql("listings"), {**scope, "runs": MAX_LISTINGS})
    rows = newest_first.fetchall()[::-1]
    if not rows:
        return ()
    numbers = [row["id"] for row in rows]
    new: list[set[LeaseId]] = [set() for _ in (*rows, None)]
    for row in connection.execute(sql("first_listed"), {**scope, "run_id": numbers[0]}):
        if row["lease_id"] in present:
            new[bisect_left(numbers, row["first_run_id"])].add(LeaseId(row["lease_id"]))
    new[-1] |= present - _leases(connection.execute(sql("listed_leases"), scope))
    found: list[Listing] = []
    leases: set[LeaseId] = set()
    ended = 0
    for row, first_listed in zip(rows, new, strict=False):
        leases |= first_listed
        ended += row["ended_sessions"]
        at = timeline.at(row["clock_id"], row["started_at"])
        if at <= now:
            is_alike = all(row[name] == scope[name] for name in ("prefixes", "judged_by"))
            listing = Listing(at=at, new=frozenset(leases), ended=ended, is_alike=is_alike)
            found.append(listing)
            leases, ended = set(), 0
    ended += len(_leases(connection.execute(sql("sessions"), scope)) - present)
    return (*found, Listing(at=now, new=frozenset(leases | new[-1]), ended=ended, is_alike=True))


def _leases(rows: Iterable[Row]) -> set[LeaseId]:
    """Return the first column: there are up to 100,000 rows."""
    return set(map(itemgetter(0), rows))


def _is_outrun(run: RunWriter, last: Row | None) -> bool:
    """
    Return whether a run that began later has stored its list already.

    A run that began in the future does not count.
    """
    if last is None:
        return False
    if run.timeline.is_stored_meanwhile(last):
        return True
    if not run.timeline.is_exact(last["clock_id"]):
        return False
    last_started_at = run.timeline.at(last["clock_id"], last["started_at"])
    return run.started_at < last_started_at <= run.ended_at
