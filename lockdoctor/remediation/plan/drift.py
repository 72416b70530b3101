"""Check, just before each write, whether a target has changed since the plan was made."""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.grouping import queue_of
from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseNotFound, LeaseSample, Sample
from lockdoctor.core.locks.locks import Lock, LockKey
from lockdoctor.core.write_policy.reasons import Drift, HolderChanged, KeysUnseen
from lockdoctor.remediation.plan.model import ApprovedHold, RevokePlan, Target
from lockdoctor.remediation.plan.refusals import (
    CycleEnded,
    KeptAliveAgain,
    KeyAdded,
    KeyGone,
    KeyRecreated,
    KeyRewritten,
    LeaderChangedSince,
    LeaseGoneAlready,
    TtlChanged,
    WaitGranted,
)


class CurrentState(Struct, frozen=True, kw_only=True):
    """The state of one target, re-read from etcd just before acting on it."""

    raft_term: int | None
    """The highest raft term in any response; None if no response included one."""
    revision: int = 0
    """The cluster's revision when the target's queues were read; 0 for a keyless lease."""
    lease: Sample | FailedSample | None
    """The lease and its keys; None if the target has no lease. A failed sample is not a change."""
    keys: Mapping[bytes, LockKey]
    """The keys of the target and its cycle that still exist, with their values, by key."""
    locks: Sequence[Lock]
    """The locks that are currently in the target's queues. An empty queue has no entry."""
    waits: Mapping[bytes, LockKey | None] = {}
    """The lease's keys that wait in a queue; None for one that left while it was being read."""
    ended_sessions: Collection[LeaseId] = ()
    """The sessions in the target's cycle whose leases are gone."""

    def is_gone(self, target: Target) -> bool:
        """Return whether the target's keys are gone, along with any lease to revoke."""
        if any(key.key in self.keys for key in target.affected_keys):
            return False
        return target.action is not Action.REVOKE or isinstance(self.lease, LeaseNotFound)


def find_lock(locks: Sequence[Lock], approved_hold: ApprovedHold) -> Lock | None:
    """
    Find the lock that an approved hold belongs to, even if its recipe has changed since the plan.

    Locks are matched by their queue. A mutex and an election of the same name have the same queue.
    A single-key lock is also matched by its key, because a new lease or new neighboring keys can
    change its recipe.
    """
    queue = queue_of(approved_hold.lock)
    for lock in locks:
        if queue_of(lock) == queue:
            return lock
        keys = (key.key for key in lock.contenders)
        if not approved_hold.has_queue and approved_hold.hold.key in keys:
            return lock
    return None


def find_key_changes(planned: LockKey, current: LockKey | None) -> Iterator[Drift]:
    """Yield how a key has changed since it was read for the plan; `current` is None if deleted."""
    if current is None:
        yield KeyGone(planned.key)
    elif current.create_revision != planned.create_revision:
        yield KeyRecreated(planned.key)
    elif (current.mod_revision, current.lease_id) != (planned.mod_revision, planned.lease_id):
        yield KeyRewritten(planned.key)


def follow_waits(target: Target, current: CurrentState) -> Target:
    """
    Return the target with its session's current waits, if a person chose to end that session.

    A client that retries writes a new key for each attempt, so the plan is stale within seconds.
    A key that has gone since is no obstacle either, because the write then deletes less.
    """
    if not target.follows_waits:
        return target
    kept = (key for key in target.others if key.key in current.keys.keys() - current.waits.keys())
    waits = tuple(filter(None, current.waits.values()))
    names = dict.fromkeys((*target.waits, *current.waits))
    return replace(target, others=(*kept, *waits), waits=tuple(names))


def find_session_changes(target: Target, current: CurrentState) -> Iterator[Drift]:
    """Yield how the keys on a target's lease have changed, and whether its deadlock is over."""
    lease = current.lease
    may_lose_keys = target.action is Action.REVOKE or target.refuses_new_keys
    if may_lose_keys and isinstance(lease, LeaseSample):
        yield from _find_unapproved_keys(target, lease, current)
    for key in target.affected_keys:
        now = current.keys.get(key.key)
        if now and key.key in target.waits and key.key not in current.waits:
            yield WaitGranted(key.key)
        elif not (target.follows_waits and key.key in current.waits):
            yield from find_key_changes(key, now)
    yield from _find_cycle_end(target, current)


def _find_cycle_end(target: Target, current: CurrentState) -> Iterator[Drift]:
    """
    Yield the holds whose end may have let a deadlocked target go on with its work.

    A session that is between two attempts has no wait that could be granted. But not every hold
    that ends counts: on busy replicas, a cycle can also pass through a short, healthy job.
    """
    others = {name: key for name, key in target.cycle.items() if key.lease_id != target.lease_id}
    held = {key.hold for key in current.keys.values()}
    is_over = target.action is Action.REVOKE and held.isdisjoint(
        other.hold for other in others.values()
    )
    for name, key in others.items():
        if is_over or key.lease_id in current.ended_sessions:
            yield CycleEnded(name)


def find_target_changes(
    target: Target, plan: RevokePlan, current: CurrentState
) -> tuple[Drift, ...]:
    """Return how a target has changed since the plan was made; empty if it has not."""
    changes: list[Drift] = []
    if current.raft_term is not None and current.raft_term != plan.raft_term:
        changes.append(LeaderChangedSince(plan.raft_term, current.raft_term))
    changes += _find_lease_changes(target, current.lease)
    changes += find_session_changes(target, current)
    for approved_hold in target.approved_holds:
        changes += _find_holder_changes(approved_hold, current)
    return tuple(changes)


def _find_lease_changes(target: Target, lease: Sample | FailedSample | None) -> Iterator[Drift]:
    """Yield how a target's lease has changed since the plan: gone, granted again or renewed."""
    if isinstance(lease, LeaseNotFound):
        yield LeaseGoneAlready()
    elif isinstance(lease, LeaseSample):
        if lease.granted_ttl_s != target.granted_ttl_s:
            yield TtlChanged(target.granted_ttl_s, lease.granted_ttl_s)
        # The extra second allows for rounding, and for the clocks of the scan and of this read.
        elif lease.asked_at + lease.remaining_ttl_s > (target.expires_by or math.inf) + 1:
            yield KeptAliveAgain()


def _find_unapproved_keys(
    target: Target, lease: LeaseSample, current: CurrentState
) -> Iterator[Drift]:
    """Yield a change for each key on the lease that is not in the plan."""
    if lease.attached_keys is None:
        yield KeysUnseen(None)
        return
    approved = {key.key for key in target.affected_keys}.union(current.waits)
    yield from (KeyAdded(key) for key in lease.attached_keys if key not in approved)


def _find_holder_changes(approved_hold: ApprovedHold, current: CurrentState) -> Iterator[Drift]:
    """Yield a change if the planned holder has lost the lock, or the planned waiter acquired it."""
    lock = find_lock(current.locks, approved_hold)
    holders = (lock.holder, *lock.sharers) if lock and lock.holder else ()
    is_holder = any(key.key == approved_hold.hold.key for key in holders)
    if is_holder is not approved_hold.is_holder:
        yield HolderChanged(approved_hold.lock.name, holders[0].key if holders else None)
