"""Store and load the record of how long each lock family's holds lasted, and how they ended."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold, LockId
from lockdoctor.core.model.hold_lengths import (
    HoldRecord,
    PastHold,
    family_of,
    order_by_end,
    select_kept_holds,
)
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.columns import decode_lock_id
from lockdoctor.history.database.queries import Connection, Row, sql
from lockdoctor.history.records.run_writer import RunWriter

MAX_PAST_HOLDS = 20_000
"""The most holds that are kept per lineage, over all families."""

_ENDINGS = {ending.value: ending for ending in Ending}


def load_hold_records(
    connection: Connection, timeline: ClockTranslator, lineage_id: int, now: float
) -> dict[LockId, HoldRecord]:
    """Return the record of each lock family in one lineage."""
    families: dict[LockId, list[PastHold]] = defaultdict(list)
    for row in connection.execute(sql("past_holds"), {"lineage_id": lineage_id}).fetchall():
        families[decode_lock_id(row["family"], row["recipe"])].append(_decode(row, timeline, now))
    return {
        family: HoldRecord(tuple(sorted(holds, key=order_by_end)))
        for family, holds in families.items()
    }


def record_run_endings(writer: RunWriter, run: RunRecord, missing: Sequence[PastHold]) -> None:
    """
    Record the holds that ended before and during a run.

    Args:
        missing: The holds that ended between earlier runs and this one.
    """
    add_past_holds(writer, sorted([*missing, *run.ended], key=order_by_end))
    gone = {past.hold for past in run.ended}
    # Only the holds that were in a snapshot have a row of their own to mark.
    seen = gone.intersection(seen.hold for seen in run.holds) if gone else ()
    writer.put("end_hold", (hold._asdict() for hold in (*seen, *(past.hold for past in missing))))


def add_past_holds(writer: RunWriter, holds: Iterable[PastHold]) -> None:
    """Add holds to the records of their families, and drop those that are no longer needed."""
    families: dict[LockId, list[PastHold]] = defaultdict(list)
    for past in holds:
        families[family_of(past.lock)].append(past)
    for family, added in families.items():
        columns = {"family": family.name, "recipe": family.recipe.value}
        rows = writer.run_sql("past_holds_of_family", **columns).fetchall()
        decoded = (_decode(row, writer.timeline, writer.ended_at) for row in rows)
        stored = {past.hold: past for past in decoded}
        kept = {past.hold: past for past in select_kept_holds(_merge(stored, added))}
        changed = (past for past in kept.values() if past != stored.get(past.hold))
        writer.put("put_past_hold", (columns | _encode(writer, past) for past in changed))
        writer.put("drop_past_hold", (columns | hold._asdict() for hold in stored.keys() - kept))
    if families:
        writer.run_sql("drop_oldest_past_holds", others=MAX_PAST_HOLDS - 1)


def _merge(stored: dict[Hold, PastHold], added: Iterable[PastHold]) -> Iterable[PastHold]:
    """Combine a family's stored holds with new ones, which another run may have seen too."""
    merged = dict(stored)
    # Another watch has counted the ends up to here, even those that were not kept.
    counted_revision = max((past.watch_revision for past in stored.values()), default=0)
    for past in added:
        known = merged.get(past.hold)
        if known is None:
            is_counted = 0 < past.watch_revision <= counted_revision
            merged[past.hold] = replace(past, count=0) if is_counted else past
        elif past.ending is Ending.FORCE_RELEASED:
            merged[past.hold] = replace(known, ending=past.ending, count=1)
        elif known.ending is Ending.FORCE_RELEASED and past.watch_revision > known.watch_revision:
            # `revoke` knows how the hold ended, but only the watch knows how long it lasted.
            merged[past.hold] = replace(
                known,
                at_least_s=max(known.at_least_s, past.at_least_s),
                at_most_s=past.at_most_s and max(known.at_least_s, past.at_most_s),
                watch_revision=past.watch_revision,
                was_reported=known.was_reported or past.was_reported,
            )
        elif known.ending is Ending.UNKNOWN and past.ending is not Ending.UNKNOWN:
            was_reported = known.was_reported or past.was_reported
            merged[past.hold] = replace(past, count=1, was_reported=was_reported)
    return merged.values()


def _decode(row: Row, timeline: ClockTranslator, now: float) -> PastHold:
    return PastHold(
        lock=decode_lock_id(row["lock_name"], row["recipe"]),
        hold=Hold(row["key"], row["create_revision"]),
        ending=_ENDINGS.get(row["ending"], Ending.UNKNOWN),
        ended_at=min(now, timeline.translate_joined(row, row["ended_at"])),
        at_least_s=float(row["at_least_s"]),
        at_most_s=None if row["at_most_s"] is None else float(row["at_most_s"]),
        watch_revision=int(row["watch_revision"]),
        was_reported=bool(row["was_reported"]),
        count=int(row["holds"]),
    )


def _encode(writer: RunWriter, past: PastHold) -> dict[str, Any]:
    return {
        **past.hold._asdict(),
        "lock_name": past.lock.name,
        "ending": past.ending.value,
        "ended_at": writer.to_stored_clock(past.ended_at),
        "at_least_s": past.at_least_s,
        "at_most_s": past.at_most_s,
        "watch_revision": past.watch_revision,
        "was_reported": int(past.was_reported),
        "holds": past.count,
    }
