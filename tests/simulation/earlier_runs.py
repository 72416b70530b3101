"""
Generates the history that days of `lockdoctor serve` would have stored before a world begins.

Simulating those days would take minutes per world, so list_past_holds() computes the result.
tests/simulation/test_earlier_runs.py compares it with what real runs store.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.interfaces import Clock, History
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.cached_verdicts import StoredCache
from lockdoctor.core.model.hold_lengths import (
    MAX_WATCH_JITTER_S,
    HoldRecord,
    HoldRecords,
    PastHold,
    family_of,
    select_kept_holds,
)
from lockdoctor.core.model.prior_runs import (
    HistoryQuery,
    KeySightings,
    PriorRuns,
    RevisionTime,
    merge_sightings,
)
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.core.rules.warning_age import compute_suspect_warning_age_s
from tests.simulation.clients.aged import Aged
from tests.simulation.companies import Use
from tests.simulation.truth import START, Truth

RUN_S = 300.0
"""Length of one stored `serve` run."""


def list_past_holds(lock: LockId, past: Iterable[Use], since: float) -> Iterator[PastHold]:
    """Yield what runs since a moment recorded of a family's holds."""
    # A hold of over an hour was reported, so it never shows what is usual for its lock.
    warns_at_s = compute_suspect_warning_age_s(Policy().thresholds_for(lock.name), usual_max_s=0.0)
    for number, use in enumerate(use for use in past if use.end > since):
        seen_s = use.end - max(use.start, since)
        yield PastHold(
            lock=lock,
            hold=Hold(b"earlier/%d" % number, 1),
            ending=Ending.EXPIRED if use.has_lapsed else Ending.RELEASED,
            ended_at=use.end,
            at_least_s=max(0.0, seen_s - MAX_WATCH_JITTER_S),
            at_most_s=seen_s + MAX_WATCH_JITTER_S if use.start >= since else None,
            was_reported=seen_s >= warns_at_s,
        )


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
            generated = [
                replace(earlier, ended_at=earlier.ended_at + self._shift_s)
                for earlier in self._generate(lock, aged)
            ]
            stored = records[family].holds if (family := family_of(lock)) in records else ()
            if generated:
                records[family] = HoldRecord((*generated, *stored))
            hold = self._current_hold(name, aged)
            if hold not in standing:
                continue
            seen_at = max(aged.use.start, aged.since) + self._shift_s
            before = KeySightings(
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

    def _generate(self, lock: LockId, aged: Aged) -> list[PastHold]:
        return select_kept_holds(list_past_holds(lock, aged.past, aged.since))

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

    def load_freed(self, cluster_id: int, addresses: Collection[str]) -> frozenset[Hold]:
        """Load the force-released holds from the wrapped store."""
        return self._store.load_freed(cluster_id, addresses)

    def record(self, run: RunRecord) -> Sequence[PastHold]:
        """Store a run."""
        return self._store.record(run)

    def prune(self) -> None:
        """Prune the store."""
        self._store.prune()
