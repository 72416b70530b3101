"""Bound the age of a hold. etcd stores no times, so the bounds come from what runs observed."""

import math
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.inference.deadlines import Interval
from lockdoctor.core.locks.locks import Hold, Lock, Seniority
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.core.model.prior_runs import PriorRuns

MIN_REVISIONS = 10
"""The write rate is used to estimate ages only if the run saw at least this many revisions."""

MAX_GRANT_GAP_S = 3.0
"""If a client grants a lease for each hold, it is assumed to write its key within this time."""


class HoldAge(Struct, frozen=True, kw_only=True):
    """What is known about a hold's age: proven bounds, an estimate, and the client's timestamp."""

    at_least_s: float
    """A proven lower bound, from seeing the hold at two times or from its lease's TTL."""
    from_ttl_s: float | None = None
    """The part of `at_least_s` that comes only from the TTL; None if the TTL shows no age."""
    at_most_s: float | None = None
    """A proven upper bound, from a time at which the hold had not begun; None if there is none."""
    estimated_s: float | None = None
    """An estimate from this run's write rate, for machine output. Bursts of writes distort it."""
    claimed_s: float | None = None
    """The time since the timestamp that the client wrote into the lock, by the client's clock."""

    @property
    def observed_s(self) -> float:
        """The lower bound, ignoring the TTL. Scripts may free a lock based only on this age."""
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
    """Whether the key was the holder at both reads. If not, it became the holder between them."""
    can_wait: bool
    """Whether the key may have waited in a queue first, and so be older than the hold."""
    was_elsewhere: bool = False
    """Whether the first read grouped the key under another lock. It may have been a holder then."""
    began_at: float | None = None
    """When the watch saw the hold begin; None if it did not."""
    began_after: float = -math.inf
    """A time at which the hold had not begun yet. Used only together with `began_at`."""


def hold_age_bounds(times: HoldTimes, prior_runs: PriorRuns) -> tuple[float, float | None]:
    """
    Return bounds on a hold's age, from this run, earlier runs and known revision times.

    Earlier runs recorded when the cluster was at certain revisions. A key's create revision falls
    between two of those, which bounds the age even of a key that no run has scanned before. If the
    key may have waited in a queue, its creation gives only an upper bound, because the hold may
    have begun later.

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
        not_held_at += filter(math.isfinite, [times.began_after])
    at_least_s = max(0.0, times.last_asked_at - min(held_at))
    if not not_held_at:
        return at_least_s, None
    return at_least_s, max(at_least_s, times.last_answered_at - max(not_held_at))


def ttl_shows_age(lock: Lock, recipes: RecipeRegistry) -> bool:
    """
    Return whether a lease's TTL shows the age of a lock's hold.

    It does if the client grants a new lease just before each hold. A session's lease, by contrast,
    can be much older than the hold.
    """
    if lock.has_queue or lock.holder is None:
        return False
    return recipes.by_name(lock.layout).has_new_lease(lock.holder)


def infer_held_since(refreshed: Interval) -> float:
    """
    Return the latest time at which a hold may have begun, given when its TTL was last full.

    This is valid only for a client that grants a new lease just before each hold.

    A lease of 1h that has 44m left was granted 16m ago, or earlier if a keepalive or a new etcd
    leader has reset it.
    """
    return refreshed.latest + MAX_GRANT_GAP_S


def add_age_from_ttl(age: HoldAge, by_ttl_s: float) -> HoldAge:
    """Return the age with its lower bound raised to `by_ttl_s`, the age that the TTL shows."""
    # The hold is known to be younger than the TTL suggests. So this client did not grant its lease
    # just before the hold, and the TTL says nothing about the age.
    if age.at_most_s is not None and by_ttl_s > age.at_most_s:
        return age
    from_ttl_s = max(0.0, by_ttl_s - age.at_least_s)
    return replace(age, at_least_s=age.at_least_s + from_ttl_s, from_ttl_s=from_ttl_s)


def min_key_age_s(times: HoldTimes, prior_runs: PriorRuns) -> float:
    """Return a lower bound on how long the key has existed, whether waiting or holding."""
    existed_at = [times.first_answered_at, *_find_existence_times(times.hold, prior_runs)]
    return max(0.0, times.last_asked_at - min(existed_at))


def find_aging_since(lock: Lock, prior_runs: PriorRuns, default: float) -> float:
    """Return when an earlier run first saw a lock's current hold, or `default` if none did."""
    # If hand-made keys may form a queue, all but the oldest are stored as waiters. They have no
    # time as a holder, so their age counts from when the key was first seen.
    is_later = lock.seniority is Seniority.LATER
    sightings = prior_runs.holds.get(lock.keys[0].hold) if is_later else None
    return sightings.first_answered_at if sightings else prior_runs.held_since(lock.holder, default)


def was_seen_waiting(hold: Hold, prior_runs: PriorRuns) -> bool:
    """Return whether an earlier run saw the key waiting. If so, the key is older than its hold."""
    sightings = prior_runs.holds.get(hold)
    if sightings is None:
        return False
    held_at = sightings.held_first_answered_at
    # Either no run saw the key as the holder, or it was first seen before it became the holder.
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
