"""Add ended holds to the stored bounds of each lock's usual hold duration."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from lockdoctor.history.database.queries import Row
from lockdoctor.history.run_writer import RunWriter
from lockdoctor.locks.locks import LockId
from lockdoctor.model.hold_lengths import CompleteHolds, UsualHold

MAX_BOUNDS_GAP_S = 3600.0
"""
A hold counts toward a lock's usual duration only if its lower and upper bounds are at most this far
apart. That gap depends on the pauses between runs, not on the hold. Other holds contribute only
their lower bound.
"""

MAX_LOCKS = 20_000
"""The most locks per lineage whose usual hold duration is kept."""

MAX_REVISION = 2**63 - 1
"""
Larger than any real revision, so that `put_usual_hold` never skips the row as already counted.
"""


def add_usual_holds(
    writer: RunWriter, ended_rows: Iterable[Row], whole_holds: Mapping[LockId, CompleteHolds]
) -> None:
    """
    Add the durations of ended holds to each lock's usual-hold bounds.

    An etcd watch sees some holds from start to end. For the others, two runs bracket the start and
    two the end: the last one that saw the holder, and the next one over the same prefixes.

    Args:
        ended_rows: Rows of the query `collect_ended_holds`: holds that an earlier run saw.
        whole_holds: Holds that began and ended during this run's etcd watch, by lock.
    """
    rows = [*_ended_hold_rows(writer, ended_rows), *_whole_hold_rows(whole_holds)]
    writer.put("put_usual_hold", rows)
    if rows:
        writer.run_sql("drop_usual_holds", locks=MAX_LOCKS)


def _whole_hold_rows(whole_holds: Mapping[LockId, CompleteHolds]) -> Iterator[dict[str, Any]]:
    for lock, whole in whole_holds.items():
        yield {
            **_usual_row(lock.name, lock.recipe.value, whole.bounds),
            "until_revision": whole.last_end_revision,
            "first_end_revision": whole.first_end_revision,
        }


def _ended_hold_rows(writer: RunWriter, ended_rows: Iterable[Row]) -> Iterator[dict[str, Any]]:
    """
    Yield a `decode_usual_hold` row for each hold that ended between two runs.

    Holds that had a finding, were already counted, expired or were force-released are skipped.
    """
    for row in ended_rows:
        is_typical = row["is_usual"] and not row["is_counted"] and row["is_released"] != 0
        bounds = _duration_bounds(writer, row) if is_typical else None
        if bounds is not None:
            yield {
                **_usual_row(row["lock_name"], row["recipe"], bounds),
                "until_revision": 0,
                "first_end_revision": MAX_REVISION,
            }


def _usual_row(name: bytes, recipe: str, bounds: UsualHold) -> dict[str, Any]:
    return {
        "lock_name": name,
        "recipe": recipe,
        "holds": bounds.holds,
        "shortest_at_least_s": bounds.shortest_at_least_s,
        "longest_at_least_s": bounds.longest_at_least_s,
        "longest_at_most_s": bounds.longest_at_most_s,
    }


def _duration_bounds(writer: RunWriter, row: Row) -> UsualHold | None:
    """Return the duration bounds of one ended hold; None if it is dated after this run."""
    timeline = writer.timeline
    last_at = timeline.translate(row["last_clock_id"], row["last_asked_at"])
    held_at = timeline.latest(row["held_clock_id"], row["held_first_answered_at"])
    seen_s = timeline.earliest(row["last_clock_id"], row["last_asked_at"]) - held_at
    if last_at > writer.ended_at or held_at > writer.ended_at:
        return None
    at_least_s, at_most_s = max(0.0, seen_s), 0.0
    if row["before_clock_id"] is not None:
        began_after = timeline.earliest(row["before_clock_id"], row["before_asked_at"])
        at_most_s = writer.ended_at - began_after
    has_tight_bounds = at_least_s <= at_most_s <= at_least_s + MAX_BOUNDS_GAP_S
    return UsualHold(
        holds=int(has_tight_bounds),
        shortest_at_least_s=at_least_s,
        longest_at_least_s=at_least_s,
        longest_at_most_s=at_most_s if has_tight_bounds else 0.0,
    )
