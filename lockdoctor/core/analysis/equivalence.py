"""
Group locks that differ only in their names, so that only one per group needs to be analyzed.

In a large cluster, nearly every lock has a single key on its own lease, and does not change during
a run. Such locks are grouped by everything that the rules read about them, except the name.

Two tests guard this. tests/unit/core/rules/stories/test_rule_inputs.py fails if a rule reads an
input that the grouping ignores. tests/unit/core/analysis/test_equivalence.py compares the result
with that of analyzing every lock.

`make bench` measures the gain.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence

from lockdoctor.core.analysis.context_builder import LockContextBuilder, count_needed_renewals
from lockdoctor.core.inference.deadlines import is_expired_unrevoked
from lockdoctor.core.inference.holds import ttl_shows_age
from lockdoctor.core.inference.sample_schedule import is_overdue, needed_window_s
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import NO_LEASE, LeaseSample, Sample
from lockdoctor.core.locks.locks import Hold, Kind, Lock, LockId, LockKey, Renewal
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, PriorRuns
from lockdoctor.core.rules.lease_rules import find_late_renewal
from lockdoctor.core.rules.renewal_evidence import (
    SLOW_EXPIRY_S,
    describe_renewals,
    explain_unproven_renewals,
)

MIN_LATENCY_S, MAX_LATENCY_S = 2e-5, 0.099
"""A sample's latency in this range is lost in rounding, so it does not affect any evidence."""


def group_equivalent_locks(
    locks: Iterable[Lock], contexts: LockContextBuilder
) -> Iterator[list[Lock]]:
    """Partition the locks into groups that will get the same verdicts, keeping their order."""
    # Group by hold, then split by lease. In both steps, the key None collects the locks that must
    # be analyzed individually.
    by_hold = _group_by_hold(locks, contexts)
    yield from ([lock] for lock in by_hold.pop(None, ()))
    for candidates in by_hold.values():
        by_lease = _group_by_lease(candidates, contexts)
        yield from ([lock] for lock in by_lease.pop(None, ()))
        yield from by_lease.values()


def _group_by_hold(
    locks: Iterable[Lock], contexts: LockContextBuilder
) -> dict[Hashable, list[Lock]]:
    """
    Group locks by everything that the rules read about them, except their names and leases.

    The locks that must be analyzed individually are returned under the key None.
    """
    policy, prior_runs = contexts.data.policy, contexts.data.prior_runs
    needs_own_analysis = _SpecialCases(contexts).needs_own_analysis
    revisions = [revision_time.revision for revision_time in prior_runs.revision_times]
    released = {
        family_of(LockId(*queue)).name
        for queue, activity in contexts.activity.active.items()
        if activity.releases
    }
    groups: dict[Hashable, list[Lock]] = defaultdict(list)
    for lock in locks:
        key, short_holds = lock.holder, contexts.short_holds.find(lock)
        # Short holds can turn a key of unknown kind into a lock. A report does not copy that change
        # to its equivalent locks, so analyze such a key individually.
        if (
            key is None
            or needs_own_analysis(lock, key)
            or (short_holds and lock.kind is Kind.UNKNOWN)
        ):
            groups[None].append(lock)
            continue
        family = family_of(lock.id) if released else None
        equivalence = (
            lock.layout,
            lock.recipe,
            # These objects are shared, so identity is enough, and hashing them is slow.
            id(lock.kind),
            id(lock.basis),
            id(lock.seniority),
            id(policy.settings_for(lock.name)),
            lock.queue_is_whole,
            short_holds,
            # A key that may have waited in a queue can be older than its hold.
            contexts.hold_ages.can_have_waited(key, lock),
            # Keys created between the same two stored revisions get the same age bounds.
            bisect_left(revisions, key.create_revision),
            # What earlier runs know about the lock; a constant if there were none.
            prior_runs is NO_PRIOR_RUNS or _make_history_key(lock.id, key.hold, prior_runs),
            # A release in the lock's family shows that the lock is not used as a leader election.
            family if family and family.name in released else None,
        )
        groups[equivalence].append(lock)
    return groups


class _SpecialCases:
    """Finds the locks that must be analyzed individually, because the run knows more about them."""

    def __init__(self, contexts: LockContextBuilder) -> None:
        """Collect the leases and the lock names that rule out sharing an analysis."""
        data, prior_runs = contexts.data, contexts.data.prior_runs
        contended = (lock for _, last in data.locks.values() for lock in last if lock.waiters)
        # The leases that are in a queue with waiters, gave up waiting, or could not be sampled.
        # Also those for which the goroutine that created the session is known.
        self._leases = {key.lease_id for lock in contended for key in lock.keys}
        self._leases.update(contexts.abandoned_queues, data.unread, data.creators)
        # Locks with watch events, with previous holds in old revisions, or once force-released.
        self._names = {
            name
            for name, _ in (
                *contexts.activity.active,
                *data.previous_holds,
                *prior_runs.force_released_at,
            )
        }
        # Also locks that were lost recently, and those whose waiters gave up before the run.
        followed = (*prior_runs.losses, *prior_runs.pending)
        self._names.update(finding.lock.name for finding in followed if finding.lock)
        with_waits = (*data.earlier_waiters, *prior_runs.queued_since, *data.awaited_readers)
        self._names.update(hold.key.rpartition(b"/")[0] for hold in with_waits)
        # A session that queued for one of those locks may hold another lock while it waits. That
        # other lock needs its own analysis too.
        self._leases.update(key.lease_id for keys in data.earlier_waiters.values() for key in keys)
        self._leases.update(*prior_runs.queued_since.values())
        self._leases.update(*(queue.sessions for queue in data.outside_queues))
        # So does a lock whose holder waited in an earlier run, since it may be in its grace period.
        with_past = {hold for hold, facts in data.recent_facts.items() if facts.gave_up}
        with_past.update(prior_runs.blocked_holds, data.waiting_holds)
        with_past.update(prior_runs.shared)  # or its neighbors would count as shared too
        keys = (key for prefix in data.prefixes for key in prefix.latest.keys if with_past)
        self._leases.update(key.lease_id for key in keys if key.hold in with_past)
        self._holds, self._recipes = contexts.hold_ages, data.policy.recipes

    def needs_own_analysis(self, lock: Lock, holder: LockKey) -> bool:
        """Return whether a rule could treat this lock differently from an equivalent one."""
        if holder.lease_id in self._leases or lock.name in self._names:
            return True  # the run knows something specific about it, such as waiters or events
        if holder.version > 1 or self._holds.find_holder_at_start(lock) != holder:
            return True  # the key was rewritten, or became the holder during the run
        if lock.sharers or lock.renewal is not Renewal.USUAL:
            return True  # several holders, or clients that renew hours apart or never
        if ttl_shows_age(lock, self._recipes):
            return True  # its age depends on its own lease
        # Some recipes store a timestamp in the key, which gives each lock its own claimed age.
        return self._recipes.definition_of(lock.recipe).written_at(holder) is not None


def _make_history_key(lock: LockId, hold: Hold, prior_runs: PriorRuns) -> Hashable:
    """Return what earlier runs know about a lock and its hold, as part of a grouping key."""
    record = prior_runs.records.get(lock)
    return (
        prior_runs.holds.get(hold),
        prior_runs.blocking_since.get(hold),
        hold in prior_runs.reported,
        id(record),
        # If the family's record contains holds of this very lock, the count of recurrences depends
        # on the lock's name, so include the lock.
        record and lock in record.locks and lock,
    )


def _group_by_lease(locks: list[Lock], contexts: LockContextBuilder) -> dict[Hashable, list[Lock]]:
    """
    Divide a group of equivalent locks into subgroups whose lease samples prove the same facts.

    The locks that must be analyzed individually are returned under the key None.
    """
    # These locks have the same age bounds and limits, so compute those from the first lock.
    data, age = contexts.data, contexts.hold_ages.compute_age(locks[0])
    held_since = contexts.prefix.latest.asked_at - (age.at_least_s if age else 0.0)
    thresholds = data.policy.thresholds_for(locks[0].name)
    renewal_count = count_needed_renewals(locks[0], thresholds)
    limit_s = thresholds.configured_limit_s
    is_over_limit = age is not None and limit_s is not None and age.at_least_s >= limit_s
    may_be_stuck = locks[0].kind is Kind.LOCK and (
        is_over_limit or contexts.short_holds.find(locks[0])
    )
    groups: dict[Hashable, list[Lock]] = defaultdict(list)
    by_sample: dict[Hashable, list[Lock]] = {}  # shortcuts to the same lists as in `groups`
    for lock in locks:
        lease_id = lock.holder.lease_id if lock.holder else NO_LEASE
        sample_key = _make_single_sample_key(data.samples.get(lease_id, ()))
        # Leases with an equivalent single sample share a group, so only one trace is built.
        if sample_key is None or sample_key not in by_sample:
            trace = data.traces.get(lease_id)
            trace_key = _make_trace_key(trace, held_since, renewal_count)
            # The verdict on a stuck hold without keepalives includes the time at which its lease
            # expires. That differs for each lock, so these cannot be grouped.
            is_unrenewed = may_be_stuck and trace and not trace.renewals
            if trace and is_unrenewed and (trace.granted_ttl_s or 0) > SLOW_EXPIRY_S:
                trace_key = None
            by_sample[sample_key] = groups[trace_key]
        by_sample[sample_key].append(lock)
    return groups


def _make_single_sample_key(samples: Sequence[Sample]) -> Hashable:
    """Return a grouping key for a lease that was sampled exactly once; otherwise None."""
    sample = samples[0] if len(samples) == 1 else None
    # Within this range the latency is rounded away in the evidence, so the key can omit it.
    if (
        isinstance(sample, LeaseSample)
        and MIN_LATENCY_S < sample.answered_at - sample.asked_at < MAX_LATENCY_S
    ):
        key_count = len(sample.attached_keys or ())
        return sample.granted_ttl_s, sample.remaining_ttl_s, sample.raft_term, key_count
    return None


def _make_trace_key(trace: RenewalTrace | None, held_since: float, renewal_count: int) -> Hashable:
    """
    Return a grouping key for the evidence on a lease; None if it needs its own analysis.

    A lease needs its own analysis if any of these is true:

    - It is gone, or has several keys.
    - A keepalive was late, or is overdue.
    - It has an unconfirmed TTL increase, and either the raft term changed or no keepalive is
      proven. A new etcd leader may have caused that increase.

    Other unconfirmed increases are normal, because a check does not wait to confirm the increases
    that it sampled in its last second.

    Args:
        held_since: The time by which the hold had begun. Rules count the keepalives since then.
        renewal_count: How many proven keepalives the rules need to classify the lock.
    """
    last = trace.samples[-1] if trace and trace.samples else None
    if trace is None or not isinstance(last, LeaseSample) or len(trace.attached_keys) > 1:
        return None
    if (
        (trace.unconfirmed and (trace.term_changed or not trace.renewals))
        or is_expired_unrevoked(last)
        or is_overdue(trace)
        or find_late_renewal(trace)
    ):
        return None
    renewals = trace.renewals and (describe_renewals(trace), trace.renewals_since(held_since))
    # The explanation that this lease would get if its verdict were undetermined.
    unproven = explain_unproven_renewals(trace, needed_window_s(last, renewal_count))
    return last.granted_ttl_s, last.raft_term, renewals, trace.unconfirmed, unproven
