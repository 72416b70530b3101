"""Sample the freed locks: briefly after a handover, or with --verify to see if a leak is back."""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field

from msgspec.structs import replace

from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import FailedSample, LeadershipProbe, Sample
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.errors import ClusterError, WrongClusterError
from lockdoctor.remediation.context import RemediationContext, read_queue
from lockdoctor.remediation.plan.drift import find_lock
from lockdoctor.remediation.plan.model import (
    ActionResult,
    ApprovedHold,
    Doubt,
    Handover,
    Reacquired,
    RemediationReport,
    Target,
    VerifiedLock,
)
from lockdoctor.scan.sleep import sleep_unless_stopped

VERIFY_INTERVAL_S = 0.5

HANDOVER_WATCH_S = 5.0
"""How long `revoke` watches the waiters that acquired its locks, for all of them together."""

UNUSUAL_HOLD_FACTOR = 3
"""A hold is unusual once it is this many times as long as the longest that ended in --verify."""


@dataclass(slots=True)
class _ReleasedLock:
    """What --verify has observed of one released lock."""

    approved_hold: ApprovedHold
    first_queue: frozenset[Hold] | None = None
    """The keys that were in the queue at the first sample; None before that sample."""
    ended_holds: int = 0
    longest_ended_s: float = 0.0
    """An upper bound on the length of the longest hold that ended during --verify."""
    holder: LockKey | None = None
    # The remaining fields describe the current hold, and are reset when the holder changes.
    first_seen_at: float = 0.0
    last_seen_at: float = 0.0
    waiters: frozenset[Hold] = frozenset()
    gave_up: int = 0
    samples: list[Sample] = field(default_factory=list)

    @property
    def held_s(self) -> float:
        return max(0.0, self.last_seen_at - self.first_seen_at)

    @property
    def is_usual_hold(self) -> bool:
        return self.held_s < UNUSUAL_HOLD_FACTOR * self.longest_ended_s


def list_released_holds(results: Iterable[ActionResult[Target]]) -> list[ApprovedHold]:
    """Return the holds whose removal released a lock. A quarantined key still holds its lock."""
    return [
        hold
        for result in results
        if result.is_successful and result.target.action is not Action.QUARANTINE
        for hold in result.target.approved_holds
        if hold.is_holder
    ]


class HandoverWatch:
    """
    Watches whether the waiters that acquired the freed locks go on to release them.

    A client that times out without canceling its request leaves a waiter that never will.
    """

    def __init__(self, results: Iterable[ActionResult[Target]]) -> None:
        queues = (queue for result in results for queue in result.queues)
        self.handovers = [queue.handover for queue in queues if queue.handover]
        """What has been seen so far. It stays valid if `run` is canceled."""
        self.failure: str | None = None
        """Why etcd could not be read to the end."""

    async def run(self, context: RemediationContext, stop: StopRequest) -> None:
        """Sample the locks until each waiter's hold has ended, time is up, or etcd fails."""
        # The client would retry an unreachable etcd for much longer than the watch lasts.
        timeout_s = HANDOVER_WATCH_S + 2 * VERIFY_INTERVAL_S
        try:
            await asyncio.wait_for(self._sample_until_ended(context, stop), timeout_s)
        except TimeoutError:
            self.failure = "etcd did not respond in time"
        except (ClusterError, WrongClusterError) as error:
            self.failure = str(error)

    async def _sample_until_ended(self, context: RemediationContext, stop: StopRequest) -> None:
        clock = context.clock
        began_at = clock.now()
        while not stop.reason:
            remaining_s = began_at + HANDOVER_WATCH_S - clock.now()
            for index, handover in enumerate(self.handovers):
                if not handover.has_ended:
                    self.handovers[index] = await _sample_handover(context, handover, began_at)
            if remaining_s <= 0 or all(handover.has_ended for handover in self.handovers):
                return
            await sleep_unless_stopped(clock, stop, min(VERIFY_INTERVAL_S, remaining_s))


async def _sample_handover(
    context: RemediationContext, handover: Handover, held_since: float
) -> Handover:
    """Read a lock's queue once, and return the handover with whether its waiter still holds it."""
    snapshot, locks = await read_queue(context, handover.freed.lock)
    lock = find_lock(locks, handover.freed)
    owners = [key.hold for key in lock.owners] if lock else []
    if handover.waiter in owners:
        return replace(handover, held_s=snapshot.asked_at - held_since)
    return replace(handover, has_ended=True, is_held_again=bool(owners))


async def verify_released_locks(
    context: RemediationContext, report: RemediationReport, duration_s: float, stop: StopRequest
) -> RemediationReport:
    """
    Sample the released locks for `duration_s`, and add what happened to them to the report.

    If etcd fails in the meantime, the report contains what was seen until then, and the error.
    """
    locks = {
        hold.lock: _ReleasedLock(hold) for hold in list_released_holds(report.results)
    }.values()
    probes: list[LeadershipProbe] = []
    clock, stopped = context.clock, report.stopped
    began_at = clock.now()
    try:
        while locks and not stop.reason:
            for lock in locks:
                await _sample_lock(context, lock, probes)
            remaining_s = began_at + duration_s - clock.now()
            if remaining_s <= 0:
                break
            await sleep_unless_stopped(clock, stop, min(VERIFY_INTERVAL_S, remaining_s))
        # A TTL reset counts as a keepalive only if a later read shows that the raft term has not
        # changed.
        status = await context.cluster.status()
        probes.append(LeadershipProbe(status.asked_at, status.raft_term, status.leader_id))
    except (ClusterError, WrongClusterError) as error:
        stopped = str(error)
    leadership = Leadership.from_samples(
        [sample for lock in locks for sample in lock.samples], probes
    )
    sampled = (lock for lock in locks if lock.first_queue is not None)
    outcomes = [_classify_lock(lock, leadership, duration_s) for lock in sampled]
    return replace(
        report,
        stopped=stopped or stop.reason,
        watched_s=clock.now() - began_at,
        relapses=tuple(lock for lock in outcomes if isinstance(lock, Reacquired)),
        verified=tuple(lock for lock in outcomes if isinstance(lock, VerifiedLock)),
    )


async def _sample_lock(
    context: RemediationContext, freed: _ReleasedLock, probes: list[LeadershipProbe]
) -> None:
    """Read a released lock's queue and its holder's lease once, and update `freed` and `probes`."""
    snapshot, locks = await read_queue(context, freed.approved_hold.lock)
    probes.append(LeadershipProbe(snapshot.asked_at, snapshot.raft_term))
    lock = find_lock(locks, freed.approved_hold)
    holder = lock.holder if lock else None
    queue = frozenset(key.hold for key in lock.keys) if lock else frozenset()
    if freed.first_queue is None:
        freed.first_queue = queue
    if holder is not None and freed.holder is not None and holder.hold == freed.holder.hold:
        # The holder is the same, so a waiter that has left never acquired the lock.
        freed.gave_up += len(freed.waiters - queue)
    else:
        if freed.holder is not None:
            freed.ended_holds += 1
            # The hold may have begun up to one interval before it was first seen.
            at_most_s = snapshot.answered_at - freed.first_seen_at + VERIFY_INTERVAL_S
            freed.longest_ended_s = max(freed.longest_ended_s, at_most_s)
        freed.first_seen_at, freed.gave_up, freed.samples = snapshot.answered_at, 0, []
    # Count from the first response to the last request, so that held_s is a lower bound.
    freed.holder, freed.last_seen_at = holder, snapshot.asked_at
    freed.waiters = frozenset(key.hold for key in lock.waiters) if lock else frozenset()
    if holder is not None and holder.has_lease:
        async for sample in context.cluster.read_leases([holder.lease_id], with_keys=False):
            if not isinstance(sample, FailedSample):
                freed.samples.append(sample)


def _classify_lock(
    lock: _ReleasedLock, leadership: Leadership, duration_s: float
) -> Reacquired | VerifiedLock:
    """Decide from the samples whether a new holder has kept the lock, or the lock looks healthy."""
    hold, holder = lock.approved_hold, lock.holder
    if holder is not None and not lock.is_usual_hold:
        renewals = 0
        if lock.samples:
            lease = build_trace(holder.lease_id, lock.samples, leadership)
            renewals = 0 if lease.is_gone else lease.renewals
        # A short --verify may end before the first keepalive. The lock then still counts as
        # reacquired if waiters gave up, and the hold has lasted for at least half of the --verify
        # period.
        if renewals or (lock.gave_up and lock.held_s >= duration_s / 2):
            return Reacquired(
                lock=hold.lock.name,
                key=holder.key,
                lease_id=holder.lease_id,
                was_waiting=holder.hold in (lock.first_queue or ()),
                renewals=renewals,
                held_s=lock.held_s,
                waiters=len(lock.waiters),
                gave_up=lock.gave_up,
                is_within_limit=hold.max_hold_s is not None and lock.held_s < hold.max_hold_s,
            )
    return VerifiedLock(
        lock=hold.lock.name,
        ended_holds=lock.ended_holds,
        lease_id=holder.lease_id if holder else None,
        held_s=lock.held_s,
        is_usual_hold=lock.is_usual_hold,
        may_have_queue=Doubt.MAY_HAVE_WAITED in hold.doubts,
    )
