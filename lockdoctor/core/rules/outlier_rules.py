"""
Rules that compare a hold with the lock's history, and with the default warning times.

From etcd alone, a leak, a long job and a leader look the same at first. What is normal for a lock
can be learned only from holds that were released without ever being reported. Even those may have
been leaks, because a restart that ends a leak looks just like the end of a job. So the history
suppresses a warning only for a hold without waiters.

The thresholds come from the simulation that docs/concepts/accuracy.md describes.
"""

import math
from collections.abc import Iterable, Iterator
from itertools import pairwise

from msgspec import Struct

from lockdoctor.core.evidence.holds import FarBeyondPast, KeptOut, MovesByExpiry, ReleasedAfter
from lockdoctor.core.evidence.queue import Ending, SimilarReleased
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import WatchedEnd
from lockdoctor.core.inference.sample_schedule import is_overdue
from lockdoctor.core.locks.durations import DAY_S, HOUR_S, MINUTE_S
from lockdoctor.core.locks.locks import Lock
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.core.model.hold_lengths import MAX_BOUNDS_GAP_S, USUAL_MAX_FACTOR, HoldRecord
from lockdoctor.core.model.prior_runs import PriorRuns
from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.rules.lock_context import SIMILAR_FACTOR, LockContext
from lockdoctor.core.rules.renewal_evidence import SLOW_EXPIRY_S
from lockdoctor.core.rules.warning_age import compute_suspect_warning_age_s, subtract_slack

BLOCKING_WARNS_AFTER_S = 10 * MINUTE_S
"""How long one hold may block others before it is reported, unless `max_wait` is set."""

MIN_HISTORY_S = 3 * DAY_S
"""The minimum history needed to call a hold an outlier. Less may miss rare long jobs."""

FIRST_SAMPLE_DELAY_S = 1.0
"""A new holder's lease is sampled within this time, which is too soon for a keepalive."""

MIN_DEAD_HOLDERS = 2
"""How many holders in a row must expire to count as a pattern. A single one may be a crash."""


class OutlierThreshold(Struct, frozen=True, kw_only=True):
    """How much longer than a lock's released holds a hold must last to be an outlier."""

    min_samples: int
    min_distinct_hours: int
    min_age_s: float
    times_longest: int

    def age_s(self, record: HoldRecord) -> float:
        """Return the age at which a hold of this lock becomes an outlier."""
        return max(self.min_age_s, self.times_longest * record.longest_s)

    def is_exceeded(self, record: HoldRecord, held_s: float) -> bool:
        """Return whether a hold is an outlier. False if the record has too few holds to compare."""
        return (
            record.released >= self.min_samples
            and record.hours >= self.min_distinct_hours
            and held_s >= self.age_s(record)
        )


LEAK_BY_HISTORY = OutlierThreshold(
    min_samples=20, min_distinct_hours=5, min_age_s=12 * HOUR_S, times_longest=30
)
"""The threshold at which the lock's history alone makes a leak likely."""
LEAK_WITH_PROFILE = OutlierThreshold(
    min_samples=5, min_distinct_hours=3, min_age_s=6 * HOUR_S, times_longest=10
)
"""The lower threshold that applies if a profile shows that the session's creator has exited."""


def compute_usual_max_s(lock: Lock, age: HoldAge | None, prior_runs: PriorRuns) -> float:
    """Return the age up to which a hold without waiters is usual for its family, or 0."""
    record, holder = prior_runs.records.get(lock.id), lock.holder
    if record is None or holder is None or age is None or age.at_most_s is None:
        return 0.0
    # Other locks of the family can raise the usual length while this hold lasts. If this hold was
    # already reported, ignore the usual length, so that the warning is not withdrawn.
    if holder.hold in prior_runs.reported:
        return 0.0
    return record.usual_max_s if age.at_most_s - age.at_least_s <= MAX_BOUNDS_GAP_S else 0.0


def _compute_max_blocking_s(thresholds: Thresholds, *, with_slack: bool) -> float:
    """
    Return how long one hold may block others before it is reported.

    If a hold limit is set but `max_wait` is not, this is infinite. Clients are then expected to
    wait for as long as the hold is within its limit.
    """
    if thresholds.max_wait_s is not None:
        return thresholds.max_wait_s
    if thresholds.configured_limit_s is not None:
        return math.inf
    return subtract_slack(BLOCKING_WARNS_AFTER_S) if with_slack else BLOCKING_WARNS_AFTER_S


def _is_long_blocking(thresholds: Thresholds, blocking_s: float, *, with_slack: bool) -> bool:
    max_blocking_s = _compute_max_blocking_s(thresholds, with_slack=with_slack)
    return blocking_s > 0 and blocking_s >= max_blocking_s


def compute_warning_age_s(context: LockContext) -> float:
    """Return the age at which this hold will warn, as shown in reports; infinity if never."""
    thresholds = context.thresholds
    age_s = compute_suspect_warning_age_s(thresholds, context.usual_max_s, with_slack=False)
    if thresholds.configured_limit_s is None and context.hold.age:
        # The warning counts only the time for which runs have seen the hold, so add the part of the
        # age that is known only from the TTL.
        age_s += context.hold.age.from_ttl_s or 0.0
    if not context.has_blocked:
        return age_s
    blocking_began_at_age_s = context.held_at_least_s - context.queue.blocking_for_s
    max_blocking_s = _compute_max_blocking_s(thresholds, with_slack=False)
    return min(age_s, blocking_began_at_age_s + max_blocking_s)


def outlasts_age(context: LockContext, age_s: float) -> bool:
    """Return whether a hold will reach `age_s` with over SLOW_EXPIRY_S left before it expires."""
    expiry = context.slow_expiry
    return expiry is None or age_s - context.held_at_least_s < expiry.remaining_s - SLOW_EXPIRY_S


def select_reporting_policy(policy: Policy, held_s: float, usual_max_s: float) -> Policy:
    """
    Return the policy that decides whether a hold is stored as reported.

    Suppose that a user tries `scan --max-hold 30s` while a job of usual length is running. Storing
    that hold as reported would make `check` warn about a normal job. So for a hold of usual length,
    the flags are ignored.

    For any other hold, the flags do count. The user saw it as leaked, and may end it with a
    restart, so it must not be recorded as healthy.
    """
    return policy.for_check if held_s < usual_max_s else policy


def has_reached_warning(context: LockContext, verdicts: Iterable[Verdict], policy: Policy) -> bool:
    """Return whether `check` would warn about the current hold, given this run's verdicts."""
    held_s, usual_max_s = context.held_at_least_s, context.history.usual_max_s
    reporting = select_reporting_policy(policy, held_s, usual_max_s)
    if reporting is not policy and not is_past_warning_age(
        reporting.thresholds_for(context.lock.name),
        kept_alive_s=held_s,
        blocking_s=context.queue.blocking_for_s,
        usual_max_s=context.usual_max_s,
    ):
        return False
    is_long = _is_long_blocking(context.thresholds, context.queue.blocking_for_s, with_slack=True)
    return any(
        verdict.kind is VerdictKind.LEAKED_LOCK
        or isinstance(verdict.reason, FarBeyondPast)
        or (verdict.kind is VerdictKind.BLOCKED_QUEUE and is_long)
        or (verdict.kind is VerdictKind.SUSPECTED_LEAK and (is_long or is_old_suspect(context)))
        for verdict in verdicts
    )


def is_past_warning_age(
    thresholds: Thresholds, *, kept_alive_s: float, blocking_s: float, usual_max_s: float
) -> bool:
    """
    Return whether `check` would have warned about a lock's hold by the time it was this old.

    Args:
        kept_alive_s: A lower bound on the hold's length; 0 if no keepalive is proven.
        blocking_s: The time since the hold first blocked a waiter; 0 if it never did.
    """
    if _is_long_blocking(thresholds, blocking_s, with_slack=True):
        return True
    age_s = compute_suspect_warning_age_s(thresholds, 0.0 if blocking_s else usual_max_s)
    return kept_alive_s > 0 and kept_alive_s >= age_s


def is_old_suspect(context: LockContext) -> bool:
    """Return whether a hold is old enough for `check` to warn even if it blocks nobody."""
    age_s = compute_suspect_warning_age_s(context.thresholds, context.usual_max_s)
    return context.hold.age is not None and context.hold.age.observed_s >= age_s


def match_released_holds(context: LockContext) -> ReleasedAfter | None:
    """
    Return the evidence that the lock has been released after a hold of similar length.

    This requires an upper bound on the age. A lower bound such as "held 41s+" is not enough,
    because a week-old leak that no earlier run has seen shows the same.
    """
    age, usual_max_s = context.hold.age, context.usual_max_s
    is_usual = age is not None and age.at_most_s is not None and age.at_most_s < usual_max_s
    return ReleasedAfter(usual_max_s / USUAL_MAX_FACTOR) if is_usual else None


def match_family_holds(context: LockContext) -> SimilarReleased | None:
    """
    Return the evidence that a new hold is no longer than usual for the lock's family.

    A service that acquires one lock per order never releases the same lock twice, so only the other
    locks can show what is usual.
    """
    similar = context.queue.similar
    if similar is None:
        return None
    # Even if those holds were very short, allow the time until a new holder is first sampled.
    young_s = max(FIRST_SAMPLE_DELAY_S, SIMILAR_FACTOR * similar.longest_s)
    return similar if context.is_younger_than(young_s) else None


def detect_history_outlier(context: LockContext) -> FarBeyondPast | None:
    """
    Return the evidence that the hold is likely a leak: it is far longer than any on record.

    Less history is needed if a profile shows that the goroutine that created the holder's session
    has exited.
    """
    record, held_s = context.history.record, context.held_at_least_s
    if record is None:
        return None
    # The history must reach back far enough to include rare long jobs.
    by_history = context.history.span_s >= MIN_HISTORY_S and LEAK_BY_HISTORY.is_exceeded(
        record, held_s
    )
    by_profile = context.hold.creator_ended is not None and LEAK_WITH_PROFILE.is_exceeded(
        record, held_s
    )
    if not (by_history or by_profile):
        return None
    # A hold that began before the first run may have lasted any time, so claim nothing about it.
    untimed = sum(past.at_most_s is None for past in record.holds if past.ending is Ending.RELEASED)
    return FarBeyondPast(released=record.released - untimed, longest_s=record.longest_s)


def list_verdict_change_ages_s(
    thresholds: Thresholds, record: HoldRecord | None, usual_max_s: float
) -> Iterator[float]:
    """Yield the hold ages at which these rules can change the verdict on an uncontended lock."""
    # The age at which `check` starts to warn about a suspected leak.
    yield compute_suspect_warning_age_s(thresholds, usual_max_s)
    if record is not None:
        # The age at which the hold stops being usual, then those at which a leak becomes likely.
        yield usual_max_s
        yield LEAK_BY_HISTORY.age_s(record)
        yield LEAK_WITH_PROFILE.age_s(record)


def detect_long_blocking(context: LockContext) -> KeptOut | None:
    """Return the evidence that one hold has blocked others for too long, whatever the cause."""
    thresholds, blocking_s = context.thresholds, context.queue.blocking_for_s
    # Only `check` and `serve` use the slack, so that `revoke --verdict blocked-queue` never selects
    # a lock early.
    is_long = _is_long_blocking(thresholds, blocking_s, with_slack=thresholds.is_alerting)
    return KeptOut(blocking_s) if is_long else None


def detect_expiry_driven_queue(context: LockContext) -> MovesByExpiry | None:
    """
    Return the evidence that the queue advances only because leases expire.

    This happens when waiters give up but leave their keys on leases that nobody keeps alive. A
    restarted leader also leaves a lease to expire, but that lease had keepalives earlier, so it
    does not count.
    """
    # After a leaking service is restarted, its waiters expire one by one. That is part of the
    # recovery, not a new problem.
    if not context.lock.waiters or context.is_recovering:
        return None
    ends = sorted(context.queue.ended, key=lambda end: end.seen_at)
    # A "dead" holder is one that expired without ever sending a keepalive. Each hold began when the
    # previous one ended. The first hold has no known start, so it goes in neither list.
    dead: list[WatchedEnd] = []
    others: list[WatchedEnd] = []
    for previous, end in pairwise(ends):
        if _was_dead_holder(previous, end):
            dead.append(end)
        else:
            others.append(end)
    if len(dead) < MIN_DEAD_HOLDERS:
        # With long TTLs, a scan sees only one or two holders expire. That is enough if the current
        # holder is about to expire in the same way.
        dead = [end for end in ends if end.how.ending is Ending.EXPIRED]
        if not (dead and _is_next_to_expire(context)):
            return None
        others = ends
    # A single live holder shows that the queue also advances normally.
    if any(end.is_released or (end.trace and end.trace.renewals) for end in others):
        return None
    return MovesByExpiry(holds=len(dead), watched_s=context.queue.activity.watched_s)


def _is_next_to_expire(context: LockContext) -> bool:
    """Return whether a scan found the holder overdue, and no key of its queue kept alive."""
    trace = context.lease.trace
    # `check` and `serve` do not use this shortcut, because a queue briefly looks the same after any
    # restart.
    if trace is None or context.thresholds.is_alerting or context.queue.has_live_waiter:
        return False
    return not trace.renewals and is_overdue(trace)


def _was_dead_holder(previous: WatchedEnd, end: WatchedEnd) -> bool:
    """Return whether the hold `end`, which followed `previous`, provably expired unrenewed."""
    trace = end.trace
    if trace is None or trace.renewals or end.how.ending is not Ending.EXPIRED:
        return False
    # If sampling began later, it could have missed a keepalive.
    return trace.samples[0].answered_at <= previous.seen_at + FIRST_SAMPLE_DELAY_S
