"""
Decide whether a holder's session is known to be used for more than its current hold.

Many programs create one session for the whole process. Revoking its lease makes every later Lock in
that process fail, so it is better to free such a lock by deleting its key. The evidence only works
one way: a session may be shared even if nothing here shows it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.keys import OtherKeys
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.queue import CheapestBreak, WaitCycle
from lockdoctor.core.evidence.shared_sessions import LeaseReused, Sharing
from lockdoctor.core.inference.ttl_resets import find_last_keys
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.leases import LeaseId, try_parse_lease_id
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, LockKey, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.companions import name_companion_key
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS, first_evidence
from lockdoctor.core.report.findings import LockReport

_SHARING = frozenset({OtherKeys, LeaseReused, SharedSession})

_NAMED_AFTER_LEASE = frozenset({Recipe.GO_MUTEX, Recipe.GO_ELECTION})


KEYS_PER_SESSION_IN_CYCLE = 2
"""A session in a deadlock needs two keys: one holds a lock, and one waits for the next lock."""


def is_session_shared(lock: LockReport, key: LockKey | None = None) -> bool:
    """
    Return whether the holder's session is shared, and so should not be revoked.

    If `key` is given and is not the holder's key, the result is False.
    """
    holder = lock.lock.holder
    if holder is None or (key or holder) != holder or _must_end_session(lock):
        return False
    # A companion key is part of the same hold, so it does not show that the session is shared.
    companion = OtherKeys(1, (name_companion_key(holder),))
    facts = (fact for verdict in lock.verdicts for fact in verdict.evidence)
    return any(type(fact) in _SHARING and fact != companion for fact in facts)


def has_companion_key(lock: LockReport) -> bool:
    """Return whether a hold has a second key on its lease, which a release would leave behind."""
    holder, trace = lock.lock.holder, lock.holder_trace
    return bool(holder and trace and name_companion_key(holder) in trace.attached_keys)


def is_breaker_shared(cycle: WaitCycle, breaker: CheapestBreak) -> bool:
    """
    Return whether to break a deadlock by deleting one key, instead of revoking a session.

    Deleting a key is preferred in two cases, in both of which `revoke` would refuse to end the
    session:

    - The deadlock is a simple cycle, and the cheapest session to revoke has other keys too.
      Revoking it would end healthy holds or registrations.
    - A session in the cycle waits by retrying, so its keys change before the plan is confirmed.
    """
    # False if a session waits for itself, or if several cycles overlap.
    is_one_ring = 1 < len(cycle.ring) == cycle.sessions
    return cycle.has_retries or (is_one_ring and breaker.keys > KEYS_PER_SESSION_IN_CYCLE)


def _may_be_freed(lock: LockReport, policy: Policy) -> bool:
    """Return whether a lock may be force-released: it has a finding, or `revoke` named it."""
    if lock.verdict.severity:
        return True
    holder = lock.lock.holder
    if not policy.details_named_locks or holder is None:
        return False
    return lock.lock.name in policy.named_locks or holder.key in policy.named_keys


def find_holder_to_trace(lock: LockReport, policy: Policy) -> LockKey | None:
    """
    Return the holder's key if it is worth checking whether its session is shared.

    That is the case if the lock may have to be freed, and the session is not already known to be
    shared.
    """
    holder = lock.lock.holder
    if not _may_be_freed(lock, policy) or holder is None or not holder.has_lease:
        return None
    if _must_end_session(lock):
        return None
    is_held = not (lock.is_released or lock.lock.foreign_holder)
    is_open = is_held and lock.lock.kind in CONTENDED_KINDS and not is_session_shared(lock)
    return holder if is_open else None


def _must_end_session(lock: LockReport) -> bool:
    # To break a deadlock, a whole session must end. If we deleted only the key of the lock that the
    # session holds, its pending Lock call would succeed, and the client would continue as if it
    # held both locks. The exception is a session that retries: its keys change while the user reads
    # the plan, so `revoke` would refuse to end it.
    cycle = lock.verdict.reason
    has_retries = isinstance(cycle, WaitCycle) and cycle.has_retries
    return lock.verdict.kind in DEADLOCK_VERDICTS and not has_retries


def list_shown_sharing(
    locks: Iterable[LockReport], data: ScanData
) -> Iterator[tuple[Hold, Sharing]]:
    """Yield the holds whose session is known to be shared, to store for later runs."""
    for lock in locks:
        holder = lock.lock.holder
        if holder is None:
            continue
        # A known fact is stored again, so that it is not pruned with the run that found it.
        known = data.prior_runs.shared.get(holder.hold)
        if fact := first_evidence(lock.verdicts, SharedSession) or known:
            yield holder.hold, fact
        elif reused := first_evidence(lock.verdicts, LeaseReused):
            yield holder.hold, reused
        elif (others := first_evidence(lock.verdicts, OtherKeys)) and is_session_shared(lock):
            yield holder.hold, LeaseReused(others.keys[0], is_same_key=False)


def recall_sharing(locks: list[LockReport], data: ScanData) -> list[LockReport]:
    """Add the evidence of shared sessions that earlier runs stored."""
    shown = data.prior_runs.shared

    def mark(lock: LockReport) -> LockReport:
        fact = shown.get(lock.lock.holder.hold) if lock.lock.holder else None
        if fact is None:
            return lock
        if isinstance(fact, LeaseReused):
            holder = find_holder_to_trace(lock, data.policy)
            # If the lease has a second key now, that key decides. It may be a companion, which a
            # release would leave behind.
            if holder is None or len(find_last_keys(data.samples.get(holder.lease_id, ()))) > 1:
                return lock
        return replace(lock, verdicts=(lock.verdict.with_evidence(fact), *lock.verdicts[1:]))

    return list(map(mark, locks)) if shown else locks


def mark_reused_leases(
    locks: Sequence[LockReport], uses: Iterable[tuple[LeaseId, Hold]], policy: Policy
) -> list[LockReport]:
    """
    Add LeaseReused evidence to each lock that may be freed, if its lease ever had another key.

    Args:
        uses: Current and past keys, each with its lease. Consumed only if a lock may be freed.
    """
    holders = [lock.lock.holder if _may_be_freed(lock, policy) else None for lock in locks]
    leases = {key.lease_id for key in holders if key}
    if not leases:
        return list(locks)
    holds: dict[LeaseId, list[Hold]] = defaultdict(list)
    for lease_id, hold in uses:
        if lease_id in leases:
            holds[lease_id].append(hold)

    def mark(lock: LockReport, holder: LockKey | None) -> LockReport:
        if holder is None or holds[holder.lease_id] == [holder.hold]:
            return lock
        own, companion = holder.hold, name_companion_key(holder)
        others = (hold for hold in holds[holder.lease_id] if hold != own and hold.key != companion)
        other = next(others, None)
        if other is None or find_holder_to_trace(lock, policy) is None:
            return lock
        worst, *rest = lock.verdicts
        reused = LeaseReused(other.key, is_same_key=other.key == holder.key)
        return replace(lock, verdicts=(worst.with_evidence(reused), *rest))

    return list(map(mark, locks, holders))


def list_lease_uses(data: ScanData) -> Iterator[tuple[LeaseId, Hold]]:
    """Yield the keys that the history records or the run saw, each with its lease."""
    for record in data.prior_runs.records.values():
        for past in record.holds:
            # A PastHold has no lease ID, but Go's keys are `<lock name>/<lease ID in hex>`.
            suffix = past.hold.key.rpartition(b"/")[2].decode("latin-1")
            if past.lock.recipe in _NAMED_AFTER_LEASE and (lease := try_parse_lease_id(suffix)):
                yield lease, past.hold
    for prefix in data.prefixes:
        written = (event.key for event in prefix.events if isinstance(event, KeyPut))
        for key in (*prefix.first.keys, *written):
            yield key.lease_id, key.hold
