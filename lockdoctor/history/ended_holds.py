"""Bound the duration of holds that an earlier run saw and that have since ended."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from lockdoctor.history.database.columns import decode_lock_id, decode_prefixes
from lockdoctor.history.database.queries import Row
from lockdoctor.history.run_writer import RunWriter
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import LockId
from lockdoctor.model.hold_lengths import MAX_WATCH_JITTER_S

MAX_EARLIER_RUNS = 500
"""How many earlier runs are searched to narrow down when a hold began and ended."""


class BoundedHold(NamedTuple):
    """A hold that an earlier run saw and this run did not. Times are on this run's clock."""

    lock: LockId
    seen_from: tuple[int, float]
    """When a run first saw its key, as (stored clock ID, timestamp on that clock)."""
    is_released: bool | None
    """
    True if a client released it; False if its lease expired or lockdoctor force-released it; None
    if unknown.
    """
    is_counted: bool
    """
    Whether an earlier run already counted it. That happens when a run that still saw the key was
    stored late.
    """
    ended_by: float
    """The latest time at which it can have ended."""
    at_most_s: float
    """
    Upper bound of its duration. For a hold older than the history, this counts from the first run
    that saw it.
    """
    held_until: float
    """The last time at which it provably still existed."""
    at_least_s: float
    """Lower bound of its duration, up to `held_until`."""


class _EarlierRun(NamedTuple):
    run_id: int
    prefixes: tuple[bytes, ...]
    first_revision: int
    started_at: float
    ended_at: float


def bound_ended_holds(
    writer: RunWriter, rows: Iterable[Row], live_leases: Container[LeaseId]
) -> Iterator[BoundedHold]:
    """
    Yield a hold with duration bounds for each row of the query `collect_ended_holds`.

    Rows dated after this run come from a wrong clock, and are skipped.

    Args:
        live_leases: Leases that still existed after the keys were found missing. An expiry deletes
            a lease together with its keys, so a key on such a lease was deleted by a client.
    """
    runs = _EarlierRuns(writer)
    for row in rows:
        last_at = writer.timeline.translate(row["last_clock_id"], row["last_asked_at"])
        held_at = writer.timeline.translate(row["held_clock_id"], row["held_first_answered_at"])
        if max(last_at, held_at) <= writer.ended_at:
            hold = _bound_hold(writer, runs, row)
            is_unlocked = hold.is_released is None and row["lease_id"] in live_leases
            yield hold._replace(is_released=True) if is_unlocked else hold


def _bound_hold(writer: RunWriter, runs: _EarlierRuns, row: Row) -> BoundedHold:
    """Bound when a hold began and ended, from its row and the runs around it."""
    timeline = writer.timeline
    held_from = row["held_clock_id"], row["held_first_answered_at"]
    until = row["last_clock_id"], row["last_asked_at"]
    ended_by = runs.ended_by(row)
    if row["end_clock_id"] is not None:  # an etcd watch saw the key's deletion
        ended_by = min(ended_by, timeline.latest(row["end_clock_id"], row["ended_at"]))
        until = row["end_clock_id"], row["ended_at"] - MAX_WATCH_JITTER_S
    began_after = [runs.began_after(row["key"], timeline.earliest(*held_from))]
    # before_* is the last time at which the cluster's revision was below the key's create revision.
    if row["before_clock_id"] is not None:
        began_after.append(timeline.earliest(row["before_clock_id"], row["before_asked_at"]))
    lower_bounds = [timestamp for timestamp in began_after if timestamp is not None]
    seen_from = row["first_clock_id"], row["first_answered_at"]
    last_run = {"lineage_id": writer.shared_params["lineage_id"], "run_id": row["last_run_id"]}
    return BoundedHold(
        lock=decode_lock_id(row["lock_name"], row["recipe"]),
        seen_from=seen_from,
        is_released=None if row["is_released"] is None else bool(row["is_released"]),
        is_counted=bool(row["is_counted"]),
        ended_by=ended_by,
        at_most_s=max(0.0, ended_by - max(lower_bounds, default=timeline.earliest(*seen_from))),
        held_until=timeline.earliest(*until),
        at_least_s=timeline.min_elapsed_s(held_from, until, last_run),
    )


class _EarlierRuns:
    """The lineage's recent runs over any prefixes, loaded on first use."""

    def __init__(self, writer: RunWriter) -> None:
        self._writer = writer

    @cached_property
    def _newest_first(self) -> list[_EarlierRun]:
        timeline = self._writer.timeline
        return [
            _EarlierRun(
                row["id"],
                decode_prefixes(row["prefixes"]),
                row["first_revision"],
                timeline.earliest(row["clock_id"], row["started_at"]),
                timeline.latest(row["clock_id"], row["ended_at"]),
            )
            for row in self._writer.run_sql("runs_before", runs=MAX_EARLIER_RUNS)
        ]

    def ended_by(self, row: Row) -> float:
        """
        Return a time by which a hold had ended: the end of the first run that missed its key.

        Checks do not update the rows of locks with a cached verdict, so for those, only the current
        run proves that the key is gone.
        """
        ended_by = self._writer.ended_at
        if row["is_settled"]:
            return ended_by
        for earlier_run in self._newest_first:
            if earlier_run.run_id <= row["last_run_id"]:
                break
            # Storage order is not enough: a concurrent run may have read an older revision.
            read_later = earlier_run.first_revision >= row["last_revision"]
            if read_later and row["key"].startswith(earlier_run.prefixes):
                ended_by = min(ended_by, earlier_run.ended_at)
        return ended_by

    def began_after(self, key: bytes, held_at: float) -> float | None:
        """Return the start of the last run that covered `key` and ended before `held_at`."""
        starts = (
            earlier_run.started_at
            for earlier_run in self._newest_first
            if earlier_run.ended_at < held_at and key.startswith(earlier_run.prefixes)
        )
        return next(starts, None)
