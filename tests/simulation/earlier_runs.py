"""
Generates the history that days of `lockdoctor serve` would have stored before a world begins.

Simulating those days would take minutes per world, so record_of() computes the result directly.
tests/simulation/test_earlier_runs.py compares it with what real runs store.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.history.hold_statistics import MAX_USUAL_S
from lockdoctor.interfaces import Clock, History
from lockdoctor.locks.locks import Hold, LockId, Recipe
from lockdoctor.model.cached_verdicts import StoredCache
from lockdoctor.model.hold_lengths import HoldRecord, HoldRecords, family_of
from lockdoctor.model.notifications import UpdateNotifications
from lockdoctor.model.prior_runs import (
    HistoryQuery,
    PriorHold,
    PriorRuns,
    RevisionTime,
    merge_sightings,
)
from lockdoctor.model.run_record import RunRecord
from tests.simulation.clients.aged import Aged
from tests.simulation.companies import Use
from tests.simulation.truth import START, Truth

RUN_S = 300.0
"""Length of one stored `serve` run. Holds that end in the same run count as the same hour."""
HOUR_S = 3600.0


def record_of(past: Iterable[Use], since: float) -> HoldRecord | None:
    """Return what runs since a moment recorded of a family's holds, sorted by end time."""
    ended = [use for use in past if use.end > since]
    if not ended:
        return None
    released = [use for use in ended if not use.has_lapsed]
    lengths_s = (use.end - max(use.start, since) for use in released)
    usual_s = [length_s for length_s in lengths_s if length_s <= MAX_USUAL_S]
    return HoldRecord(
        since_at=min(max(use.start, since) for use in ended),
        released=len(released),
        hours=_hours([use.end for use in released]),
        longest_s=max((_at_most_s(use, since) for use in released), default=0.0),
        released_after_s=max(usual_s, default=0.0),
        last_ended_at=ended[-1].end,
    )


def _at_most_s(use: Use, since: float) -> float:
    """Return a hold's upper bound. One that spans runs counts from the start of the first."""
    runs_before, offset_s = divmod(max(use.start, since) - since, RUN_S)
    is_of_one_run = (use.end - since) // RUN_S == runs_before
    return use.end - max(use.start, since) + (0.0 if is_of_one_run else offset_s)


def _hours(ends: Sequence[float]) -> int:
    """Count distinct hours as the history does: measured from the last counted end."""
    hours, last = 0, float("-inf")
    for end in ends:
        began = end // RUN_S * RUN_S
        if began >= last + HOUR_S:
            hours, last = hours + 1, began + RUN_S
    return hours


class EarlierRuns:
    """A History that adds generated runs from the days before the world began."""

    def __init__(self, store: History, truth: Truth, clock: Clock, now: float) -> None:
        """Wrap a history store. `clock` may be offset from the true time `now`."""
        self.notes = store.notes
        self._store, self._truth = store, truth
        self._shift_s = clock.now() - now

    def load_prior_runs(self, query: HistoryQuery) -> PriorRuns:
        """Return the stored runs merged with the generated ones."""
        past = self._store.load_prior_runs(query)
        if self._truth.rebuilt_at:  # even a later rebuild: that only withholds history
            return past
        records = {lock: past.records[lock] for lock in past.records}
        holds, kept_out, marks = (
            dict(past.holds),
            dict(past.blocking_since),
            list(past.revision_times),
        )
        standing = {key.hold for key in query.keys}
        for name, aged in self._truth.aged.items():
            lock = LockId(name, Recipe.GO_MUTEX)
            record = record_of(aged.past, aged.since)
            if record is not None:
                family = family_of(lock)
                record = replace(
                    record,
                    since_at=record.since_at + self._shift_s,
                    last_ended_at=record.last_ended_at + self._shift_s,
                )
                records[family] = record.merge(records[family]) if family in records else record
            hold = self._current_hold(name, aged)
            if hold not in standing:
                continue
            seen_at = max(aged.use.start, aged.since) + self._shift_s
            before = PriorHold(
                first_answered_at=seen_at,
                last_asked_at=START - 1.0 + self._shift_s,
                held_first_answered_at=seen_at,
            )
            holds[hold] = merge_sightings(holds[hold], before) if hold in holds else before
            if aged.wanted_at < START:
                wanted_at = max(aged.wanted_at, aged.since) + self._shift_s
                kept_out[hold] = min(wanted_at, kept_out.get(hold, wanted_at))
            marks += self._revision_times(aged)
        return replace(
            past,
            records=HoldRecords(records),
            holds=holds,
            blocking_since=kept_out,
            revision_times=tuple(sorted(marks, key=lambda mark: (mark.revision, mark.answered_at))),
        )

    def _current_hold(self, name: bytes, aged: Aged) -> Hold | None:
        lives = (life for life in self._truth.lives if life.queue == name)
        life_of_hold = next((life for life in lives if life.created_at == aged.use.start), None)
        return Hold(life_of_hold.key, life_of_hold.create_revision) if life_of_hold else None

    def _revision_times(self, aged: Aged) -> Iterator[RevisionTime]:
        """Yield the revisions that runs saw just before and soon after the current hold began."""
        for moment in (aged.use.start - 1.0, aged.use.start + RUN_S):
            if moment >= aged.since:
                at, revision = moment + self._shift_s, self._truth.revision_at(moment)
                yield RevisionTime(asked_at=at, answered_at=at, revision=revision)

    def load_cached_verdicts(self, query: HistoryQuery) -> StoredCache:
        """Load cached verdicts from the wrapped store."""
        return self._store.load_cached_verdicts(query)

    def record(self, run: RunRecord) -> None:
        """Store a run."""
        self._store.record(run)

    def update_notifications(self, scope: str, update: UpdateNotifications) -> None:
        """Update the notification state in the wrapped store."""
        self._store.update_notifications(scope, update)

    def prune(self) -> None:
        """Prune the store."""
        self._store.prune()
