"""Bound the age of a hold. etcd stores no times, so the bounds come from what runs observed."""

from __future__ import annotations

import math
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.inference.deadlines import Interval
from lockdoctor.core.locks.locks import Hold, Lock, Seniority
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.core.model.prior_runs import PriorRuns

MIN_REVISIONS = 10
"""The minimum number of revisions written in the window for an estimate to mean anything."""

MAX_GRANT_GAP_S = 3.0
"""How long a client that grants a lease for each hold is assumed to take to write its key."""


class HoldAge(Struct, frozen=True, kw_only=True):
    """What is known about the age of one hold: proven bounds, an estimate, the client's claim."""

    at_least_s: float
    """Proven: the hold was seen at both ends of this time, or its lease's TTL shows it."""
    from_ttl_s: float | None = None
    """How much of `at_least_s` only the TTL shows; None if the TTL cannot date this hold."""
    at_most_s: float | None = None
    """Proven: the hold did not exist earlier. None if there is no upper bound."""
    estimated_s: float | None = None
    """
    An estimate from this run's write rate, for machine output. Bursts of writes make it wrong.
    """
    claimed_s: float | None = None
    """The time since the timestamp that the client wrote into the lock, by the client's clock."""

    @property
    def observed_s(self) -> float:
        """The minimum age without the TTL's part. Only this age may justify a script's write."""
        return self.at_least_s - (self.from_ttl_s or 0.0)


class HoldTimes(NamedTuple):
    """When this run saw a hold."""

    hold: Hold
    first_asked_at: float
    """When the first read of the keys was requested."""
    first_answered_at: float
    """When the first read of the keys was answered."""
    last_asked_at: float
    """When the last read of the keys was requested. With only one read, it is also the last."""
    last_answered_at: float
    held_throughout: bool
    """It was the holder at both reads. Otherwise it appeared, or became the holder, in between."""
    can_wait: bool
    """The key might be older than the hold. Otherwise the age is that of the key itself."""
    was_elsewhere: bool = False
    """At the first read the key was in another queue, so it might have held this lock too."""
    began_at: float | None = None
    """When the watch saw the hold begin; None if it did not."""
    began_after: float = -math.inf
    """A time at which the hold had not begun yet. Used only together with `began_at`."""


def hold_age_bounds(times: HoldTimes, prior_runs: PriorRuns) -> tuple[float, float | None]:
    """
    Return bounds on a hold's age, from this run, earlier runs and known revision times.

    A key's create revision falls between two runs that recorded the cluster's revision, so even a
    key that no run has scanned before has an age. But a key that can wait may be older than its
    hold.

    Returns:
        The minimum and the maximum in seconds. The maximum is None if there is no upper bound.
    """
    sightings = prior_runs.holds.get(times.hold)
    # Collect times at which the hold had certainly begun, and times at which it had not.
    held_at = [times.first_answered_at] if times.held_throughout else [times.last_asked_at]
    not_held_at = [] if times.held_throughout or times.was_elsewhere else [times.first_asked_at]
    if sightings and sightings.held_first_answered_at is not None and times.held_throughout:
        held_at.append(sightings.held_first_answered_at)
    if sightings and times.can_wait:
        if sightings.held_first_answered_at is None:
            # Earlier runs saw the key only as a waiter.
            not_held_at.append(sightings.last_asked_at)
        elif math.isfinite(sightings.waited_until_at):
            # Earlier runs saw the key waiting, and later holding the lock.
            not_held_at.append(sightings.waited_until_at)
    # In a recipe without waiter keys, the key has held the lock for as long as it has existed.
    if times.held_throughout and not times.can_wait:
        held_at += _find_existence_times(times.hold, prior_runs)
    before_creation, _ = prior_runs.revision_times_around(times.hold.create_revision)
    not_held_at += [timed.asked_at for timed in before_creation]
    # The watch saw the hold begin, between `began_after` and `began_at`.
    if times.began_at is not None:
        held_at.append(times.began_at)
        not_held_at.append(times.began_after)
    at_least_s = max(0.0, times.last_asked_at - min(held_at))
    if not not_held_at:
        return at_least_s, None
    return at_least_s, max(at_least_s, times.last_answered_at - max(not_held_at))


def is_dated_by_ttl(lock: Lock, recipes: RecipeRegistry) -> bool:
    """Return whether a hold began right after its lease was granted, unlike that of a session."""
    if lock.has_queue or lock.holder is None:
        return False
    return recipes.by_name(lock.layout).has_new_lease(lock.holder)


def infer_held_since(refreshed: Interval) -> float:
    """
    Return a time by which such a hold had begun, given when its TTL was last full.

    A lease of 1h that has 44m left was granted 16m ago, or earlier if a keepalive or a new etcd
    leader has reset it.
    """
    return refreshed.latest + MAX_GRANT_GAP_S


def add_age_from_ttl(age: HoldAge, by_ttl_s: float) -> HoldAge:
    """Return an age whose lower bound is at least the age that the TTL shows."""
    # The hold was seen to begin later, so this client keeps its lease for longer than the others.
    if age.at_most_s is not None and by_ttl_s > age.at_most_s:
        return age
    from_ttl_s = max(0.0, by_ttl_s - age.at_least_s)
    return replace(age, at_least_s=age.at_least_s + from_ttl_s, from_ttl_s=from_ttl_s)


def min_key_age_s(times: HoldTimes, prior_runs: PriorRuns) -> float:
    """Return a lower bound on how long the key has existed, whether waiting or holding."""
    existed_at = [times.first_answered_at, *_find_existence_times(times.hold, prior_runs)]
    return max(0.0, times.last_asked_at - min(existed_at))


def find_aging_since(lock: Lock, prior_runs: PriorRuns, default: float) -> float:
    """Return the earlier sighting from which a lock's age counts, or `default` without one."""
    # A later key of a possible queue is stored as a waiter, and goes by its own age.
    is_later = lock.seniority is Seniority.LATER
    sightings = prior_runs.holds.get(lock.keys[0].hold) if is_later else None
    return sightings.first_answered_at if sightings else prior_runs.held_since(lock.holder, default)


def was_seen_waiting(hold: Hold, prior_runs: PriorRuns) -> bool:
    """Return whether an earlier run saw the key waiting, which makes it older than its hold."""
    sightings = prior_runs.holds.get(hold)
    if sightings is None:
        return False
    held_at = sightings.held_first_answered_at
    # No run saw it as the holder, or one saw the key before any saw it hold the lock.
    return held_at is None or held_at > sightings.first_answered_at


def _find_existence_times(hold: Hold, prior_runs: PriorRuns) -> list[float]:
    """Return times at which earlier runs prove that the key already existed."""
    sightings = prior_runs.holds.get(hold)
    _, since_creation = prior_runs.revision_times_around(hold.create_revision)
    existed_at = [timed.answered_at for timed in since_creation]
    return existed_at + ([sightings.first_answered_at] if sightings else [])


class WriteRate(Struct, frozen=True, kw_only=True):
    """How fast the cluster was written to during a run."""

    end_revision: int = 0
    """The cluster's revision at the end of the run."""
    revision_count: int = 0
    """The number of revisions that the run saw written within `over_s`."""
    over_s: float = 0.0

    def age_s(self, create_revision: int) -> float | None:
        """Estimate a key's age, assuming a constant write rate; None after too few writes."""
        if self.revision_count < MIN_REVISIONS or self.over_s <= 0:
            return None
        return max(0, self.end_revision - create_revision) * self.over_s / self.revision_count
