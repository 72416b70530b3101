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
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.keys import OtherKeys
from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.queue import WaitCycle
from lockdoctor.core.evidence.shared_sessions import LeaseReused, Sharing, SharingUnchecked
from lockdoctor.core.inference.ttl_resets import find_last_keys, is_attached
from lockdoctor.core.inference.watch_events import KeyPut
from lockdoctor.core.locks.leases import LeaseId, try_parse_lease_id
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Hold, LockKey, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.companions import name_companion_key
from lockdoctor.core.model.verdict import VerdictKind, first_evidence
from lockdoctor.core.report.findings import LockReport

_SHARING = frozenset({OtherKeys, LeaseReused, SharedSession})

_NAMED_AFTER_LEASE = frozenset({Recipe.GO_MUTEX, Recipe.GO_ELECTION})


def is_session_shared(lock: LockReport, key: LockKey | None = None) -> bool:
    """
    Return whether the holder's session is shared, and so should not be revoked.

    If `key` is given and is not the holder's key, the result is False.
    """
    holder = lock.lock.holder
    if holder is None or (key or holder) != holder or _must_end_session(lock):
        return False
    for fact in (fact for verdict in lock.verdicts for fact in verdict.evidence):
        if type(fact) in _SHARING and not _is_hold_itself(fact, lock):
            return True
    return False


def _is_hold_itself(fact: Evidence, lock: LockReport) -> bool:
    """Return whether a fact only lists other keys on the lease that are part of the same hold."""
    if not isinstance(fact, OtherKeys) or fact.count > len(fact.keys):
        return False
    return all(is_part_of_hold(lock, key) for key in fact.keys)


def is_part_of_hold(lock: LockReport, key: bytes, create_revision: int | None = None) -> bool:
    """
    Return whether another key on a holder's lease says nothing about a shared session.

    That is true of a companion key. It is also true of the session's one wait in a cycle, because a
    deadlocked worker with a session of its own has that key too.
    """
    if key == name_companion_key(lock.lock.keys[0]):
        return True
    return lock.cycle is not None and lock.cycle.is_only_wait(key, create_revision)


def has_companion_key(lock: LockReport) -> bool:
    """Return whether a hold has a second key on its lease, which a release would leave behind."""
    holder, trace = lock.lock.holder, lock.holder_trace
    return bool(holder and trace and is_attached(name_companion_key(holder), trace.attached_keys))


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
    # To break a self-deadlock, the session must end. If we deleted only the key of the lock that it
    # holds, its pending Lock call would succeed, and the client would continue as if it held both
    # locks. The exception is a session that retries: its keys change while the user reads the plan,
    # so `revoke` would refuse to end it.
    cycle = lock.verdict.reason
    has_retries = isinstance(cycle, WaitCycle) and cycle.has_retries
    return lock.verdict.kind is VerdictKind.SELF_DEADLOCK and not has_retries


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
        fact: Sharing | None = first_evidence(lock.verdicts, SharedSession)
        if fact is None and not isinstance(known, SharedSession):
            fact = _sum_up_other_keys(lock, holder, known)
        if fact := fact or known or first_evidence(lock.verdicts, SharingUnchecked):
            yield holder.hold, fact


def _sum_up_other_keys(
    lock: LockReport, holder: LockKey, known: Sharing | None
) -> LeaseReused | None:
    """
    Combine what this run and earlier ones saw of other keys on a holder's lease.

    A session's one wait in a cycle is included, because it counts again once the cycle has ended.
    """
    facts = [first_evidence(lock.verdicts, LeaseReused), known]
    others = first_evidence(lock.verdicts, OtherKeys)
    if others and is_session_shared(lock):
        facts.append(LeaseReused(others.keys[0], is_same_key=False, count=others.count))
    if lock.cycle and lock.cycle.only_awaited:
        wait = b"%s/%x" % (lock.cycle.only_awaited, holder.lease_id)
        facts.append(LeaseReused(wait, is_same_key=False))
    reused = [fact for fact in facts if isinstance(fact, LeaseReused)]
    if not reused:
        return None
    count = max(len({fact.key for fact in reused}), *(fact.count for fact in reused))
    return replace(reused[0], count=count)


def recall_sharing(locks: list[LockReport], data: ScanData) -> list[LockReport]:
    """Add the evidence of shared sessions that earlier runs stored."""
    shown = data.prior_runs.shared

    def mark(lock: LockReport) -> LockReport:
        fact = shown.get(lock.lock.holder.hold) if lock.lock.holder else None
        if fact is None:
            return lock
        if isinstance(fact, LeaseReused):
            holder = find_holder_to_trace(lock, data.policy)
            # An earlier run may have seen the session's wait before the cycle had lasted.
            if holder is None or (
                fact.count == 1 and is_part_of_hold(lock, fact.key, fact.create_revision)
            ):
                return lock
            # If the lease has a second key now, that key decides. It may be a companion, which a
            # release would leave behind.
            keys, cycle = find_last_keys(data.samples.get(holder.lease_id, ())), lock.cycle
            if sum(not (cycle and cycle.is_only_wait(key)) for key in keys) > 1:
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
        others = (hold for hold in holds[holder.lease_id] if hold != holder.hold)
        other = next((hold for hold in others if not is_part_of_hold(lock, *hold)), None)
        if other is None or find_holder_to_trace(lock, policy) is None:
            return lock
        worst, *rest = lock.verdicts
        reused = LeaseReused(other.key, other.key == holder.key, other.create_revision)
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
