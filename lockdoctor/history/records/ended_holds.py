"""Find the holds that earlier runs saw and that have since ended, and bound their lengths."""

from collections.abc import Iterator
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from lockdoctor.core.inference.hold_end import EndFacts, decide_ending
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.history.database.columns import decode_lock_id, decode_prefixes
from lockdoctor.history.database.queries import Row
from lockdoctor.history.records.ownership import KEY_RANGE_END
from lockdoctor.history.records.run_writer import RunWriter

MAX_EARLIER_RUNS = 500
"""How many earlier runs are searched to narrow down when a hold began and ended."""


class _EarlierRun(NamedTuple):
    run_id: int
    prefixes: tuple[bytes, ...]
    first_revision: int
    started_at: float
    ended_at: float


def find_missing_holds(writer: RunWriter, last_run_id: int, run: RunRecord) -> Iterator[PastHold]:
    """
    Yield the holds that ended between earlier runs and this one.

    Args:
        last_run_id: The previous run over the same prefixes; 0 if there is none.
    """
    candidates = writer.run_sql(
        "ended_holds",
        last_run_id=last_run_id,
        first_key=min(run.prefixes),
        last_key=max(run.prefixes) + KEY_RANGE_END,  # sorts after the keys under that prefix
    ).fetchall()
    # The query selects one key range, which can include keys between the prefixes.
    rows = [row for row in candidates if row["key"].startswith(run.prefixes)]
    if not rows:
        return
    # The leases that existed when the run first read the keys, or later.
    live_leases = {NO_LEASE, *(seen.lease_id for seen in run.holds)}
    live_leases.update(key.lease_id for key, _ in (run.cached.skipped if run.cached else ()))
    live_leases.update(run.listed.lease_ids if run.listed else ())
    quiet = writer.run_sql("no_expiry_since", state=run.expiries_after).fetchone()
    runs, timeline = _EarlierRuns(writer), writer.timeline
    for row in rows:
        held_from = row["held_clock_id"], row["held_first_answered_at"]
        until = row["last_clock_id"], row["last_asked_at"]
        if max(timeline.translate(*held_from), timeline.translate(*until)) > writer.ended_at:
            continue  # a wrong clock dated it after this run
        facts = EndFacts(gone_at=runs.ended_by(row))
        if not row["may_be_forced"]:
            facts = facts._replace(
                lease_lived_on=row["lease_id"] in live_leases,
                # The key must still have existed when the count was first read.
                no_lease_expired=bool(quiet and quiet[0] <= row["last_first_revision"]),
            )
        last_run = {"lineage_id": writer.shared_params["lineage_id"], "run_id": row["last_run_id"]}
        at_least_s = timeline.min_elapsed_s(held_from, until, last_run)
        began_after = runs.began_after(row)
        yield PastHold(
            lock=decode_lock_id(row["lock_name"], row["recipe"]),
            hold=Hold(row["key"], row["create_revision"]),
            ending=decide_ending(facts).ending,
            ended_at=facts.gone_at,
            at_least_s=at_least_s,
            at_most_s=None if began_after is None else max(at_least_s, facts.gone_at - began_after),
            # Version 0.5.0 stores only its findings, and some of those are about a key that waited.
            was_reported=bool(row["was_reported"])
            or bool(row["was_alerted"] and at_least_s >= BLOCKING_WARNS_AFTER_S),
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

    def began_after(self, row: Row) -> float | None:
        """Return a time at which a hold had not begun yet; None if it is older than the history."""
        timeline = self._writer.timeline
        held_at = timeline.earliest(row["held_clock_id"], row["held_first_answered_at"])
        # The start of the last run that covered the key, and did not see it as the holder.
        starts = (
            earlier_run.started_at
            for earlier_run in self._newest_first
            if earlier_run.ended_at < held_at and row["key"].startswith(earlier_run.prefixes)
        )
        bounds = list(islice(starts, 1))
        # before_* is the last time at which the cluster's revision was below the key's.
        if row["before_clock_id"] is not None:
            bounds.append(timeline.earliest(row["before_clock_id"], row["before_asked_at"]))
        return max(bounds, default=None)
