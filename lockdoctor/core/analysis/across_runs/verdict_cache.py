"""
Decide which verdicts can be cached, so that later checks can skip those locks.

A verdict can be cached if all of these are true:

- It is not a finding.
- The lock has one key.
- Only the hold's age can change the verdict. This is true once a keepalive has been seen, because a
  check does not analyze the timing of keepalives.

A later check needs no sample to know that the lease still exists. It is enough to see the key,
because etcd deletes a lease and its keys together.

A finding is never reported from the cache: the lease is sampled again before the verdict can
change. tests/unit/core/rules/stories/test_rule_inputs.py fails if a rule reads an input that this
module does not account for.

The cache avoids 49 of every 50 TimeToLive requests. `make bench` compares a first check with the
next.
"""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from random import Random

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.inference.deadlines import CONFIRM_AFTER_S, infer_deadline
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.sample_schedule import next_sample_at
from lockdoctor.core.locks.grouping import group_into_locks, queue_of_key
from lockdoctor.core.locks.leases import LeaseId, LeaseSample
from lockdoctor.core.locks.locks import KeySnapshot, Kind, Lock, LockKey, Recipe
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.core.model.cached_verdicts import CachedLock, CachedVerdict, StoredCache
from lockdoctor.core.model.verdict import Severity, UndeterminedReason, VerdictKind
from lockdoctor.core.report.findings import CachedLocks, LockReport, expand_locks
from lockdoctor.core.rules.lock_rules import HELD_BY_DESIGN
from lockdoctor.core.rules.outlier_rules import list_verdict_change_ages_s
from lockdoctor.core.rules.warning_age import compute_suspect_warning_age_s

REFRESH_RUNS = 50
"""Each cached lock is analyzed again once in this many checks, staggered by lease ID."""

_HASH_MULTIPLIER = 0x9E3779B97F4A7C15
"""
The multiplier for hashing lease IDs.

The IDs themselves are not evenly spread, because etcd skips some at regular intervals.
"""

SPOT_CHECK_COUNT = 20
"""
How many cached leases each check samples anyway. If etcd fails to revoke expired leases, a crashed
client's keys remain, and only a sample reveals that.
"""

MIN_KEEPALIVE_WAIT_S = 600.0
"""
A lock without a proven keepalive is cached only if no keepalive is expected for this long.

Jobs that take hours use leases with long TTLs, and sampling those in every check would be wasteful.
"""

CACHEABLE_RECIPES = frozenset({Recipe.GO_MUTEX, Recipe.GO_ELECTION})
"""The recipes whose waiters have keys, and whose lock name is the directory of those keys."""

_AGE_DEPENDENT_REASONS = frozenset(
    {
        UndeterminedReason.NOT_OLD,
        UndeterminedReason.LIMIT_NOT_PASSED,
        UndeterminedReason.NO_RENEWAL_SEEN,
    }
)
"""The reasons for an undetermined verdict that only the passage of time can change."""


def select_cacheable_locks(
    data: ScanData, reports: Iterable[LockReport]
) -> dict[bytes, CachedLock]:
    """
    Return the analyzed locks whose verdicts can be cached, by their holder's key.

    A lock qualifies only if it has a single key, and no other scanned key shares that key's lease.
    """
    keys_per_lease = Counter(key.lease_id for prefix in data.prefixes for key in prefix.latest.keys)
    prefixes = {prefix.prefix: prefix for prefix in data.prefixes}
    cacheable: dict[bytes, CachedLock] = {}
    for report in reports:
        if not _has_one_key(report.lock):
            continue
        entry = _build_group_entry(report, data, prefixes[report.prefix])
        if entry is not None:
            keys = (lock.holder for lock in expand_locks([report]) if lock.holder)
            cacheable |= {
                key.key: (key, entry) for key in keys if keys_per_lease[key.lease_id] == 1
            }
    return cacheable


def _build_group_entry(
    report: LockReport, data: ScanData, prefix: PrefixData
) -> CachedVerdict | None:
    """
    Build one cache entry for all the locks of a report; None if they cannot be cached.

    The entry must be safe for each of them, so it takes `valid_until` from the lock whose lease
    expires first, and `expires_by` from the one whose lease expires last.
    """
    limits = data.policy.thresholds_for(report.lock.name)
    if not report.equivalents:
        return _build_entry(report, limits, prefix)

    def expires_at(lock: Lock) -> float:
        last = data.samples[lock.holder.lease_id][-1] if lock.holder else None
        return last.answered_at + last.remaining_ttl_s if isinstance(last, LeaseSample) else 0.0

    locks = sorted(expand_locks([report]), key=expires_at)
    first, last = (_build_entry(report.for_lock(locks[index]), limits, prefix) for index in (0, -1))
    return first._replace(expires_by=last.expires_by) if first and last else None


def _has_one_key(lock: Lock) -> bool:
    """Return whether a lock is a fully scanned Go mutex or election with a single key."""
    is_alone = not (lock.waiters or lock.foreign_holder)
    return is_alone and lock.queue_is_whole and lock.recipe in CACHEABLE_RECIPES


def _build_entry(
    report: LockReport, limits: Thresholds, prefix: PrefixData
) -> CachedVerdict | None:
    """Build the cache entry for one lock; None if its verdict cannot be cached."""
    verdict, trace, age = report.verdict, report.holder_trace, report.age
    if len(report.verdicts) > 1 or verdict.severity > Severity.OK or age is None:
        return None
    if trace is None or trace.is_gone or trace.last is None or trace.last_refresh is None:
        return None
    # With a stall limit, the verdict also depends on the holder's progress, which must be read each
    # time.
    if limits.max_stall_s is not None or not _depends_on_age(
        verdict.kind, verdict.undetermined_reason
    ):
        return None
    # Three kinds of lock are not cached:
    # - A lock whose holder has queued for another lock. The history would not load its earlier
    #   attempts, so its grace period could begin between two retries.
    # - A blocking lock, because a cache entry cannot record waiters that gave up.
    # - A suspect that is old enough for a warning. It is OK only because a pile-up is reported in
    #   its place, and that can change at any time.
    is_old = age.at_least_s >= compute_suspect_warning_age_s(limits, report.usual_max_s)
    awaits_keepalive = verdict.kind is VerdictKind.UNDETERMINED and report.max_hold_s is not None
    if report.waits_for or report.is_blocking:
        return None
    if is_old and report.lock.kind is Kind.LOCK and not awaits_keepalive:
        return None
    # The warning for this suspect is delayed, because the lock's previous holds lasted at least as
    # long. A cache entry cannot record that delay.
    if verdict.kind is VerdictKind.SUSPECTED_LEAK and age.at_least_s < report.usual_max_s:
        return None
    held_since = prefix.latest.asked_at - age.at_least_s
    # The future times at which the verdict could change. The entry is valid until the first.
    change_times = list(_list_change_times(age, limits, report, prefix.latest))
    # If no keepalive has been proven during this hold, the first one can change the verdict too.
    # Cache the lock only if that keepalive is a long way off, as with a TTL of several hours.
    if not trace.renewals_since(held_since):
        # The lock normally has short holds, so this hold is suspect already or soon will be.
        if report.record and report.record.has_short_hold:
            return None
        renewal_shows_at = next_sample_at(trace.samples, trace.renewals + 1)
        if (
            renewal_shows_at is None
            or renewal_shows_at < trace.last.answered_at + MIN_KEEPALIVE_WAIT_S
        ):
            return None
        change_times.append(renewal_shows_at)
    return CachedVerdict(
        kind=report.lock.kind,
        verdict=verdict.kind,
        # The hold began between `not_before` and `held_since`.
        held_since=held_since,
        not_before=-math.inf
        if age.at_most_s is None
        else prefix.latest.answered_at - age.at_most_s,
        valid_until=min(change_times, default=math.inf),
        # The latest expiry without another keepalive, rounded so that locks can share an entry.
        expires_by=math.ceil(infer_deadline(trace.last).latest),
        raft_term=trace.last.raft_term,
    )


def _depends_on_age(kind: VerdictKind, undetermined_reason: UndeterminedReason | None) -> bool:
    """Return whether a verdict stays the same until the hold passes some age."""
    if kind is VerdictKind.UNDETERMINED:
        return undetermined_reason in _AGE_DEPENDENT_REASONS
    return kind in {VerdictKind.HEALTHY, VerdictKind.SUSPECTED_LEAK}


def _list_change_times(
    age: HoldAge, limits: Thresholds, report: LockReport, snapshot: KeySnapshot
) -> Iterator[float]:
    """Yield the future times at which either bound on a hold's age crosses a rule's threshold."""
    thresholds_s = [
        limits.limit_s,  # the configured maximum hold, or the default
        limits.critical_hold_s,
        # The ages at which a suspect starts to warn, or becomes longer than its previous holds.
        *list_verdict_change_ages_s(limits, report.record, report.usual_max_s),
    ]
    for limit_s in thresholds_s:
        if limit_s is not None:
            # The minimum age was measured when the snapshot was requested, the maximum when it was
            # answered.
            if limit_s > age.at_least_s:
                yield snapshot.asked_at + limit_s - age.at_least_s
            if age.at_most_s is not None and limit_s >= age.at_most_s:
                yield snapshot.answered_at + limit_s - age.at_most_s


def select_skippable_locks(
    stored: StoredCache,
    keys: Sequence[LockKey],
    listed: AbstractSet[LeaseId] | None,
    policy: Policy,
    now: float,
    searched: Iterable[LockKey] = (),
) -> list[CachedLock]:
    """
    Select the cached locks that this check can skip.

    A lock is analyzed again if any of these is true:

    - Its cache entry has expired.
    - Its periodic refresh is due.
    - etcd no longer lists its lease.
    - It is related to a key that will be analyzed (see `_find_related_keys`).

    Args:
        keys: All keys that the check has read, sorted.
        listed: The cluster's leases; None if they could not be listed.
        policy: Provides the recipes, which determine which keys share a queue.
        searched: The holders that this check will search for waiters that gave up.
    """
    skipped = {
        lock[0].key: lock
        for lock in stored.locks
        if now < lock[1].valid_until and not is_refresh_due(lock[0].lease_id, stored.turn)
        if listed is None or lock[0].lease_id in listed
    }
    for holder in searched:
        skipped.pop(holder.key, None)
    analyzed_keys = [key for key in keys if key.key not in skipped] if skipped else []
    for key in _find_related_keys(analyzed_keys, stored.lost, skipped, policy):
        del skipped[key]
    return list(skipped.values())


def is_refresh_due(lease_id: LeaseId, check_number: int) -> bool:
    """Return whether a lease's periodic refresh is due in the given check."""
    # Hash the ID, because lease IDs are not evenly spread and each check should refresh a similar
    # share.
    return ((lease_id * _HASH_MULTIPLIER >> 32) + check_number) % REFRESH_RUNS == 0


def _find_related_keys(
    analyzed_keys: Sequence[LockKey],
    lost: Iterable[bytes],
    skipped: dict[bytes, CachedLock],
    policy: Policy,
) -> set[bytes]:
    """
    Return the cached keys that must be analyzed again because of other keys or a loss.

    A cached key is returned if any of these is true:

    - It is in the same queue as one of `analyzed_keys`.
    - It is nested under the lock name of one of them. Go's Mutex waits for any older key there.
    - It shares a lease with one of them.
    - Its lock is in `lost`, the names of the locks that an earlier run saw lost.
    """
    if not (analyzed_keys or lost):
        return set()
    # The queue (lock name and recipe) that each key belongs to, judging by the key alone.
    queues = (queue_of_key(key, policy.recipes) for key in analyzed_keys)
    names = {queue.name for queue in queues if queue.recipe in CACHEABLE_RECIPES}.union(lost)
    sorted_keys = sorted(skipped)
    related: set[bytes] = set()
    for name in names:
        start = bisect_left(sorted_keys, name + b"/")
        end = bisect_left(sorted_keys, name + b"0", start)  # "0" is the byte after "/"
        related.update(sorted_keys[start:end])
    leases = {key.lease_id for key in analyzed_keys}
    related.update(key for key, lock in skipped.items() if lock[0].lease_id in leases)
    return related


def pick_spot_checks(
    locks: Sequence[CachedLock], raft_term: int, now: float, rng: Random
) -> list[LeaseId]:
    """
    Pick random cached leases to sample, as a spot check that etcd revokes expired leases.

    Only leases that would have expired by now without a keepalive are picked.

    Args:
        locks: The locks that the check skips.
        raft_term: The current term. A new etcd leader resets every lease.
    """
    renewed = [key.lease_id for key, entry in locks if has_outlived_expiry(entry, raft_term, now)]
    return rng.sample(renewed, min(SPOT_CHECK_COUNT, len(renewed)))


def has_outlived_expiry(entry: CachedVerdict, raft_term: int, now: float) -> bool:
    """
    Return whether a cached lease that still exists must have been renewed since its last sample.

    This assumes that etcd revokes expired leases. etcd can be a few seconds late when many leases
    expire at once, so the test allows for that. The result is False if the raft term has changed,
    because a new etcd leader resets every lease.
    """
    return raft_term == entry.raft_term and now > entry.expires_by + CONFIRM_AFTER_S


def summarize_cached_locks(
    prefix: bytes,
    locks: Iterable[CachedLock],
    policy: Policy,
    raft_term: int,
    now: float,
) -> Iterator[CachedLocks]:
    """Summarize the locks that a check skipped, grouped by kind and verdict."""
    # Many locks share one CachedVerdict object. Group them by its identity, to evaluate it once.
    by_entry: dict[int, list[CachedLock]] = {}
    for lock in locks:
        by_entry.setdefault(id(lock[1]), []).append(lock)
    # For each kind and verdict: one example lock per cache entry, and the count of all locks.
    groups: dict[tuple[Kind, VerdictKind], list[CachedLock]] = {}
    counts: Counter[tuple[Kind, VerdictKind]] = Counter()
    for sharing in by_entry.values():
        entry = sharing[0][1]
        group = (entry.kind, _derive_current_verdict(entry, raft_term, now))
        groups.setdefault(group, []).append(sharing[0])
        counts[group] += len(sharing)
    for (kind, verdict), examples in groups.items():
        key, entry = min(examples, key=lambda lock: lock[1].held_since)
        oldest = group_into_locks([key], prefix, policy)[0]  # rebuild the lock from its only key
        # The age at which `check` warns about the oldest lock. This applies only to suspects.
        warns_at_s = math.inf
        if verdict is VerdictKind.SUSPECTED_LEAK:
            warns_at_s = policy.thresholds_for(oldest.name).suspect_after_s
        yield CachedLocks(
            warns_at_s=warns_at_s,
            prefix=prefix,
            kind=kind,
            verdict=verdict,
            lock_count=counts[kind, verdict],
            oldest=oldest,
            oldest_s=max(0.0, now - entry.held_since),
            # An upper bound on the age of every hold, whereas `oldest_s` is a proven minimum.
            longest_s=now - min(lock[1].not_before for lock in examples),
        )


def _derive_current_verdict(entry: CachedVerdict, raft_term: int, now: float) -> VerdictKind:
    """Return a cached lock's current verdict. An election is healthy once it was renewed."""
    if entry.kind in HELD_BY_DESIGN and has_outlived_expiry(entry, raft_term, now):
        return VerdictKind.HEALTHY
    return entry.verdict
